//! The statistics of a client.

use std::time::Duration;

use redlock_quorum::testing::InProcessCluster;
use tokio::time::timeout;

use crate::support::{SLACK, all_replied, client, eventually, servers};

/// A dropped attempt or wait is counted, and so are the releases that it leaves.
#[tokio::test(flavor = "multi_thread")]
async fn stats_track_cancelled_attempts_pending_releases_and_waiters() {
    let cluster = servers(3);
    let redlock = client(&cluster).await;
    (0..3).for_each(|node| cluster.pause(node).unwrap());
    let mutex = redlock.mutex("job").unwrap();
    let soon = Duration::from_millis(50);
    assert!(timeout(soon, mutex.try_lock()).await.is_err());
    assert_eq!(redlock.stats().attempts.cancelled, 1);
    let pending = || {
        let nodes = redlock.stats().nodes;
        nodes.iter().map(|node| node.releases_pending).sum::<u64>()
    };
    eventually(SLACK, "three nodes have a release to answer", || {
        pending() == 3
    })
    .await;
    (0..3).for_each(|node| cluster.resume(node).unwrap());
    eventually(SLACK, "they have answered", || pending() == 0).await;

    let guard = mutex.lock().await.unwrap();
    {
        let mut waiting = std::pin::pin!(mutex.lock());
        assert!(timeout(soon, &mut waiting).await.is_err());
        assert_eq!(redlock.stats().waiting, 1);
    }
    assert_eq!(redlock.stats().waiting, 0);
    drop(guard);
}

/// The other nodes decide each attempt before the hung node is noticed. On one thread, the replies
/// that the node has sent before its pause are read before the first attempt ends.
#[tokio::test]
async fn attempts_that_a_hung_node_never_answers_are_unknown_votes() {
    let cluster = servers(3);
    let redlock = client(&cluster).await;
    let lock_twenty_times = async || {
        for _ in 0..20 {
            redlock.lock("job").await.unwrap().finish().await.unwrap();
        }
    };
    // These replies are late, but arrive.
    cluster.pause(2).unwrap();
    lock_twenty_times().await;
    cluster.resume(2).unwrap();
    all_replied(&redlock).await;
    let unknown = || redlock.stats().nodes[2].votes.unknown;
    let before = unknown();

    cluster.pause(2).unwrap();
    lock_twenty_times().await;
    cluster.kill(2).unwrap();
    eventually(SLACK, "the votes are counted", || unknown() == before + 20).await;
}

#[tokio::test(start_paused = true)]
async fn renewals_that_cannot_be_sent_are_unknown() {
    let cluster = InProcessCluster::new();
    let redlock = cluster.connect().await;
    let guard = redlock.lock("job").await.unwrap();
    cluster.cut_off();
    guard.lost().await;
    for node in redlock.stats().nodes {
        assert!(node.renewals.unknown > 0, "{node:?}");
    }
}
