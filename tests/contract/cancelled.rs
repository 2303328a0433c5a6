//! Waiters that are cancelled at any point, or whose settings cannot be met. The next waiter gets
//! the lock immediately.

use std::assert_matches;
use std::time::Duration;

use redlock_quorum::testing::{Clients, Link, Linked, LocalCluster};
use redlock_quorum::{Guard, LockError, Redlock};

use crate::support::{
    LONG, SLACK, all_replied, all_up, builder, client, client_of, eventually, give_back, now,
    random_from_environment, servers,
};
use crate::waiting::{
    KEY, by_notification, ends_empty, is_called, queue_nodes, queued, waits_for_call,
};

/// How long a waiter whose demands cannot be met keeps trying. A node timeout before the end of its
/// wait is long enough for the others, even if the machine pauses for a while.
const DEMANDED_FOR: Duration = Duration::from_secs(6);

/// How often each scenario runs. The acceptance test of the lock is `REDLOCK_TEST_ROUNDS=400`,
/// which takes 15 s.
fn rounds() -> u32 {
    std::env::var("REDLOCK_TEST_ROUNDS").map_or(15, |text| text.parse().unwrap())
}

/// Acquires the lock before anybody waits. A client that knows that a lock is contended first joins the
/// queue, and leaves it after a delay of its own.
async fn hold(cluster: &LocalCluster, redlock: &Redlock) -> Guard {
    let guard = redlock.lock(KEY).max_wait(LONG).await.unwrap();
    all_replied(redlock).await;
    eventually(SLACK, "the holder has left the queue", || {
        queue_nodes(cluster).is_empty()
    })
    .await;
    guard
}

/// The head is dropped around the release: before its notification, between notification and
/// attempt, or during the attempt; in half of the rounds while it is still joining the queue. The
/// bug: the notification was lost with the attempt, and the next waiter slept on although the lock
/// was free. `src/wait/shuttle_tests.rs` tests the same within one process.
#[tokio::test(flavor = "multi_thread")]
async fn a_cancelled_first_waiter_passes_its_notification_to_another_client() {
    let cluster = servers(3);
    let holder = client(&cluster).await;
    let redlock = client(&cluster).await;
    let next = client(&cluster).await;
    let mut random = random_from_environment();
    for _ in 0..rounds() {
        let guard = hold(&cluster, &holder).await;
        let settled = random.one_in(2);
        let leaves = waits_for_call(&redlock, KEY);
        if settled {
            queued(&cluster, KEY, 1).await;
        }
        let stays = waits_for_call(&next, KEY);
        if settled {
            queued(&cluster, KEY, 2).await;
        }
        let after = random.duration_up_to(Duration::from_micros(1500));
        let cancel = async {
            // Sleeping would be too coarse.
            let started = now();
            while started.elapsed() < after {
                tokio::task::yield_now().await;
            }
            leaves.abort();
        };
        tokio::join!(give_back(guard), cancel);
        is_called(stays).await;
    }
    ends_empty(&cluster).await;
}

/// The only waiter of a process leaves as the next one comes. The bug: the command that takes the
/// client out of the queue could be sent after the registration of the next waiter, which then
/// slept although the lock was free.
#[tokio::test(flavor = "multi_thread")]
async fn a_waiter_arriving_as_the_last_one_cancels_is_notified_of_the_release() {
    let cluster = servers(3);
    let holder = client(&cluster).await;
    let redlock = client(&cluster).await;
    let mut random = random_from_environment();
    for _ in 0..rounds() * 5 {
        let guard = hold(&cluster, &holder).await;
        let leaves = waits_for_call(&redlock, KEY);
        queued(&cluster, KEY, 1).await;
        leaves.abort();
        // Sleeping would be too coarse.
        let pause = random.duration_up_to(Duration::from_micros(60));
        let started = now();
        while started.elapsed() < pause {
            std::hint::spin_loop();
        }
        let comes = waits_for_call(&redlock, KEY);
        eventually(SLACK, "it has left", || leaves.is_finished()).await;
        give_back(guard).await;
        is_called(comes).await;
    }
    ends_empty(&cluster).await;
}

/// A waiter whose demands cannot be met delays no other waiter, neither in its process nor in another one.
/// The bug: a head whose own settings could not be met (a TTL shorter than a round trip, or `TooLate`) kept
/// trying until its `max_wait`, and all other waiters of the lock in the process waited for it.
#[tokio::test(flavor = "multi_thread")]
async fn a_first_waiter_with_unsatisfiable_options_does_not_block_others() {
    let cluster = servers(3);
    let patient = builder(&cluster).node_timeout(DEMANDED_FOR / 2);
    let holder = patient.clone().connect().await.unwrap();
    let redlock = patient.clone().connect().await.unwrap();
    let other = patient.connect().await.unwrap();
    // The settings leave the attempt less than a round trip, or no time at all.
    for (ttl, min_validity) in [(10, 7_899), (1_000, 987_999)] {
        let demanding = || {
            let lock = redlock.lock(KEY).retry(by_notification());
            lock.max_wait(DEMANDED_FOR)
                .ttl(Duration::from_millis(ttl))
                .min_validity(Duration::from_micros(min_validity))
        };
        let guard = hold(&cluster, &holder).await;
        let first = tokio::spawn(demanding());
        queued(&cluster, KEY, 1).await;
        let second = tokio::spawn(demanding());
        let others = [&redlock, &other].map(|redlock| waits_for_call(redlock, KEY));
        give_back(guard).await;
        for waiter in others {
            is_called(waiter).await;
        }
        assert!(
            !first.is_finished() || !second.is_finished(),
            "{ttl} ms: the others waited for as long as the two that could not be satisfied"
        );
        for demanding in [first, second] {
            // The reason is that of its last attempt, which may have found the other waiter's key.
            let error = demanding.await.unwrap().unwrap_err();
            assert_matches!(error, LockError::Timeout { .. });
        }
    }
    ends_empty(&cluster).await;
}

/// The bug: the notified client kept trying, and the others slept until their next check.
#[tokio::test(flavor = "multi_thread")]
async fn a_notified_client_without_a_quorum_passes_its_notification_on() {
    let linked = Linked::new(servers(3), 1).unwrap();
    let cluster = linked.nodes();
    let cut_off = client_of(linked.urls(0)).await;
    let holder = client(cluster).await;
    let other = client(cluster).await;
    let guard = hold(cluster, &holder).await;
    let first = waits_for_call(&cut_off, KEY);
    queued(cluster, KEY, 1).await;
    let second = waits_for_call(&other, KEY);
    let queue_node = queued(cluster, KEY, 2).await;
    let others = || (0..3).filter(|node| *node != queue_node);
    others().for_each(|node| linked.set_link(Clients::One(0), node, Link::Reset));
    let cut = || others().all(|node| cut_off.nodes()[node].failure().is_some());
    eventually(SLACK, "it is cut off", cut).await;
    give_back(guard).await;
    is_called(second).await;
    others().for_each(|node| linked.set_link(Clients::One(0), node, Link::Open));
    first.await.unwrap();
    all_up(&cut_off).await;
    ends_empty(cluster).await;
}
