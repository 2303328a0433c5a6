//! Draining and background campaigns on real servers. The simulation tests their timing.

use std::assert_matches;
use std::time::Duration;

use redlock_quorum::testing::InProcessCluster;
use redlock_quorum::{Drained, LockError, Loss, Role};

use crate::rate_limits::Lines;
use crate::support::{
    LONG, SLACK, client, eventually, key_set, no_keys, runtime, servers, tasks, value,
};

const KEY: &str = "job";

#[tokio::test(flavor = "multi_thread")]
async fn drain_lets_the_leader_finish_and_fails_a_follower_with_shut_down() {
    let cluster = servers(3);
    let redlock = client(&cluster).await;
    let lead = || {
        let election = redlock.election(KEY).unwrap();
        tokio::spawn(async move {
            let work = election.lead(async |leader| {
                leader.draining().await;
                leader.check()
            });
            work.await
        })
    };
    let leader = lead();
    eventually(SLACK, "it leads", || redlock.stats().leases_held == 1).await;
    let follower = lead();
    eventually(SLACK, "it waits", || redlock.stats().waiting == 1).await;
    assert_eq!(redlock.drain(LONG).await, Drained::InTime);
    assert_eq!(leader.await.unwrap(), Ok(Ok(())));
    assert_eq!(follower.await.unwrap(), Err(LockError::ShutDown));
    no_keys(&cluster).await;
    drop(redlock);
    eventually(SLACK, "the client has ended", || tasks() == 0).await;
}

/// The end of a runtime normally releases all locks.
#[test]
fn a_lock_abandoned_by_a_drain_timeout_keeps_its_key_after_shutdown() {
    let cluster = servers(1);
    let token = runtime().block_on(async {
        let redlock = client(&cluster).await;
        let guard = redlock.lock(KEY).await.unwrap();
        key_set(&cluster, 0, KEY).await;
        let drained = redlock.drain(Duration::ZERO).await;
        let abandoned = vec![KEY.to_owned()];
        assert_eq!(drained, Drained::TimedOut { abandoned });
        assert_matches!(guard.lost().await, Loss::ShutDown { .. });
        let token = guard.token().to_owned();
        drop(guard);
        redlock.shutdown().await;
        token
    });
    assert_eq!(value(&cluster, 0, KEY), Some(token));
}

#[test]
fn a_campaign_ends_with_the_runtime_of_its_client_and_keeps_its_key_for_a_step_in_progress() {
    let cluster = servers(1);
    let (campaign, mut terms, step) = runtime().block_on(async {
        let election = client(&cluster).await.election(KEY).unwrap();
        let campaign = election.spawn().unwrap();
        let mut terms = campaign.subscribe();
        while let Role::Follower = terms.changed().await.unwrap() {}
        let step = campaign.role();
        (campaign, terms, step)
    });
    assert_matches!(campaign.role(), Role::Follower);
    assert_matches!(&step, Role::Leader(leader) if !leader.is_valid());
    assert!(value(&cluster, 0, KEY).is_some());
    runtime().block_on(async {
        assert_matches!(terms.changed().await, Ok(Role::Follower));
        assert_matches!(terms.changed().await, Err(LockError::RuntimeEnded));
        campaign.resign().await;
    });
}

/// The default TTL is 10 s.
#[tokio::test(start_paused = true)]
async fn a_guard_that_outlives_its_resigned_campaign_by_a_ttl_is_logged() {
    for (seconds, warnings) in [(9, 0), (11, 1)] {
        let lines = Lines::with("a step still has its guard");
        let _listening = lines.listen();
        let redlock = InProcessCluster::new().connect().await;
        let campaign = redlock.election(KEY).unwrap().spawn().unwrap();
        let mut terms = campaign.subscribe();
        while let Role::Follower = terms.changed().await.unwrap() {}
        let step = campaign.role();
        campaign.resign().await;
        tokio::time::sleep(Duration::from_secs(seconds)).await;
        drop(step);
        tokio::time::sleep(Duration::from_secs(20)).await;
        assert_eq!(lines.count(), warnings);
    }
}

#[cfg(feature = "blocking")]
#[test]
fn threads_drain_and_campaign_without_a_runtime() {
    let cluster = servers(1);
    let redlock = crate::support::builder(&cluster).connect_blocking();
    let redlock = redlock.unwrap();
    let campaign = redlock.election("leader").unwrap().spawn().unwrap();
    let mut terms = campaign.subscribe();
    while let Role::Follower = campaign.wait(terms.changed()).unwrap() {}
    assert_matches!(campaign.role(), Role::Leader(_));
    campaign.resign();
    assert_matches!(campaign.role(), Role::Follower);

    let guard = redlock.lock(KEY).unwrap();
    let worker = std::thread::spawn(move || {
        guard.wait(guard.draining());
        guard.finish()
    });
    assert_eq!(redlock.drain(LONG), Drained::InTime);
    assert_eq!(worker.join().unwrap(), Ok(()));
}
