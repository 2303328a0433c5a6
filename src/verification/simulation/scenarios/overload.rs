//! The oracles for overload: locking slows down, but does not collapse. Each test prints its
//! figures.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join;
use tokio::time::sleep;

use crate::LockError;
use crate::verification::search_size;
use crate::verification::simulation::rig::fleet::Fleet;
use crate::verification::simulation::rig::locks::LockKind;
use crate::verification::simulation::rig::open_load::{
    Call, CallResult, SECOND, Service, count_lost, grants_per_second,
};

/// The share of the best rate that must still be granted under overload.
const GOODPUT_MIN: f64 = 0.7;
/// The same for read locks. With 20 clients, their share varies from 0.68 to 0.76 with the locks'
/// names alone.
const READER_GOODPUT_MIN: f64 = 0.65;
/// The numbers of clients, and the load as a multiple of the best rate.
const OVERLOADS: [(usize, f64); 4] = [(1, 2.0), (1, 10.0), (20, 2.0), (20, 10.0)];
const NODE_TIMEOUT: Duration = Duration::from_millis(250);
/// For how long the goodput is measured.
const MEASURED: Duration = Duration::from_secs(5);
/// How late a call may return, because timers have a resolution of a millisecond.
const TIMER_SLACK: Duration = Duration::from_millis(3);
/// How many releases a client may owe a node under overload. It is less than a second's work for
/// the node, and so does not depend on the duration of the overload.
const PENDING_RELEASES_MAX: u64 = 200;

/// Returns the cases of a full search, or else only the first.
fn searched<T>(cases: &[T]) -> &[T] {
    search_size(&cases[..1], cases)
}

/// Offers `load` times the best rate, and measures the goodput once `settling` has passed. Returns
/// the errors, and what went wrong.
async fn overload(
    service: &Arc<Service>,
    call: Call,
    load: f64,
    settling: Duration,
) -> (Vec<LockError>, Vec<String>) {
    let holders = service.start_holders(Call::new(LockKind::Mutex)).await;
    let best = service.best_rate(call).await;
    let lasts = settling + MEASURED;
    let period = service.now() + settling..service.now() + lasts;
    let count_pending_releases = async {
        sleep(lasts).await;
        let clients = service.clients.iter();
        let nodes = clients.flat_map(|client| client.redlock.stats().nodes);
        nodes.map(|node| node.releases_pending).max().unwrap()
    };
    let offering = service.offer(call, best * load, lasts);
    let (results, pending) = join(offering, count_pending_releases).await;
    service.assert_safe();

    let goodput = grants_per_second(&results, &period) / best;
    let waits = results.iter().map(|result| counted_wait(result, call));
    let longest = waits.max().unwrap();
    let lost = count_lost(&holders);
    let case = format!(
        "{:?}, {} clients, {load} times {best:.0}/s: goodput {goodput:.2}, longest call \
         {longest:.2?}, {pending} pending releases, {lost} holders lost",
        call.kind,
        service.clients.len(),
    );
    println!("{case}");
    let goodput_min = if call.kind == LockKind::Reader {
        READER_GOODPUT_MIN
    } else {
        GOODPUT_MIN
    };
    let is_right = goodput >= goodput_min
        && longest <= call.options.max_wait + TIMER_SLACK
        && pending <= PENDING_RELEASES_MAX
        && lost == 0;
    let errors = results.into_iter().filter_map(|result| result.error);
    (
        errors.collect(),
        Vec::from_iter((!is_right).then_some(case)),
    )
}

/// Returns how long a call took. The time limit of a try begins only after the client has renewed
/// stale observations, which takes up to a node timeout.
fn counted_wait(result: &CallResult, call: Call) -> Duration {
    let is_excused = call.options.is_single_attempt && result.had_stale_observations;
    let took = result.returned - result.began;
    took.saturating_sub(NODE_TIMEOUT * u32::from(is_excused))
}

/// Overloads the nodes with calls for different locks. No lock is held, so no error may say so.
async fn overload_nodes(call: Call, overloads: &[(usize, f64)]) {
    let mut wrong = Vec::new();
    for (clients, load) in searched(overloads) {
        let service = Service::start_on_slow_nodes(*clients).await;
        // No attempt is limited until the first has timed out. The nodes must first work off these
        // attempts and their rollbacks, which takes longer the higher the load is.
        let settling = SECOND * 2 + SECOND.mul_f64(0.6 * load);
        let (errors, failed) = overload(&service, call, *load, settling).await;
        wrong.extend(failed);
        let is_outage = |error: &&LockError| matches!(error.reason(), LockError::NoQuorum { .. });
        let other = errors.iter().find(|error| !is_outage(error));
        wrong.extend(other.map(ToString::to_string));
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[tokio::test(start_paused = true)]
async fn overloaded_nodes_keep_granting_locks() {
    overload_nodes(Call::new(LockKind::Mutex).with_max_wait(SECOND), &OVERLOADS).await;
}

#[tokio::test(start_paused = true)]
async fn overloaded_nodes_keep_granting_read_locks_permits_and_leaderships() {
    for kind in [LockKind::Reader, LockKind::Permit, LockKind::Leader] {
        let call = Call::new(kind).with_max_wait(SECOND);
        overload_nodes(call, &[(1, 2.0), (20, 2.0)]).await;
    }
}

#[tokio::test(start_paused = true)]
async fn overloaded_nodes_keep_granting_locks_to_calls_that_do_not_wait() {
    // A try may be held back for four node timeouts, and its attempt then has another.
    let mut call = Call::new(LockKind::Mutex).with_max_wait(NODE_TIMEOUT * 5);
    call.options.is_single_attempt = true;
    overload_nodes(call, &[(1, 2.0), (20, 10.0)]).await;
}

/// The far node overtakes the near ones, and completes the quorum. The limiter must still count the
/// time of such a round as time in queues.
#[tokio::test(start_paused = true)]
async fn overloaded_near_nodes_keep_granting_locks_beside_an_idle_far_node() {
    let fleet = Fleet::with_nodes(3, 0);
    let far = fleet.network.route((0, 2));
    far.modify(|route| route.extra_reply_delay = Duration::from_millis(110));
    let service = Service::start_on(fleet, 1, Fleet::builder_for(3)).await;
    for server in &service.fleet.network.servers()[..2] {
        server.set_command_cost(Duration::from_millis(2));
    }
    let call = Call::new(LockKind::Mutex).with_max_wait(SECOND);
    let (_, wrong) = overload(&service, call, 2.0, SECOND * 4).await;
    assert!(wrong.is_empty(), "{wrong:#?}");
}

/// The first waiter of an overloaded lock has always waited for almost its `max_wait`. The bug: it
/// began an attempt that it had no time to finish, as did the next one, and both blamed the nodes.
#[tokio::test(start_paused = true)]
async fn an_overloaded_lock_stays_in_use_and_the_surplus_reports_contention() {
    let mut wrong = Vec::new();
    for (kind, hold_ms) in [
        (LockKind::Mutex, 20),
        (LockKind::Multi, 20),
        (LockKind::Permit, 100),
        (LockKind::Leader, 20),
    ] {
        let call = Call {
            name: Some("busy"),
            hold: Duration::from_millis(hold_ms),
            ..Call::new(kind).with_max_wait(SECOND)
        };
        let overloads = if kind == LockKind::Mutex {
            &OVERLOADS[..]
        } else {
            &[(1, 10.0), (5, 2.0)]
        };
        for &(clients, load) in searched(overloads) {
            let service = Service::start(clients).await;
            service.add_distance(Duration::from_millis(40));
            let (errors, failed) = overload(&service, call, load, SECOND * 2).await;
            wrong.extend(failed);
            let other = errors.iter().find(|error| !error.is_contended());
            wrong.extend(other.map(ToString::to_string));
        }
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

/// Returns when the last call that had to wait for longer than a second got its lock.
fn end_of_backlog(results: &[CallResult]) -> Duration {
    let delayed = results
        .iter()
        .filter(|result| result.returned - result.began > SECOND);
    delayed.map(|result| result.returned).max().unwrap()
}

/// The bug: the calls that had piled up retried faster than the nodes could reply. Every reply was
/// late, so every attempt was rolled back and repeated, for as long as the load lasted.
#[tokio::test(start_paused = true)]
async fn the_backlog_of_a_pause_is_gone_within_ten_seconds() {
    let call = Call::new(LockKind::Mutex);
    let mut wrong = Vec::new();
    for &clients in searched(&[1, 20]) {
        let service = Service::start_on_slow_nodes(clients).await;
        let holders = service.start_holders(call).await;
        let rate = service.best_rate(call).await / 3.0;
        let pausing = async {
            sleep(SECOND * 2).await;
            service.pause_nodes(SECOND * 3).await;
            service.now()
        };
        let (results, resumed) = join(service.offer(call, rate, SECOND * 20), pausing).await;
        service.assert_safe();
        let took = end_of_backlog(&results) - resumed;
        let failed = results.iter().filter(|result| result.error.is_some());
        let failed = failed.count();
        let lost = count_lost(&holders);
        let case = format!(
            "{clients} clients, {rate:.0}/s: backlog gone after {took:.1?}, {failed} calls failed, \
             {lost} holders lost"
        );
        println!("{case}");
        wrong.extend((took > SECOND * 10 || failed + lost > 0).then_some(case));
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[tokio::test(start_paused = true)]
async fn a_burst_of_several_seconds_of_work_is_served_completely() {
    let call = Call::new(LockKind::Mutex);
    for &clients in searched(&[1, 20]) {
        let service = Service::start_on_slow_nodes(clients).await;
        let holders = service.start_holders(call).await;
        let began = service.now();
        let results = service.burst(call, 1000).await;
        println!("{clients} clients: {:.1?}", service.now() - began);
        service.assert_safe();
        let error = results.into_iter().find_map(|result| result.error);
        assert_eq!(error, None, "{clients} clients");
        assert_eq!(count_lost(&holders), 0, "{clients} clients");
    }
}

/// Callers that cannot all get a permit must not all ask the nodes for one.
#[tokio::test(start_paused = true)]
async fn a_burst_for_a_small_semaphore_makes_about_one_attempt_per_caller() {
    let service = Service::start(1).await;
    let call = Call {
        name: Some("pool"),
        hold: Duration::from_millis(20),
        ..Call::new(LockKind::Permit)
    };
    let results = service.burst(call, 100).await;
    assert_eq!(results.into_iter().find_map(|result| result.error), None);
    let attempts = service.clients[0].redlock.stats().attempts;
    assert!(attempts.contended < 10, "{attempts:?}");
}
