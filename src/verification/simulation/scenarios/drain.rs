//! Scenarios in which a client drains while it holds locks and waits for others.

use std::assert_matches;
use std::time::Duration;

use futures::future::{join, join_all};
use tokio::time::sleep;

use crate::verification::simulation::rig::fleet::{Fleet, NODES};
use crate::{Drained, LockError, Loss, Redlock, Retry, Role};

const SECOND: Duration = Duration::from_secs(1);
/// The default TTL.
const TTL: Duration = Duration::from_secs(10);
/// The default `node_timeout`.
const NODE_TIMEOUT: Duration = Duration::from_millis(250);
/// Longer than the quarantine of new nodes, and than any wait in these scenarios.
const LONG: Duration = Duration::from_mins(2);
/// Long enough for the few round trips of a hand-over, and shorter than any poll interval.
const ROUND_TRIPS: Duration = Duration::from_millis(100);
const KEY: &str = "job";

/// Returns a fleet and two of its clients.
async fn two_clients() -> (Fleet, Redlock, Redlock) {
    let fleet = Fleet::new();
    let (first, second) = join(fleet.connect(0), fleet.connect(1)).await;
    for client in [&first, &second] {
        client.ready(LONG).await.unwrap();
    }
    sleep(SECOND * 5).await;
    (fleet, first, second)
}

fn nodes_with_key(fleet: &Fleet) -> usize {
    let servers = fleet.network.servers().iter();
    servers
        .filter(|server| !server.holder_tokens(KEY).is_empty())
        .count()
}

#[tokio::test(start_paused = true)]
async fn at_the_timeout_a_lock_is_lost_and_its_keys_stay_until_they_expire() {
    let (fleet, stopping, other) = two_clients().await;
    let guard = stopping.lock(KEY).await.unwrap();
    let next = tokio::spawn(other.lock(KEY).max_wait(LONG));
    let timeout = TTL * 2;
    let last_deadline = async {
        sleep(timeout - ROUND_TRIPS).await;
        fleet.time.now() + guard.remaining()
    };
    let (drained, last_deadline) = join(stopping.drain(timeout), last_deadline).await;
    let abandoned = vec![KEY.to_owned()];
    assert_eq!(drained, Drained::TimedOut { abandoned });
    assert_matches!(guard.check(), Err(Loss::ShutDown { .. }));
    // Neither of these releases the keys.
    assert_matches!(guard.finish().await, Err(LockError::Lost(_)));
    stopping.shutdown().await;
    assert_eq!(nodes_with_key(&fleet), NODES);
    drop(next.await.unwrap().unwrap());
    let acquired_at = fleet.time.now();
    assert!((last_deadline..last_deadline + TTL).contains(&acquired_at));
}

/// The waits are in a queue, in a backoff pause, and between two tries of a campaign.
#[tokio::test(start_paused = true)]
async fn a_drain_immediately_fails_every_kind_of_wait_with_a_shutdown_error() {
    let (fleet, stopping, other) = two_clients().await;
    let _held = other.lock(KEY).await.unwrap();
    let _permit = other.permit(KEY, 1).await.unwrap();
    let locks = [
        stopping.lock(KEY),
        stopping.lock(KEY).retry(Retry::fixed(5, TTL)),
        stopping.lock_shared(KEY),
        stopping.lock_all([KEY, "free"]),
        stopping.permit(KEY, 1),
    ];
    let election = stopping.election(KEY).unwrap();
    let candidates = [election.clone(), election.retry(Retry::fixed(1, TTL))];
    let leads = candidates.iter().map(|it| it.lead(async |_| ()));
    let waits = join(join_all(locks), join_all(leads));
    let drain = async {
        sleep(SECOND * 5 / 2).await;
        let began = fleet.time.now();
        assert_eq!(stopping.drain(LONG).await, Drained::InTime);
        began
    };
    let ((locks, leads), began) = join(waits, drain).await;
    assert!(fleet.time.now() - began < ROUND_TRIPS);
    let locks = locks.into_iter().map(|lock| lock.map(drop));
    for result in locks.chain(leads) {
        assert_eq!(result, Err(LockError::ShutDown));
    }
    let refused = Some(LockError::ShutDown);
    assert_eq!(stopping.try_lock("free").await.err(), refused);
    let token_lock = stopping.token_lock("free").unwrap();
    assert_eq!(token_lock.take("", SECOND).await.err(), refused);
}

/// The process may exit as soon as `drain` returns. Keys of an attempt that was in flight would
/// then block the lock for their TTL.
#[tokio::test(start_paused = true)]
async fn an_attempt_in_flight_is_released_before_the_drain_returns() {
    let (fleet, stopping, _) = two_clients().await;
    let mut attempt = stopping.lock(KEY);
    assert!(futures::poll!(&mut attempt).is_pending());
    let attempt = tokio::spawn(attempt);
    assert_eq!(stopping.drain(LONG).await, Drained::InTime);
    assert_eq!(stopping.stats().attempts.won, 1);
    assert_eq!(nodes_with_key(&fleet), 0);
    assert_eq!(attempt.await.unwrap().unwrap_err(), LockError::ShutDown);
}

#[tokio::test(start_paused = true)]
async fn a_drain_does_not_wait_for_the_guard_of_a_lost_lock() {
    let (fleet, stopping, _) = two_clients().await;
    let _guard = stopping.lock(KEY).keep_alive(false).await.unwrap();
    let began = fleet.time.now();
    assert_eq!(stopping.drain(Duration::MAX).await, Drained::InTime);
    assert!(fleet.time.now() - began < TTL + ROUND_TRIPS);
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_ends_a_drain_and_the_leases() {
    let (fleet, stopping, _) = two_clients().await;
    let guard = stopping.lock(KEY).await.unwrap();
    let cancelled = tokio::time::timeout(TTL * 2, stopping.drain(LONG)).await;
    assert!(cancelled.is_err() && guard.is_valid() && guard.is_draining());
    let began = fleet.time.now();
    join(stopping.drain(LONG), stopping.shutdown()).await;
    assert!(fleet.time.now() - began < NODE_TIMEOUT + ROUND_TRIPS);
    assert_matches!(guard.check(), Err(Loss::ShutDown { .. }));
}

/// The process may exit as soon as `shutdown` returns.
#[tokio::test(start_paused = true)]
async fn a_shutdown_awaits_the_release_of_a_holder_that_stops_at_the_loss() {
    let (fleet, stopping, _) = two_clients().await;
    let guard = stopping.lock(KEY).await.unwrap();
    tokio::spawn(async move {
        guard.lost().await;
        sleep(NODE_TIMEOUT / 5).await;
    });
    let began = fleet.time.now();
    stopping.shutdown().await;
    assert!(fleet.time.now() - began < NODE_TIMEOUT);
    assert_eq!(nodes_with_key(&fleet), 0);
}

/// The process may exit as soon as `finish` returns.
#[tokio::test(start_paused = true)]
async fn finish_after_a_shutdown_awaits_its_release() {
    let (fleet, stopping, _) = two_clients().await;
    let guard = stopping.lock(KEY).await.unwrap();
    stopping.shutdown().await;
    let finished = guard.finish().await;
    assert_matches!(finished, Err(LockError::Lost(Loss::ShutDown { .. })));
    assert!(nodes_with_key(&fleet) <= NODES / 2);
}

/// The request works until its guard asks it to finish, and then takes one more lock. If that guard
/// asked too, a loop around the lock would spin.
#[tokio::test(start_paused = true)]
async fn at_half_of_its_timeout_drain_after_asks_the_holders_of_that_moment_to_finish() {
    let (fleet, stopping, _) = two_clients().await;
    let early = stopping.lock("early").await.unwrap();
    let began = fleet.time.now();
    let request = async {
        let early = early;
        sleep(SECOND).await;
        let late = stopping.lock(KEY).await.unwrap();
        assert!(!early.is_draining() && !late.is_draining());
        late.draining().await;
        assert!((LONG / 2..LONG / 2 + ROUND_TRIPS).contains(&(fleet.time.now() - began)));
        assert!(early.is_draining() && late.is_draining());
        assert!(!stopping.lock("last").await.unwrap().is_draining());
    };
    assert_eq!(stopping.drain_after(LONG, request).await, Drained::InTime);
}

/// The leader needs a further lock long after the request has ended.
#[tokio::test(start_paused = true)]
async fn drain_after_refuses_terms_at_once_and_other_locks_when_requests_and_terms_have_ended() {
    let (_fleet, stopping, other) = two_clients().await;
    let election = stopping.election("leader").unwrap();
    let leadership = election.campaign().await.unwrap();
    let follower = election.spawn().unwrap();
    let worker = stopping.lock("worker").await.unwrap();
    let _held = other.lock(KEY).await.unwrap();
    let waiter = tokio::spawn(stopping.lock(KEY).max_wait(LONG));
    let request = async {
        assert!(stopping.is_draining());
        assert!(!stopping.lock("request").await.unwrap().is_draining());
        let refused = stopping.election("free").unwrap().try_campaign().await;
        assert_eq!(refused.err(), Some(LockError::ShutDown));
        let mut terms = follower.subscribe();
        assert_matches!(terms.changed().await, Ok(Role::Follower));
        assert_matches!(terms.changed().await, Err(LockError::ShutDown));
    };
    let work = async {
        leadership.draining().await;
        sleep(TTL * 2).await;
        assert!(leadership.is_draining() && !worker.is_draining());
        drop(stopping.lock("step").await.unwrap());
        leadership.finish().await.unwrap();
        worker.draining().await;
        worker.finish().await.unwrap();
    };
    let (drained, ()) = join(stopping.drain_after(LONG, request), work).await;
    assert_eq!(drained, Drained::InTime);
    assert_eq!(waiter.await.unwrap().unwrap_err(), LockError::ShutDown);
}

#[tokio::test(start_paused = true)]
async fn a_request_that_hangs_times_drain_after_out_and_its_lock_is_not_released() {
    for names in [vec![], vec![KEY]] {
        let (fleet, stopping, _) = two_clients().await;
        let request = async {
            let _guards = join_all(names.iter().map(|name| stopping.lock(name))).await;
            std::future::pending::<()>().await;
        };
        let began = fleet.time.now();
        let drained = stopping.drain_after(TTL * 2, request).await;
        assert!(fleet.time.now() - began < TTL * 2 + ROUND_TRIPS);
        let abandoned = names.iter().map(ToString::to_string).collect();
        assert_eq!(drained, Drained::TimedOut { abandoned });
        sleep(ROUND_TRIPS).await;
        assert_eq!(nodes_with_key(&fleet), NODES * names.len());
    }
}
