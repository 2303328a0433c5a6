//! The bounds of every setting, and client shutdown.

use std::assert_matches;
use std::time::Duration;

use futures::future::join_all;
use redlock_quorum::{ExtendError, LockError, Loss, Released, Retry};

use crate::support::{
    FOREIGN, LONG, SLACK, builder, calls, client, contended, eventually, everywhere, failed,
    give_back, lost, no_keys, no_quorum, now, pttl, servers, try_lock,
};

const KEY: &str = "job";
/// A short wait, but longer than a pause of the machine: an attempt that is cut short says nothing
/// of the other owner.
const SHORT: Duration = Duration::from_secs(2);

/// redis-lock: seconds instead of milliseconds, so that a lock of 10 s lived for hours.
#[tokio::test(flavor = "multi_thread")]
async fn the_ttl_on_the_nodes_is_the_one_asked_for() {
    let cluster = servers(1);
    let redlock = client(&cluster).await;
    let guard = redlock.lock(KEY).ttl(LONG).await.unwrap();
    let lives = pttl(&cluster, 0, KEY);
    assert!(lives <= LONG && lives > LONG - SLACK, "{lives:?}");
    guard.extend(LONG * 2).await.unwrap();
    let lives = pttl(&cluster, 0, KEY);
    assert!(lives <= LONG * 2 && lives > LONG * 2 - SLACK, "{lives:?}");
    assert!(
        guard.remaining() < lives,
        "the client gives up before the node does"
    );
    for ttl in [Duration::ZERO, LONG * 3, Duration::MAX] {
        let error = guard.extend(ttl).await.unwrap_err();
        assert_matches!(error, ExtendError::Invalid(_));
    }
}

/// A node that takes longer than the TTL: no underflow, no lock, no key.
#[tokio::test(flavor = "multi_thread")]
async fn a_node_slower_than_the_ttl_grants_no_lock() {
    let cluster = servers(1);
    let patient = builder(&cluster).node_timeout(Duration::from_secs(20));
    let redlock = patient.connect().await.unwrap();
    let mutex = redlock.mutex(KEY).unwrap().ttl(Duration::from_millis(300));
    cluster.pause(0).unwrap();
    let started = now();
    let error = no_quorum(mutex.try_lock().await);
    assert!(
        started.elapsed() < SLACK,
        "the attempt ends with its TTL, not with the node timeout"
    );
    assert_eq!(failed(error.votes().unwrap()), [0], "{error}");
    cluster.resume(0).unwrap();
    give_back(redlock.lock(KEY).await.unwrap()).await;
    no_keys(&cluster).await;
}

/// distributed-lock-redis: a wait of 5 s ends after 192 µs. redlock-py: zero retries become three.
#[tokio::test(flavor = "multi_thread")]
async fn zero_wait_makes_one_attempt() {
    let cluster = servers(1);
    let redlock = client(&cluster).await;
    everywhere(&cluster, &["SET", KEY, FOREIGN]);
    let before = calls(&cluster, 0, "zadd");
    let error = redlock.lock(KEY).max_wait(Duration::ZERO).await;
    contended(Err(error.unwrap_err().reason().clone()));
    contended(redlock.lock(KEY).retry(Retry::fixed(0, LONG)).await);
    assert_eq!(calls(&cluster, 0, "zadd") - before, 2);
}

/// rslock and badboy's redlock panic on a retry delay of zero.
#[tokio::test]
async fn zero_and_maximal_retry_delays_respect_max_wait_and_nothing_overflows() {
    let cluster = servers(3);
    let redlock = client(&cluster).await;
    everywhere(&cluster, &["SET", KEY, FOREIGN]);
    // On one thread, because a wait that never yields would then block everything.
    let zero = Duration::ZERO;
    let retries = [
        Retry::exponential(zero, zero),
        Retry::exponential(LONG, zero),
        Retry::exponential(Duration::MAX, Duration::MAX),
        Retry::fixed(u32::MAX, zero),
        Retry::fixed(u32::MAX, Duration::MAX),
    ];
    let started = now();
    let waits = retries.map(|retry| {
        let lock = redlock.lock(KEY).retry(retry).max_wait(SHORT);
        async move {
            contended(Err(lock.await.unwrap_err().reason().clone()));
            let waited = started.elapsed();
            assert!(
                waited >= SHORT && waited < SHORT + SLACK,
                "{retry:?}: {waited:?}"
            );
        }
    });
    join_all(waits).await;
    // The longest wait does not overflow.
    let forever = redlock.lock(KEY).max_wait(Duration::MAX);
    let freed = async {
        tokio::time::sleep(SHORT).await;
        everywhere(&cluster, &["DEL", KEY]);
    };
    let (guard, ()) = tokio::join!(forever, freed);
    give_back(guard.unwrap()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn shutdown_awaits_releases_keeps_held_keys_and_refuses_new_locks() {
    let cluster = servers(3);
    let redlock = client(&cluster).await;
    let guard = redlock.lock(KEY).await.unwrap();
    let waiter = tokio::spawn(redlock.lock(KEY));
    // One of the nodes may not have been connected yet when the lock was taken.
    let has_tried = || (0..3).any(|node| calls(&cluster, node, "set") >= 2);
    eventually(SLACK, "the waiter tries", has_tried).await;
    drop(redlock.lock("dropped").await.unwrap());

    redlock.shutdown().await;
    for node in 0..3 {
        let keys = cluster.keys(node).unwrap();
        let is_released = keys.iter().all(|key| key == KEY);
        assert!(is_released, "the shutdown waits for the nodes: {keys:?}");
    }
    assert!(try_lock(&client(&cluster).await, KEY).await.is_err());
    let waiter_result = tokio::time::timeout(SLACK, waiter).await.unwrap().unwrap();
    for refused in [
        waiter_result,
        redlock.lock("other").await,
        try_lock(&redlock.clone(), "other").await,
    ] {
        assert_eq!(refused.unwrap_err(), LockError::ShutDown);
    }
    assert_matches!(lost(&guard).await, Loss::ShutDown { .. });
    assert!(!guard.is_valid());
    assert_eq!(guard.release().await, Ok(Released::AlreadyExpired));
    no_keys(&cluster).await;
}
