//! The statistics of a client.

use std::time::Duration;

use tokio::time::timeout;

use crate::support::{SLACK, client, eventually, servers};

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
