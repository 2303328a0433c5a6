//! The texts of all errors and the causes behind them, compared with those of commit 931eaf8, on
//! which programs rely.

use std::error::Error;
use std::time::Duration;

use super::*;
use crate::types::QuarantineCause;

const SECOND: Duration = Duration::from_secs(1);

/// Each error of commit 931eaf8 with its text, and its causes below it, as [`shown`] printed them
/// there.
const RELEASED: &str = include_str!("../../tests/released/errors.txt");

/// The variants and the texts of errors, and below each its causes with the type by which
/// `downcast_ref` finds it.
fn shown<E: Error>(of: &str, errors: impl IntoIterator<Item = E>) -> String {
    let mut text = String::new();
    for error in errors {
        let debug = format!("{error:?}");
        let variant = debug.split([' ', '(']).next().unwrap();
        text += &format!("{of}::{variant}: {error}\n");
        let mut cause = error.source();
        while let Some(error) = cause {
            let is_boxed = error.is::<Box<LockError>>();
            let of = if is_boxed {
                "Box<LockError>"
            } else {
                "another type"
            };
            text += &format!("    {of}: {error}\n");
            cause = error.source();
        }
    }
    text
}

fn job() -> String {
    "job".to_owned()
}

fn some() -> String {
    "…".to_owned()
}

fn votes() -> Votes {
    Votes::new(Quorum::majority(3), [("…".into(), NodeVote::NotAwaited)])
}

/// One error of each variant of that commit, with the name of its type. Later ones do not belong
/// here.
///
/// The bug: `Timeout` had lost its `source()`. A service that looked for `Contended` behind it
/// answered 503 in place of 409.
#[test]
fn errors_have_the_texts_and_causes_that_programs_rely_on() {
    let contended = || LockError::Contended {
        resource: job(),
        votes: votes(),
        taken: Vec::new(),
    };
    let timeout = || LockError::Timeout {
        max_wait: SECOND * 5,
        last: Box::new(contended()),
    };
    let unconfirmed = || ReleaseError::Unconfirmed {
        resource: job(),
        votes: votes(),
    };
    let range = || SettingsError::OutOfRange {
        setting: "ttl",
        value: "1s".to_owned(),
        bound: "above 2s".to_owned(),
    };
    let lock = [
        contended(),
        LockError::NoQuorum {
            resource: job(),
            needed: 2,
            votes: votes(),
        },
        LockError::TooLate {
            resource: job(),
            left: SECOND,
            min_validity: SECOND * 2,
            votes: votes(),
        },
        LockError::ClockSkew {
            skew: SECOND,
            max: SECOND / 2,
        },
        LockError::FenceTooHigh {
            resource: job(),
            key: some(),
            member: job(),
            score: 9_007_199_254_740_993.0,
        },
        LockError::OtherPermits {
            resource: job(),
            permits: 3,
            others: 2,
            votes: votes(),
        },
        timeout(),
        range().into(),
        LockError::ShutDown,
        LockError::RuntimeEnded,
    ];
    let loss = [
        Loss::Expired {
            resource: job(),
            votes: votes(),
        },
        Loss::Denied {
            resource: job(),
            votes: votes(),
            quarantined: vec![some()],
        },
        Loss::MaxHold {
            resource: job(),
            max_hold: SECOND * 60,
        },
        Loss::ShutDown { resource: job() },
        Loss::RuntimeEnded { resource: job() },
    ];
    let extend = [
        ExtendError::Lost {
            resource: job(),
            votes: votes(),
        },
        ExtendError::NoQuorum {
            resource: job(),
            left: SECOND,
            votes: votes(),
        },
        range().into(),
    ];
    let run = [
        RunError::from(contended()),
        timeout().into(),
        RunError::Lost(Loss::ShutDown { resource: job() }),
        RunError::Body {
            error: "the bank says no",
            released: Err(unconfirmed()),
        },
    ];
    let settings = [
        SettingsError::NoNodes,
        SettingsError::TooManyNodes { nodes: 32, max: 31 },
        SettingsError::DuplicateNode { node: some() },
        SettingsError::NodeUrl {
            url: some(),
            problem: some(),
            expected: "…",
        },
        SettingsError::Quorum {
            quorum: 1,
            nodes: 3,
            min: 2,
        },
        range(),
        SettingsError::Malformed {
            setting: "ttl",
            value: some(),
            expected: "…",
        },
        SettingsError::Unknown {
            name: "tll".to_owned(),
            nearest: Some("ttl".to_owned()),
        },
        SettingsError::Conflict {
            setting: "password",
            other: "password_file",
        },
        SettingsError::File {
            setting: "file",
            path: some(),
            problem: some(),
        },
        SettingsError::Variable {
            setting: "password_env",
            variable: some(),
            problem: "not set",
        },
        SettingsError::FeatureMissing {
            setting: "nodes",
            value: some(),
            feature: "tls",
        },
        SettingsError::Syntax { problem: some() },
        SettingsError::Resource {
            name: job(),
            problem: "…",
        },
        range().with_origin(&SettingOrigin::Flag {
            flag: "--ttl".into(),
        }),
    ];
    let failure = [
        NodeFailure::Connecting,
        NodeFailure::Unreachable { detail: some() },
        NodeFailure::NoAnswer { after: SECOND },
        NodeFailure::ConnectionLost { detail: some() },
        NodeFailure::File {
            setting: "password_file",
            path: some(),
            problem: some(),
        },
        NodeFailure::Credentials { detail: some() },
        NodeFailure::Authentication { detail: some() },
        NodeFailure::Sentinel { detail: some() },
        NodeFailure::Tls {
            cause: TlsCause::Expired,
            detail: some(),
        },
        NodeFailure::Permission { detail: some() },
        NodeFailure::TooManyClients,
        NodeFailure::OutOfMemory,
        NodeFailure::Quarantined {
            left: SECOND * 12,
            cause: QuarantineCause::NewOrWiped,
        },
        NodeFailure::NodesNotYetInUse,
        NodeFailure::NodesGivenUp,
        NodeFailure::NotMaster { role: some() },
        NodeFailure::NotStandalone { mode: some() },
        NodeFailure::Duplicate { other: some() },
        NodeFailure::TooOld { version: some() },
        NodeFailure::MayEvict { policy: some() },
        NodeFailure::ReadOnly { detail: some() },
        NodeFailure::Loading,
        NodeFailure::Refused { detail: some() },
        NodeFailure::Unexpected { detail: some() },
        NodeFailure::ShutDown,
        NodeFailure::RuntimeEnded,
    ];
    let shown = [
        shown("LockError", lock),
        shown("Loss", loss),
        shown("ExtendError", extend),
        shown("ReleaseError", [unconfirmed()]),
        shown("RunError", run),
        shown("SettingsError", settings),
        shown("NodeFailure", failure),
    ]
    .concat();
    for (line, released) in shown.lines().zip(RELEASED.lines()) {
        assert_eq!(line, released);
    }
    assert_eq!(shown.lines().count(), RELEASED.lines().count());
}
