use super::*;
use crate::chaos::judge::tests::{at, run};

#[test]
fn a_quarantine_is_named_only_while_it_blocks_the_clients() {
    let mut progress = Progress::new(Report::Quiet, Duration::from_secs(60));
    progress.quorum_at = Some(at(80_000));
    let mut log = run(1);
    for (is_blocked, now, expected) in [
        (false, 60_000, "waiting for each client to acquire a lock"),
        (
            true,
            60_000,
            "a quarantine stops locking for about 20 s more",
        ),
        (true, 81_000, "a quarantine still stops locking"),
    ] {
        log.blocked_since = is_blocked.then(|| at(59_000));
        assert_eq!(progress.describe_wait(&log, at(now)), expected);
    }
}
