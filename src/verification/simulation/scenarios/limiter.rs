//! Scenarios for what the attempt limiter must not do: limit a healthy client, outlast an overload,
//! starve a kind of caller, depend on a future that is not polled, or report a free lock as held.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{join, join_all, join3};
use futures::poll;
use tokio::time::sleep;

use crate::verification::simulation::rig::locks::LockKind;
use crate::verification::simulation::rig::open_load::{Call, CallResult, SECOND, Service};
use crate::{LockError, NodeFailure, Redlock};

const MILLISECOND: Duration = Duration::from_millis(1);
const NODE_TIMEOUT: Duration = Duration::from_millis(250);
/// A round trip that fits into the node timeout only once, so that any limit holds some tries back.
const FAR: Duration = Duration::from_millis(150);

fn redlock(service: &Service) -> &Redlock {
    &service.clients[0].redlock
}

/// Lets one attempt time out, so that the client allows one attempt at a time.
async fn start_limit(service: &Service) {
    let mutex = redlock(service).mutex("timed out").unwrap();
    let pausing = service.pause_nodes(NODE_TIMEOUT + MILLISECOND * 10);
    let ((), tried) = join(pausing, mutex.try_lock()).await;
    assert!(tried.is_err());
}

/// Returns how many of 200 simultaneous tries for free locks are held back, plus how many fail.
async fn hindered_in_burst(service: &Arc<Service>) -> usize {
    let mut call = Call::new(LockKind::Mutex);
    call.options.is_single_attempt = true;
    let before = redlock(service).stats().held_back;
    let results = service.burst(call, 200).await;
    let held_back = redlock(service).stats().held_back - before;
    usize::try_from(held_back).unwrap() + count_failed(&results)
}

fn is_not_sent(error: &LockError) -> bool {
    let mut failures = error.votes().unwrap().failures();
    failures.any(|(_, failure)| *failure == NodeFailure::NotSent)
        && error.is_retryable()
        && !error.is_contended()
}

#[tokio::test(start_paused = true)]
async fn the_limit_lapses_while_the_client_is_idle() {
    let service = Service::start(1).await;
    service.add_distance(FAR);
    start_limit(&service).await;
    assert!(hindered_in_burst(&service).await > 0);
    sleep(SECOND * 2).await;
    assert_eq!(hindered_in_burst(&service).await, 0);
}

#[tokio::test(start_paused = true)]
async fn the_limit_lapses_under_load_although_the_nodes_are_now_further_away() {
    let service = Service::start(1).await;
    start_limit(&service).await;
    Arc::clone(&service).call(Call::new(LockKind::Mutex)).await;
    service.add_distance(MILLISECOND * 200);
    let results = service
        .offer(Call::new(LockKind::Mutex), 50.0, SECOND * 25)
        .await;
    assert!(results.iter().all(|result| result.error.is_none()));
    assert_eq!(hindered_in_burst(&service).await, 0);
}

#[tokio::test(start_paused = true)]
async fn a_hung_minority_a_blocked_runtime_and_a_short_wait_are_not_overload() {
    let service = Service::start(1).await;
    service.add_distance(FAR);
    let env = &service.clients[0].process.env;
    let blocking = async {
        sleep(MILLISECOND * 20).await;
        env.block_runtime();
        sleep(SECOND / 2).await;
        env.unblock_runtime();
    };
    let mutex = redlock(&service).mutex("blocked").unwrap();
    let (tried, ()) = join(env.run_pausable(mutex.try_lock()), blocking).await;
    assert!(tried.is_err());
    assert_eq!(hindered_in_burst(&service).await, 0);

    let hasty = redlock(&service).lock("hasty").max_wait(FAR - MILLISECOND);
    assert!(hasty.await.is_err());
    assert_eq!(hindered_in_burst(&service).await, 0);

    service.fleet.network.servers()[0].set_paused(true);
    for _ in 0..5 {
        assert_eq!(hindered_in_burst(&service).await, 0);
    }
    assert_eq!(redlock(&service).stats().held_back, 0);
}

/// The bugs: the distance counted as time in a queue, and a long round trip raised the limit no
/// further than a short one. So the limit took seconds to grow.
#[tokio::test(start_paused = true)]
async fn a_short_pause_of_far_nodes_fails_no_waiting_call() {
    let service = Service::start(1).await;
    service.add_distance(FAR);
    let call = Call::new(LockKind::Mutex).with_max_wait(SECOND * 2);
    let pausing = async {
        sleep(SECOND).await;
        service.pause_nodes(MILLISECOND * 700).await;
    };
    let (results, ()) = join(service.offer(call, 200.0, SECOND * 4), pausing).await;
    let failed = results.iter().filter(|result| result.error.is_some());
    assert_eq!(failed.count(), 0);
}

/// A round that timed out does not tell how long the next one takes, so nobody makes way for it.
#[tokio::test(start_paused = true)]
async fn the_waiters_of_a_free_lock_get_it_after_a_pause_of_more_than_half_their_wait() {
    let service = Service::start(1).await;
    let call = Call {
        name: Some("free"),
        ..Call::new(LockKind::Mutex).with_max_wait(SECOND)
    };
    let pausing = service.pause_nodes(MILLISECOND * 550);
    let ((), results) = join(pausing, service.burst(call, 20)).await;
    assert_eq!(results.into_iter().find_map(|result| result.error), None);
}

/// The first future has the only permit, and the others are next in line.
#[tokio::test(start_paused = true)]
async fn futures_that_are_not_polled_delay_other_locks_by_at_most_a_second() {
    let service = Service::start(1).await;
    start_limit(&service).await;
    let mut parked: Vec<_> = (0..50)
        .map(|number| redlock(&service).lock(format!("parked:{number}")))
        .collect();
    for lock in &mut parked {
        assert!(poll!(lock).is_pending());
    }
    let result = Arc::clone(&service).call(Call::new(LockKind::Mutex)).await;
    assert_eq!(result.error, None);
    let waited = result.returned - result.began;
    assert!(
        NODE_TIMEOUT < waited && waited < SECOND + NODE_TIMEOUT,
        "{waited:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn no_caller_that_is_held_back_or_behind_one_reports_a_free_lock_as_held() {
    let service = Service::start(1).await;
    let redlock = redlock(&service);
    start_limit(&service).await;
    let mut permit_holder = pin!(redlock.lock("other"));
    assert!(poll!(&mut permit_holder).is_pending());
    let wait = |millis| redlock.lock("free").max_wait(MILLISECOND * millis);
    let mutex = redlock.mutex("free").unwrap();
    let waiters = join_all([200, 100, 300].map(wait));
    let short_try = redlock.try_lock("also free").max_wait(MILLISECOND * 100);
    let (waiters, tried, held_back) = join3(waiters, mutex.try_lock(), short_try).await;
    // Only the try with the default limit outlasts the caller that is not polled.
    drop(tried.unwrap());
    for result in waiters.into_iter().chain([held_back]) {
        let error = result.unwrap_err();
        assert!(is_not_sent(&error), "{error}");
    }
    assert!(redlock.stats().held_back > 0);
}

/// The first calls let the client get used to the round trip, so that no reply is late any more.
#[tokio::test(start_paused = true)]
async fn no_waiter_reports_a_free_lock_as_held_if_no_reply_can_arrive_in_time() {
    for (round_trip, max_wait) in [(FAR, FAR * 2 / 3), (FAR * 2, FAR * 4 / 3)] {
        let service = Service::start(1).await;
        service.add_distance(round_trip);
        let mut call = Call::new(LockKind::Mutex).with_max_wait(max_wait);
        call.name = Some("free");
        for _ in 0..20 {
            service.burst(call, 1).await;
            sleep(round_trip).await;
        }
        for result in service.burst(call, 5).await {
            let error = result.error.unwrap();
            assert!(!error.is_contended(), "{error}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn waiters_keep_their_order_while_the_first_is_held_back() {
    let service = Service::start_on_slow_nodes(1).await;
    start_limit(&service).await;
    let call = Call::new(LockKind::Mutex);
    let waiters = async {
        sleep(MILLISECOND).await;
        let shared = Call {
            name: Some("shared"),
            ..call
        };
        service.offer(shared, 1000.0, MILLISECOND * 5).await
    };
    let (_, results) = join(service.burst(call, 500), waiters).await;
    assert!(results[0].returned - results[0].began > SECOND);
    assert!(
        results.is_sorted_by_key(|result| result.returned),
        "{results:?}"
    );
}

fn count_failed(results: &[CallResult]) -> usize {
    results.iter().filter(|call| call.error.is_some()).count()
}

/// The bug: the oldest caller always went first, so a call that could not outwait the backlog was
/// never sent. The claims of periodic jobs are such calls.
#[tokio::test(start_paused = true)]
async fn a_lasting_backlog_of_patient_calls_does_not_starve_short_calls() {
    let service = Service::start_on_slow_nodes(1).await;
    start_limit(&service).await;
    let patient = Call::new(LockKind::Mutex);
    let lasts = SECOND * 5;
    let end = service.now() + lasts;
    let batch = service.offer_at([Duration::ZERO; 400], |_| {
        let service = Arc::clone(&service);
        async move {
            while service.now() < end {
                assert_eq!(Arc::clone(&service).call(patient).await.error, None);
            }
        }
    });
    let tries = service.offer(patient.with_max_wait(Duration::ZERO), 4.0, lasts);
    let waits = service.offer(patient.with_max_wait(SECOND / 2), 4.0, lasts);
    let (_, tries, waits) = join3(batch, tries, waits).await;
    // The first calls meet a limit of one attempt, and thus few turns.
    assert!(count_failed(&waits) <= 2, "{waits:?}");
    assert!(count_failed(&tries) * 2 < tries.len(), "{tries:?}");
}

#[tokio::test(start_paused = true)]
async fn a_lasting_flood_of_tries_does_not_starve_patient_calls() {
    let service = Service::start_on_slow_nodes(1).await;
    start_limit(&service).await;
    let patient = Call::new(LockKind::Mutex);
    let flood = service.offer(patient.with_max_wait(Duration::ZERO), 1000.0, SECOND * 5);
    let (tries, waits) = join(flood, service.offer(patient, 150.0, SECOND * 3)).await;
    assert!(count_failed(&tries) * 2 > tries.len());
    assert_eq!(count_failed(&waits), 0);
    let waited = waits.iter().map(|call| call.returned - call.began);
    let longest = waited.max().unwrap();
    // A patient call is behind the older tries, which stay for four node timeouts.
    assert!(longest < NODE_TIMEOUT * 7, "{longest:?}");
}

/// The client's last round was slow, so it expects that an attempt takes longer than this wait.
#[tokio::test(start_paused = true)]
async fn a_lone_waiter_gets_a_lock_that_is_released_just_before_its_deadline() {
    let service = Service::start(1).await;
    let redlock = redlock(&service);
    let guard = redlock.lock("job").await.unwrap();
    let (slow, ()) = join(redlock.lock("slow"), service.pause_nodes(MILLISECOND * 200)).await;
    drop(slow.unwrap());
    redlock.coordinator.queues.update(|queues| {
        queues.mark_wanted_by_others(guard.shared_lease().claim().first_resource());
    });
    let releasing = async {
        sleep(MILLISECOND * 80).await;
        drop(guard);
    };
    let (acquired, ()) = join(redlock.lock("job").max_wait(MILLISECOND * 100), releasing).await;
    assert!(acquired.is_ok(), "{acquired:?}");
}

#[tokio::test(start_paused = true)]
async fn a_drain_ends_the_calls_that_are_held_back() {
    let service = Service::start(1).await;
    let redlock = redlock(&service);
    start_limit(&service).await;
    let mut permit_holder = pin!(redlock.lock("other"));
    assert!(poll!(&mut permit_holder).is_pending());
    let began = service.now();
    let calls = async {
        let reader = redlock.lock_shared("read");
        let (waited, tried) = join(reader, redlock.try_lock("tried")).await;
        assert_eq!(waited.unwrap_err(), LockError::ShutDown);
        assert_eq!(tried.unwrap_err(), LockError::ShutDown);
        assert_eq!(service.now(), began);
    };
    join(calls, redlock.drain(SECOND)).await;
}
