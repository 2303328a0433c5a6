#![allow(clippy::unwrap_used, reason = "a test says what went wrong by failing")]

use redlock_quorum::testing::InProcessCluster;
use tokio::time::sleep;

use super::*;
use crate::subcommands::run::waiting::locks::LockKind;

const HOLD: Duration = Duration::from_secs(50);

/// Waits for the lock `job` while `events` take place. Returns the result and the whole seconds
/// that it took. The nodes are cut off at first.
async fn wait(
    max_wait: u64,
    outage_limit: OutageLimit,
    events: impl AsyncFnOnce(&InProcessCluster),
) -> (Result<(), LockError>, u64) {
    let cluster = InProcessCluster::new();
    let redlock = cluster.connect().await;
    let (keys, ttl) = (["job".to_owned()], Duration::from_secs(10));
    let locks = LockHandle::new(&redlock, LockKind::Exclusive, &keys, ttl).unwrap();
    cluster.cut_off();
    let wait = JobWaitPolicy {
        began: now(),
        hold_at_least: HOLD,
        max_wait: Duration::from_secs(max_wait),
        outage_limit,
        node_timeout: Duration::from_millis(50),
    };
    let waiting = async {
        let result = wait.lock(&redlock, &locks).await;
        (result.map(drop), (now() - wait.began).as_secs())
    };
    tokio::join!(waiting, events(&cluster)).0
}

/// The bug: the wait ended after 25 s, and no host ran the job.
#[tokio::test(start_paused = true)]
async fn a_job_acquires_its_lock_if_the_quorum_returns_after_half_of_hold_at_least() {
    let (result, _) = wait(60, OutageLimit::WithinHold, async |cluster| {
        sleep(Duration::from_secs(30)).await;
        cluster.reconnect();
    })
    .await;
    assert_eq!(result, Ok(()));
}

#[tokio::test(start_paused = true)]
async fn without_a_quorum_the_wait_ends_at_max_wait_or_just_before_hold_at_least() {
    for (max_wait, limit, expected) in [
        (10, OutageLimit::WithinHold, 10),
        (40, OutageLimit::WithinHold, 40),
        (60, OutageLimit::WithinHold, 49),
        (60, OutageLimit::MaxWait, 60),
    ] {
        let (result, waited) = wait(max_wait, limit, async |_| {}).await;
        let error = result.unwrap_err();
        let is_outage = matches!(error.reason(), LockError::NoQuorum { .. });
        assert!(is_outage, "{error}");
        assert_eq!(waited, expected);
    }
}

/// Another host started 5 s earlier, and took the lock before the outage.
#[tokio::test(start_paused = true)]
async fn an_outage_does_not_make_a_job_wait_for_another_hosts_lock() {
    let (result, _) = wait(60, OutageLimit::WithinHold, async |cluster| {
        cluster.take("job");
        sleep(Duration::from_secs(30)).await;
        cluster.reconnect();
        sleep(Duration::from_secs(15)).await;
        cluster.remove("job");
    })
    .await;
    assert!(result.unwrap_err().is_contended());
}

/// The bug: only the last attempt counted, so the host outwaited the hold, and repeated the job.
#[tokio::test(start_paused = true)]
async fn a_job_that_has_seen_its_lock_held_does_not_wait_out_an_outage() {
    let (result, waited) = wait(60, OutageLimit::MaxWait, async |cluster| {
        cluster.take("job");
        cluster.reconnect();
        sleep(Duration::from_secs(5)).await;
        cluster.cut_off();
        sleep(HOLD).await;
        cluster.remove("job");
        cluster.reconnect();
    })
    .await;
    assert!(result.is_err());
    assert_eq!(waited, 25);
}
