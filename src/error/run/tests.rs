use std::error::Error;

use super::*;

/// As `{:#}` of anyhow, and the reports of other crates, print an error.
fn with_causes(error: &(dyn Error + 'static)) -> String {
    let (mut text, mut error) = (error.to_string(), error);
    while let Some(cause) = error.source() {
        text += &format!(": {cause}");
        error = cause;
    }
    text
}

#[derive(Debug, thiserror::Error)]
enum ServiceError {
    #[error("the lock")]
    Lock(#[from] LockError),
    #[error(transparent)]
    Lost(#[from] Loss),
    #[error("the bank")]
    Bank(#[from] std::num::ParseIntError),
}

#[test]
fn each_cause_is_printed_once() {
    let mistake = SettingsError::Resource {
        name: "a b".into(),
        problem: "is odd",
    };
    let bank = || "x".parse::<u8>().unwrap_err();
    let errors: [(RunError<ServiceError>, &str); 4] = [
        (
            LockError::ShutDown.into(),
            "the lock: the client is shut down",
        ),
        (mistake.into(), "the lock: resource \"a b\": is odd"),
        (
            Loss::ShutDown {
                resource: "a".into(),
            }
            .into(),
            "the lease on \"a\" ended with its client, which is shut down",
        ),
        (
            RunError::Body {
                error: bank().into(),
                released: Ok(crate::Released::InTime),
            },
            "the bank: invalid digit found in string",
        ),
    ];
    for (error, expected) in errors {
        assert_eq!(with_causes(&error.flatten()), expected);
    }
}
