use std::assert_matches;
use std::time::Duration;

use tokio::time::{sleep, timeout};

use crate::testing::InProcessCluster;
use crate::{
    Error, Guard, Lock, LockError, LockState, Loss, OptionalExt as _, Redlock, SettingsError,
};

/// How long the tests wait for a lock before they give up.
const WAIT: Duration = Duration::from_secs(2);

async fn connect() -> (InProcessCluster, Redlock) {
    let cluster = InProcessCluster::new();
    let redlock = cluster.connect().await;
    (cluster, redlock)
}

/// Typical uses of a lock future in services. They do not compile if the future borrows from a
/// mutex.
#[tokio::test(start_paused = true)]
async fn lock_future_can_be_selected_spawned_stored_and_cancelled() {
    struct Job {
        lock: Lock,
    }
    let (_cluster, redlock) = connect().await;
    let guard = tokio::select! {
        guard = redlock.lock("job") => guard.unwrap(),
        () = sleep(WAIT) => panic!("the lock is free"),
    };
    let waiting = tokio::spawn(redlock.lock("job"));
    let job = Job {
        lock: redlock.lock("job").max_wait(WAIT),
    };
    let refused = job.lock.await.unwrap_err();
    let is_timeout = matches!(refused, LockError::Timeout { max_wait: WAIT, .. });
    assert!(is_timeout, "{refused}");
    assert!(timeout(WAIT, redlock.lock("job")).await.is_err());
    guard.finish().await.unwrap();
    waiting.await.unwrap().unwrap().finish().await.unwrap();
}

/// One error type covers all lock operations of a service.
#[tokio::test(start_paused = true)]
async fn lock_operations_share_one_error_type_and_reject_invalid_arguments() {
    async fn work(redlock: &Redlock, name: &str) -> Result<Guard, Error> {
        redlock.mutex(name)?.lock().await?.release().await?;
        let guard = redlock.lock(name).await?;
        guard.check()?;
        guard.extend(WAIT).await?;
        Ok(guard)
    }
    let (_cluster, redlock) = connect().await;
    work(&redlock, "job").await.unwrap().finish().await.unwrap();
    let short = Duration::from_millis(1);
    for refused in [
        redlock.lock("").await.map(drop),
        redlock.try_lock("a\n").await.map(drop),
        redlock.lock_shared("").await.map(drop),
        redlock.lock_all(["a", ""]).await.map(drop),
        redlock.permit("a", 0).await.map(drop),
        redlock.holder("").await.map(drop),
        redlock.lock("job").ttl(short).await.map(drop),
    ] {
        let is_invalid = matches!(
            refused,
            Err(LockError::Invalid(
                SettingsError::Resource { .. } | SettingsError::OutOfRange { .. }
            ))
        );
        assert!(is_invalid, "{refused:?}");
    }
}

/// The bug: `let Ok(guard) = mutex.try_lock().await else { return }` treated an outage as
/// contention, and no host ran the job.
#[tokio::test(start_paused = true)]
async fn optional_returns_none_only_for_contention() {
    let (cluster, redlock) = connect().await;
    let guard = redlock.lock("job").await.unwrap();
    let permit = redlock.permit("exports", 1).await.unwrap();
    let reader = redlock.lock_shared("index").await.unwrap();
    let second = redlock.try_lock_shared("index").await;
    assert!(second.is_ok(), "readers read together");
    for taken in [
        redlock.try_lock("job"),
        redlock.try_lock_shared("job"),
        redlock.try_lock_all(["free", "job"]),
        redlock.try_permit("exports", 1),
        redlock.try_lock("index"),
        redlock.try_lock("job").max_wait(WAIT),
    ] {
        let text = format!("{taken:?}");
        assert!(taken.await.optional().unwrap().is_none(), "{text}");
    }
    for held in [guard, permit, reader] {
        held.finish().await.unwrap();
    }
    drop(redlock.try_lock("job").await.unwrap());

    cluster.cut_off();
    let outage = redlock.try_lock("free").await.optional().unwrap_err();
    assert_matches!(outage, LockError::NoQuorum { .. });
}

/// The bug: three hosts began a job in the same moment, each got one node, and the job ran on none
/// of them.
#[tokio::test(start_paused = true)]
async fn a_try_retries_a_split_vote_and_finds_no_quorum_if_the_split_persists() {
    let (cluster, redlock) = connect().await;
    // No quorum has the key.
    let collide = |key: &str, lasts: &[&str]| {
        for (node, owner) in [(0, "host-1"), (1, "host-2")] {
            cluster.execute_on_node(node, &[&["SET", key, owner], lasts].concat());
        }
    };
    collide("redlock-quorum:slot:0:exports", &["PX", "20"]);
    drop(redlock.try_permit("exports", 1).await.unwrap());
    collide("job", &["PX", "20"]);
    drop(redlock.try_lock("job").await.unwrap());

    // If the split vote persists, the try fails promptly.
    collide("stale", &[]);
    let refused = timeout(WAIT, redlock.try_lock("stale")).await.unwrap();
    assert_matches!(refused, Err(LockError::NoQuorum { .. }));
}

/// The bug: a charge that ran while another client held its lock succeeded, and one whose release
/// was late failed.
#[tokio::test(start_paused = true)]
async fn finish_fails_only_if_the_lock_was_lost() {
    let (cluster, redlock) = connect().await;
    let guard = redlock.lock("lost").await.unwrap();
    cluster.take("lost");
    let lost = guard.finish().await.unwrap_err();
    let is_denied = matches!(lost, LockError::Lost(Loss::Denied { .. }));
    assert!(is_denied, "{lost}");

    let guard = redlock.lock("late").await.unwrap();
    cluster.cut_off();
    assert_eq!(guard.finish().await, Ok(()));
}

#[tokio::test(start_paused = true)]
async fn holder_returns_the_current_holder_or_fails_if_nodes_are_unreachable() {
    let (cluster, redlock) = connect().await;
    assert_eq!(redlock.holder("job").await, Ok(None));
    let guard = redlock.lock("job").await.unwrap();
    let reader = redlock.lock_shared("index").await.unwrap();
    for held in [&guard, &reader] {
        let holder = redlock.holder(held.resource()).await.unwrap();
        assert_eq!(holder.unwrap().token(), Some(held.token()));
    }

    cluster.cut_off();
    let state = redlock.inspect("job").await.unwrap().state();
    assert_eq!(state, LockState::Unknown);
    let unknown = redlock.holder("job").await.unwrap_err();
    assert_eq!(unknown.votes().unwrap().failures().count(), 3, "{unknown}");
}
