use std::time::Duration;

use super::*;
use crate::types::QuarantineCause;

/// `docs/messages.md` has each failure as it is printed, with this advice.
#[test]
fn every_failure_is_in_the_table_of_messages() {
    let detail = || "…".to_owned();
    let unreachable = |cause: FailureCause, rest: &str| NodeFailure::Unreachable {
        detail: format!("{cause}{rest}"),
    };
    let refused = |cause: FailureCause, rest: &str| NodeFailure::Refused {
        detail: format!("{cause}{rest}"),
    };
    let quarantined = |cause| NodeFailure::Quarantined {
        left: Duration::from_secs(12),
        cause,
    };
    let failures = [
        NodeFailure::Connecting,
        NodeFailure::Unreachable { detail: detail() },
        unreachable(FailureCause::NoGreeting, " 1s of connecting"),
        unreachable(FailureCause::NoConnection, " 1s"),
        unreachable(FailureCause::TooSlow, " 1s"),
        unreachable(FailureCause::ConnectionRefused, " (os error 111)"),
        unreachable(FailureCause::OpenFiles, " (os error 24)"),
        unreachable(FailureCause::ClosedAtOnce, ""),
        unreachable(FailureCause::UnixSocket, ": …"),
        NodeFailure::NoAnswer {
            after: Duration::from_millis(250),
        },
        NodeFailure::ConnectionLost { detail: detail() },
        NodeFailure::File {
            setting: "password_file",
            path: detail(),
            problem: detail(),
        },
        NodeFailure::Credentials { detail: detail() },
        NodeFailure::Authentication { detail: detail() },
        NodeFailure::Sentinel { detail: detail() },
        NodeFailure::Cluster { detail: detail() },
        NodeFailure::Tls {
            cause: TlsCause::Expired,
            detail: detail(),
        },
        NodeFailure::Tls {
            cause: TlsCause::UnknownIssuer,
            detail: detail(),
        },
        NodeFailure::Permission { detail: detail() },
        NodeFailure::TooManyClients,
        NodeFailure::OutOfMemory,
        NodeFailure::NotObserved,
        NodeFailure::NodesNotYetInUse,
        NodeFailure::NodesGivenUp,
        NodeFailure::NodesInDispute,
        NodeFailure::NodesLeftOut,
        NodeFailure::NotMaster { role: detail() },
        NodeFailure::NotStandalone { mode: detail() },
        NodeFailure::Duplicate { other: detail() },
        NodeFailure::SeveralMasters,
        NodeFailure::TooOld { version: detail() },
        NodeFailure::MayEvict { policy: detail() },
        NodeFailure::MayLoseWrites { detail: detail() },
        NodeFailure::ReadOnly { detail: detail() },
        NodeFailure::Loading,
        refused(FailureCause::Busy, ": …"),
        refused(FailureCause::DiskFails, ""),
        refused(FailureCause::TooFewReplicas, ""),
        refused(FailureCause::UnknownCommand, " 'EVAL'"),
        NodeFailure::Refused { detail: detail() },
        NodeFailure::Unexpected { detail: detail() },
        quarantined(QuarantineCause::NewOrWiped),
        quarantined(QuarantineCause::NotDurable),
        quarantined(QuarantineCause::DurabilityUnknown),
        quarantined(QuarantineCause::Restarted),
        quarantined(QuarantineCause::Promoted),
        quarantined(QuarantineCause::Replaced),
        quarantined(QuarantineCause::RolledBack),
        quarantined(QuarantineCause::Flushed),
        quarantined(QuarantineCause::Evicted),
        quarantined(QuarantineCause::Stepped),
        quarantined(QuarantineCause::ClockUnknown),
    ];
    let row = |failure: &NodeFailure| {
        let cells =
            [failure.to_string(), failure.advice().to_owned()].map(|cell| cell.replace('|', "\\|"));
        format!("| {} |", cells.join(" | "))
    };
    let rows: Vec<_> = failures.iter().map(row).collect();
    let missing: Vec<_> = rows
        .iter()
        .filter(|row| !MESSAGES.contains(&***row))
        .cloned()
        .collect();
    assert!(
        missing.is_empty(),
        "docs/messages.md lacks these rows:\n{}",
        missing.join("\n")
    );
}

const MESSAGES: &str = include_str!("../../../docs/messages.md");
