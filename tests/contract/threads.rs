//! Locks of services whose threads are busy with synchronous work.

use std::time::Duration;

use redlock_quorum::testing::Data;
use redlock_quorum::{Guard, Loss, Released};

use crate::holding::{KEY, TTL, hold, keeper};
use crate::support::{
    SLACK, eventually, give_back, info, lost, no_keys, node_down, run, servers, value,
};

/// Longer than a lease that nobody renews.
const WORK: Duration = TTL.saturating_mul(2);

/// One node hangs, another restarts empty. The bug: renewals waited for the only thread of the runtime, and another process
/// got the lock.
#[tokio::test]
async fn all_kinds_of_locks_outlast_synchronous_work_on_the_only_thread() {
    let cluster = servers(5);
    let redlock = keeper(&cluster).await;
    let permit = redlock.permit("exports", 2).await.unwrap();
    let leadership = redlock.election("reports").unwrap().campaign().await;
    let guards: [Guard; 5] = [
        hold(&redlock).await,
        redlock.lock_all(["account:3", "account:7"]).await.unwrap(),
        redlock.lock_shared("index").await.unwrap(),
        permit,
        leadership.unwrap().into(),
    ];
    cluster.pause(0).unwrap();
    cluster.kill(1).unwrap();
    cluster.restart(1, Data::Lost).unwrap();
    std::thread::sleep(WORK);
    for guard in &guards {
        assert_eq!(guard.check(), Ok(()));
    }
    cluster.resume(0).unwrap();
    for guard in guards {
        assert_eq!(guard.release().await, Ok(Released::InTime));
    }
    no_keys(&cluster).await;
}

/// The client notices that its node is down, the only thread begins to work, and the node comes back. The bug: the node was
/// left out for as long as the work lasted.
#[tokio::test]
async fn a_node_that_comes_back_during_synchronous_work_renews_the_lock() {
    let cluster = servers(1);
    let redlock = keeper(&cluster).await;
    let guard = hold(&redlock).await;
    run(&cluster, 0, &["SAVE"]);
    cluster.kill(0).unwrap();
    node_down(&redlock, 0).await;
    cluster.restart(0, Data::Kept).unwrap();
    std::thread::sleep(WORK);
    assert_eq!(guard.check(), Ok(()));
}

/// One of two threads works, and the other one is idle.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn other_tasks_keep_their_locks_beside_one_that_blocks_its_thread() {
    let cluster = servers(1);
    let redlock = keeper(&cluster).await;
    let others = (0..50).map(|i| redlock.lock(format!("other-{i}")));
    let others = futures::future::try_join_all(others).await.unwrap();
    let connections = || info(&cluster, 0, "connected_clients");
    let before = connections();
    let working = tokio::spawn(async move {
        let guard = hold(&redlock).await;
        std::thread::sleep(WORK);
        guard
    });
    let guard = working.await.unwrap();
    for guard in others.into_iter().chain([guard]) {
        assert_eq!(guard.check(), Ok(()));
        give_back(guard).await;
    }
    eventually(SLACK, "no further connection is left", || {
        connections() <= before
    })
    .await;
}

/// The bug: renewals asked for a whole TTL until the last moment.
#[tokio::test]
async fn the_keys_of_a_job_that_hangs_end_with_max_hold() {
    let cluster = servers(3);
    let max_hold = TTL * 3 / 2;
    let lock = keeper(&cluster).await.lock(KEY).max_hold(max_hold);
    let guard = lock.await.unwrap();
    std::thread::sleep(max_hold + TTL / 6);
    for node in 0..3 {
        assert_eq!(value(&cluster, node, KEY), None);
    }
    assert!(matches!(lost(&guard).await, Loss::MaxHold { .. }));
}
