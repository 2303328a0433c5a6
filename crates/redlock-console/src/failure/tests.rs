use std::os::unix::process::ExitStatusExt as _;
use std::time::Duration;

use super::*;

/// `docs/messages.md` lists the lock failures of `redlock run` exactly as they are printed.
#[test]
fn lock_failure_messages_of_the_run_command_are_documented() {
    let key = "job".to_owned();
    let command = ExitStatus::from_raw(15);
    let max_hold = Loss::MaxHold {
        resource: key.clone(),
        max_hold: Duration::from_secs(60),
    };
    let failures = [
        Failure::Nested {
            key: key.clone(),
            pid: 12,
            exit: Exit::CONTENDED,
        },
        Failure::LockLost {
            key: key.clone(),
            command,
            loss: None,
        },
        Failure::LockLost {
            key,
            command,
            loss: Some(Box::new(max_hold)),
        },
    ];
    let table = include_str!("../../../../docs/messages.md");
    for failure in failures {
        let text = failure.to_string().replace("signal: 15 (SIGTERM)", "…");
        assert!(
            table.contains(&format!("\n| {text} | ")),
            "docs/messages.md lacks: {text}"
        );
    }
}
