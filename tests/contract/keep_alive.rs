//! Automatically renewed leases, and the ways in which their holders learn of a loss.

use std::assert_matches;
use std::time::Duration;

use redlock_quorum::testing::{Data, LocalCluster};
use redlock_quorum::{
    ExtendError, Guard, Loss, NodeOptions, NodeVote, Redlock, ReleaseError, RunError,
};
use tokio::time::timeout;

use crate::support::{
    LONG, SLACK, all_replied, builder_of, eventually, everywhere, failed, give_back, key_set, lost,
    no_keys, now, run, servers, tasks, value,
};

pub(crate) const KEY: &str = "job";
/// Long enough to be renewed in time even if the machine pauses for a while, short enough to wait
/// for.
pub(crate) const TTL: Duration = Duration::from_secs(6);

/// A client that keeps its leases alive.
pub(crate) async fn renewing_client(cluster: &LocalCluster) -> Redlock {
    renewing_client_of(cluster.urls()).await
}

pub(crate) async fn renewing_client_of(
    nodes: impl IntoIterator<Item = impl Into<NodeOptions>>,
) -> Redlock {
    let builder = builder_of(nodes).ttl(TTL).node_timeout(TTL / 2);
    builder.keep_alive(true).connect().await.unwrap()
}

/// Acquires the lock on all connected nodes.
pub(crate) async fn hold(redlock: &Redlock) -> Guard {
    let guard = redlock.lock(KEY).await.unwrap();
    all_replied(redlock).await;
    guard
}

/// Checks that the lease is held for longer than a TTL, so that it must have been renewed.
pub(crate) async fn stays_held(guard: &Guard) {
    let lost = timeout(TTL * 5 / 4, guard.lost()).await;
    assert!(lost.is_err(), "{lost:?}");
    assert!(guard.is_valid());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lease_survives_two_dead_nodes_of_five_and_expires_at_its_deadline_with_three() {
    let cluster = servers(5);
    let redlock = renewing_client(&cluster).await;
    let guard = hold(&redlock).await;
    cluster.kill(0).unwrap();
    cluster.kill(1).unwrap();
    stays_held(&guard).await;
    cluster.kill(2).unwrap();
    let mut deadline = guard.deadline();
    let track_deadline = async {
        loop {
            // The last renewal may still have been under way.
            tokio::time::sleep(Duration::from_millis(5)).await;
            if guard.is_valid() {
                deadline = deadline.max(guard.deadline());
            }
        }
    };
    let loss =
        tokio::select! { loss = guard.lost() => loss, () = track_deadline => unreachable!() };
    assert!(now() >= deadline, "never early");
    assert!(now() < deadline + SLACK);
    let Loss::Expired { votes, .. } = &loss else {
        panic!("{loss}")
    };
    for (i, (_, vote)) in votes.iter().enumerate() {
        assert_eq!(*vote == NodeVote::Granted, i > 2, "{loss}");
    }
    no_keys(&cluster).await;
    assert_eq!(lost(&guard).await, loss, "announced once, with one reason");
}

/// Nodes on which the key was set again count: the lease outlives the nodes that granted it. Each node in
/// turn dies and comes back empty, until none is left of those that granted the lease. One was never up, and
/// one is stopped for longer than the TTL.
#[tokio::test(flavor = "multi_thread")]
async fn renewal_restores_keys_and_keeps_the_lease_as_all_nodes_are_wiped_in_turn() {
    let cluster = servers(5);
    cluster.kill(0).unwrap();
    let redlock = renewing_client(&cluster).await;
    let guard = hold(&redlock).await;
    let all_hold_it =
        || (0..5).all(|node| value(&cluster, node, KEY).as_deref() == Some(guard.token()));
    for dying in [0..2, 2..4, 4..5] {
        dying.clone().for_each(|node| cluster.kill(node).unwrap());
        stays_held(&guard).await;
        dying.for_each(|node| cluster.restart(node, Data::Lost).unwrap());
        eventually(TTL * 2 + SLACK, "all five hold it", all_hold_it).await;
        // A replacement server counts once no client uses the former one.
        stays_held(&guard).await;
    }
    cluster.pause(2).unwrap();
    stays_held(&guard).await;
    cluster.resume(2).unwrap();
    // The renewal that it did not answer is made again.
    eventually(TTL * 2 + SLACK, "all five hold it", all_hold_it).await;
    let fence = ["ZSCORE", "redlock-quorum:fences", KEY];
    let token = guard.fencing_token().to_string();
    for node in 0..5 {
        let score = cluster.command(node, &fence).unwrap();
        assert_eq!(score.text(), Some(&*token), "node {node}");
    }
    give_back(guard).await;
    no_keys(&cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lease_is_still_renewed_after_its_client_is_dropped() {
    let cluster = servers(3);
    let redlock = renewing_client(&cluster).await;
    let guard = hold(&redlock).await;
    drop(redlock);
    stays_held(&guard).await;
    give_back(guard).await;
    eventually(SLACK, "every task has ended", || tasks() == 0).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn run_returns_the_body_value_or_the_body_error_with_the_release_failure() {
    let cluster = servers(3);
    let mutex = renewing_client(&cluster).await.mutex(KEY).unwrap();
    // In a task of its own, because the future is `Send`.
    let another = mutex.clone();
    let spawned = tokio::spawn(async move {
        let work = async |lease: &Guard| Ok::<_, ()>(lease.fencing_token().get());
        another.run(work).await
    });
    assert!(spawned.await.unwrap().unwrap() > 0);

    let work = async |_: &Guard| {
        (0..3).for_each(|node| cluster.pause(node).unwrap());
        Err::<(), _>("mine")
    };
    let unreleased = mutex.run(work).await;
    let Err(RunError::Body {
        error: "mine",
        released: Err(ReleaseError::Unconfirmed { votes, .. }),
    }) = unreleased
    else {
        panic!("{unreleased:?}")
    };
    assert_eq!(failed(&votes), [0, 1, 2], "{votes}");
}

/// The bug: two workers had booked on one account, and both calls succeeded. Short work is over
/// before the first renewal.
#[tokio::test(flavor = "multi_thread")]
async fn run_reports_a_loss_if_the_key_is_deleted_on_all_nodes_but_not_on_one() {
    let cluster = servers(3);
    let mutex = renewing_client(&cluster).await.mutex(KEY).unwrap();
    for removed in [1, 3] {
        let ended = mutex
            .run(async |_| {
                for node in 0..3 {
                    key_set(&cluster, node, KEY).await;
                }
                (0..removed).for_each(|node| run(&cluster, node, &["DEL", KEY]));
                Ok::<_, ()>(())
            })
            .await;
        let is_lost = matches!(&ended, Err(RunError::Lost(Loss::Denied { .. })));
        assert_eq!(is_lost, removed == 3, "{ended:?}");
    }
}

/// The bug: the error said that the lock was still ours.
#[tokio::test(flavor = "multi_thread")]
async fn leave_fails_for_a_removed_lock() {
    let cluster = servers(3);
    let redlock = renewing_client(&cluster).await;
    for at_least in [Duration::ZERO, LONG] {
        let guard = redlock.lock(KEY).await.unwrap();
        for node in 0..3 {
            key_set(&cluster, node, KEY).await;
        }
        everywhere(&cluster, &["DEL", KEY]);
        let left = guard.leave(at_least).await;
        assert_matches!(left, Err(ExtendError::Lost { .. }));
    }
}

/// The body blocks its thread beyond the deadline, so that no timer of ours can have run. The body gets no
/// further than its next await.
#[tokio::test]
async fn run_cancels_its_body_and_reports_a_loss_if_the_body_blocks_past_the_deadline() {
    let cluster = servers(3);
    // The first step is made before the machine pauses for that long.
    let ttl = TTL / 2;
    let mutex = renewing_client(&cluster).await.mutex(KEY).unwrap().ttl(ttl);
    // Otherwise a thread of the library renews the lease.
    let mutex = mutex.keep_alive(false);
    let mut steps = 0;
    let lost = mutex
        .run(async |lease| {
            steps += 1;
            std::thread::sleep(ttl);
            assert!(!lease.is_valid());
            tokio::task::yield_now().await;
            steps += 1;
            Ok::<_, ()>(())
        })
        .await;
    assert_matches!(lost, Err(RunError::Lost(Loss::Expired { .. })));
    assert_eq!(steps, 1);
    let finished = mutex
        .run(async |_| {
            std::thread::sleep(ttl);
            Ok::<_, ()>(())
        })
        .await;
    assert_matches!(
        finished,
        Err(RunError::Lost(Loss::Expired { .. })),
        "not under the lock: {finished:?}"
    );
}
