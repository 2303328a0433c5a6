//! Nodes that crash, hang and recover.

use std::assert_matches;
use std::time::Duration;

use redlock_quorum::testing::{Data, LocalCluster};
use redlock_quorum::{Guard, LockError, NodeFailure, NodeVote, Redlock, ReleaseError};

use crate::support::{
    LONG, NODE_TIMEOUT, SLACK, builder, client, contended, eventually, everywhere, failed,
    give_back, no_keys, no_quorum, node_up, now, servers, tasks, try_lock, value,
};
use crate::waiting::waits;

const KEY: &str = "job";

/// node-redlock: "unable to achieve a quorum" gives no reason.
#[tokio::test(flavor = "multi_thread")]
async fn error_names_three_dead_nodes_with_their_causes() {
    let cluster = servers(5);
    let redlock = client(&cluster).await;
    for node in [0, 2, 4] {
        cluster.kill(node).unwrap();
    }
    // At first the connections have just been lost, later the nodes are known to be down.
    for _ in 0..5 {
        let started = now();
        let error = no_quorum(try_lock(&redlock, KEY).await);
        assert!(started.elapsed() < NODE_TIMEOUT + SLACK);
        let votes = error.votes().unwrap();
        assert_eq!(failed(votes), [0, 2, 4], "{error}");
        for (node, failure) in votes.failures() {
            let gone = matches!(
                failure,
                NodeFailure::ConnectionLost { .. } | NodeFailure::Unreachable { .. }
            );
            let text = format!("{node}: {failure}");
            assert!(gone && error.to_string().contains(&text), "{error}");
        }
    }
    no_keys(&cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn error_names_three_hung_nodes_after_the_node_timeout() {
    let cluster = servers(5);
    let redlock = client(&cluster).await;
    for node in 1..4 {
        cluster.pause(node).unwrap();
    }
    let started = now();
    let error = no_quorum(try_lock(&redlock, KEY).await);
    let waited = started.elapsed();
    assert!(
        waited >= NODE_TIMEOUT && waited < NODE_TIMEOUT + SLACK,
        "{waited:?}"
    );
    let after = NODE_TIMEOUT;
    let hung = NodeVote::Unknown(NodeFailure::NoAnswer { after });
    let granted = NodeVote::Granted;
    let votes = error.votes().unwrap().iter().map(|(_, vote)| vote);
    assert!(
        votes.eq([&granted, &hung, &hung, &hung, &granted]),
        "{error}"
    );
    no_keys(&cluster).await;
    for node in 1..4 {
        cluster.resume(node).unwrap();
    }
    no_keys(&cluster).await;
}

/// pottery, rslock: a wait loops forever when all nodes are down.
#[tokio::test(flavor = "multi_thread")]
async fn a_wait_with_all_nodes_dead_times_out_or_succeeds_when_they_return() {
    let cluster = servers(3);
    for node in 0..3 {
        cluster.kill(node).unwrap();
    }
    let redlock = client(&cluster).await;
    let max_wait = Duration::from_millis(300);
    let started = now();
    let error = redlock.lock(KEY).max_wait(max_wait).await.unwrap_err();
    let waited = started.elapsed();
    assert!(
        waited >= max_wait && waited < max_wait + SLACK,
        "{waited:?}"
    );
    assert_matches!(error.reason(), LockError::NoQuorum { .. }, "{error}");
    assert_eq!(failed(error.votes().unwrap()), [0, 1, 2], "{error}");

    // A longer wait outlasts the outage.
    let waiter = waits(redlock.lock(KEY).max_wait(LONG));
    for node in 0..3 {
        cluster.restart(node, Data::Kept).unwrap();
    }
    waiter.await.unwrap();
}

/// Two of three nodes are dead when a service starts, and one of them comes back. The bug: the
/// healthy one was reported as "not looked at lately", too.
#[tokio::test(flavor = "multi_thread")]
async fn nodes_dead_at_connect_are_named_in_the_error_and_used_when_they_return() {
    let cluster = servers(3);
    for node in [1, 2] {
        cluster.kill(node).unwrap();
    }
    let redlock = client(&cluster).await;
    let error = no_quorum(try_lock(&redlock, KEY).await);
    assert_eq!(failed(error.votes().unwrap()), [1, 2], "{error}");
    assert_eq!(redlock.nodes()[0].failure(), None);

    cluster.restart(1, Data::Kept).unwrap();
    node_up(&redlock, 1).await;
    let guard = try_lock(&redlock, KEY).await.unwrap();
    assert_eq!(value(&cluster, 1, KEY).as_deref(), Some(guard.token()));
    give_back(guard).await;
    no_keys(&cluster).await;
}

/// The restarted node restores its key from its disk after all other nodes have removed theirs. The
/// client has been dropped by then, and only its pending releases remain.
#[tokio::test(flavor = "multi_thread")]
async fn a_missed_release_is_sent_when_the_node_returns() {
    let cluster = servers(3);
    for how in ["release", "drop"] {
        let redlock = client(&cluster).await;
        let guard = held_everywhere(&redlock, &cluster).await;
        cluster.kill(0).unwrap();
        match how {
            "release" => give_back(guard).await,
            _ => drop(guard),
        }
        drop(redlock);
        no_keys(&cluster).await;
        cluster.restart(0, Data::Kept).unwrap();
        no_keys(&cluster).await;
    }
}

/// A release is retried only for as long as the node's key could live.
#[tokio::test(flavor = "multi_thread")]
async fn a_dropped_client_stops_retrying_a_dead_node() {
    let cluster = servers(3);
    let ttl = Duration::from_secs(6);
    let redlock = builder(&cluster).ttl(ttl).connect().await.unwrap();
    let guard = held_everywhere(&redlock, &cluster).await;
    cluster.kill(0).unwrap();
    drop((redlock, guard));
    eventually(ttl + SLACK, "its last task has ended", || tasks() == 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_release_without_a_quorum_fails_and_keeps_retrying() {
    let cluster = servers(3);
    let redlock = client(&cluster).await;
    let guard = held_everywhere(&redlock, &cluster).await;
    for node in [0, 1] {
        cluster.kill(node).unwrap();
    }
    let error = guard.release().await.unwrap_err();
    let ReleaseError::Unconfirmed { votes, .. } = &error else {
        panic!("{error:?}")
    };
    assert_eq!(failed(votes), [0, 1], "{error}");
    for node in [0, 1] {
        cluster.restart(node, Data::Kept).unwrap();
    }
    no_keys(&cluster).await;
}

/// rslock: with one stopped node of three `lock` hangs. redsync: `extend` and `unlock` hang. RedLock.net and
/// madelson: a disconnected node slows everything.
#[tokio::test(flavor = "multi_thread")]
async fn one_hung_node_does_not_delay_acquire_extend_or_release() {
    let cluster = servers(3);
    // An attempt that waits for the hung node takes this long.
    let patient = builder(&cluster).node_timeout(Duration::from_secs(20));
    let redlock = patient.connect().await.unwrap();
    for hung in 0..3 {
        cluster.pause(hung).unwrap();
        let started = now();
        let guard = redlock.lock(KEY).await.unwrap();
        guard.extend(LONG * 2).await.unwrap();
        contended(try_lock(&redlock, KEY).await);
        give_back(guard).await;
        assert!(started.elapsed() < SLACK, "{:?}", started.elapsed());
        cluster.resume(hung).unwrap();
        no_keys(&cluster).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn scripts_that_are_flushed_are_sent_again() {
    let cluster = servers(3);
    let redlock = client(&cluster).await;
    let flush = || everywhere(&cluster, &["SCRIPT", "FLUSH"]);
    let guard = redlock.lock(KEY).await.unwrap();
    flush();
    guard.extend(LONG * 2).await.unwrap();
    assert!(guard.remaining() > LONG);
    flush();
    give_back(guard).await;
    // A single attempt is enough, for all locks that take a script.
    flush();
    let reader = redlock.try_lock_shared(KEY).await.unwrap();
    let permit = redlock.try_permit(KEY, 2).await.unwrap();
    let several = redlock.try_lock_all(["a", "b"]).await.unwrap();
    for guard in [reader, permit, several] {
        flush();
        give_back(guard).await;
    }
    no_keys(&cluster).await;
}

/// A lock on all nodes, including those whose answers were not needed.
pub(crate) async fn held_everywhere(redlock: &Redlock, cluster: &LocalCluster) -> Guard {
    let guard = redlock.lock(KEY).await.unwrap();
    eventually(SLACK, "all nodes hold the key", || {
        (0..cluster.len()).all(|node| value(cluster, node, KEY).as_deref() == Some(guard.token()))
    })
    .await;
    guard
}
