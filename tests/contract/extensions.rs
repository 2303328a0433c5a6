//! Leases that nodes fail to extend. They end at their announced deadline, and no key is removed before.

use std::time::Duration;

use redlock_quorum::ExtendError;

use crate::faults::held_everywhere;
use crate::support::{
    LONG, all_replied, builder, client, failed, give_back, no_keys, now, run, servers, value,
};

const KEY: &str = "job";

/// madelson, RedLock.net: the lease is counted from the arrival of the answer.
#[tokio::test(flavor = "multi_thread")]
async fn validity_counts_from_before_the_request_is_sent() {
    let cluster = servers(3);
    let patient = builder(&cluster).node_timeout(Duration::from_secs(20));
    let redlock = patient.connect().await.unwrap();
    let delay = Duration::from_millis(300);
    let pause = || [0, 1].map(|node| cluster.pause(node).unwrap());
    let resume = async || {
        tokio::time::sleep(delay).await;
        [0, 1].map(|node| cluster.resume(node).unwrap())
    };
    pause();
    let started = now();
    let (guard, _) = tokio::join!(redlock.lock(KEY), resume());
    let guard = guard.unwrap();
    assert!(
        guard.deadline() < now() + LONG - delay,
        "counted from the answer"
    );
    assert!(guard.deadline() < started + LONG);

    pause();
    let (extended, _) = tokio::join!(guard.extend(LONG * 2), resume());
    extended.unwrap();
    assert!(
        guard.remaining() > LONG && guard.remaining() < LONG * 2 - delay,
        "counted from the answer"
    );
    give_back(guard).await;
}

/// rslock: a failed extension deletes the keys that are still held.
#[tokio::test(flavor = "multi_thread")]
async fn a_failed_extension_does_not_shorten_the_lease() {
    let cluster = servers(5);
    let redlock = client(&cluster).await;
    let guard = held_everywhere(&redlock, &cluster).await;
    for node in 0..3 {
        cluster.pause(node).unwrap();
    }
    let error = guard.extend(LONG * 2).await.unwrap_err();
    let ExtendError::NoQuorum { left, votes, .. } = &error else {
        panic!("{error:?}")
    };
    assert!(*left > LONG / 2 && *left < LONG, "{left:?}");
    assert_eq!(failed(votes), [0, 1, 2], "{error}");
    assert!(guard.is_valid());
    assert!(guard.remaining() < LONG, "two of five are not enough");
    for node in 0..3 {
        cluster.resume(node).unwrap();
    }
    for node in 0..5 {
        let key = value(&cluster, node, KEY);
        assert_eq!(key.as_deref(), Some(guard.token()), "node {node}");
    }
    guard.extend(LONG * 2).await.unwrap();
    assert!(guard.remaining() > LONG);
    give_back(guard).await;
    no_keys(&cluster).await;
}

/// The bug: a reply that arrived after an extension was decided was ignored. When another node then
/// lost its data, the lock was given up, although a quorum had it and would have extended it.
#[tokio::test(flavor = "multi_thread")]
async fn a_late_extension_reply_lets_its_node_count_in_the_next_extension() {
    let cluster = servers(3);
    let redlock = client(&cluster).await;
    let ttl = Duration::from_secs(8);
    let guard = redlock.lock(KEY).ttl(ttl).await.unwrap();
    all_replied(&redlock).await;
    tokio::time::sleep(ttl / 2).await;
    cluster.pause(2).unwrap();
    guard.extend(ttl).await.unwrap();
    cluster.resume(2).unwrap();
    // By then the third node's original grant has expired, but its extension has not.
    tokio::time::sleep(ttl * 5 / 8).await;
    run(&cluster, 1, &["DEL", KEY]);
    cluster.pause(2).unwrap();
    let resumed = async {
        tokio::time::sleep(Duration::from_millis(50)).await;
        cluster.resume(2).unwrap();
    };
    let (extended, ()) = tokio::join!(guard.extend(ttl), resumed);
    extended.unwrap();
    assert!(guard.is_valid());
}
