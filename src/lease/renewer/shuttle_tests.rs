//! Interleavings of the renewer, threads that acquire and drop leases, and a shutdown.

use shuttle::{future, thread};

use super::*;
use crate::lease::Coordinator;
use crate::lease::schedule::EXIT_DELAY;
use crate::lease::shared_lease::shuttle_tests::{NODE, hold};
use crate::verification::shuttle_harness::{explore, finds, with_client};

/// A lease is taken while the task of an earlier one ends.
#[test]
fn the_expiry_of_a_lease_acquired_while_the_renewer_exits_is_still_detected() {
    explore(|| {
        with_client(|coordinator, clock| {
            hold(&coordinator).unwrap().end(EndReason::Released);
            let time = Arc::clone(&clock);
            let idle = thread::spawn(move || (0..3).for_each(|_| time.advance(EXIT_DELAY)));
            let lease = hold(&coordinator).unwrap();
            idle.join().unwrap();
            let token = lease.cancellation_token();
            clock.advance(coordinator.nodes.settings.ttl.as_duration());
            future::block_on(token.cancelled());
            assert_eq!(
                coordinator
                    .nodes
                    .counters
                    .stats(std::iter::empty())
                    .lost
                    .expired,
                1
            );
        });
    });
}

/// Ends the client with `close` while its leases are checked, and checks whether a lease remains.
fn shut_down_beside_a_check(close: fn(&Coordinator)) {
    with_client(|coordinator, clock| {
        let lease = hold(&coordinator).unwrap();
        // The first check of the lease is due.
        let time = thread::spawn(move || clock.advance(EXIT_DELAY));
        let late = Arc::clone(&coordinator);
        let late = thread::spawn(move || hold(&late));
        close(&coordinator);
        assert_eq!(
            lease.now_and_deadline(),
            None,
            "a lease outlives the shutdown"
        );
        time.join().unwrap();
        match late.join().unwrap() {
            Ok(lease) => assert_eq!(
                lease.now_and_deadline(),
                None,
                "a lease outlives the shutdown"
            ),
            Err(error) => assert_eq!(error, LockError::ShutDown),
        }
    });
}

#[test]
fn no_lease_outlives_the_shutdown() {
    explore(|| {
        shut_down_beside_a_check(|coordinator| {
            coordinator.end_all_leases(EndReason::ShutDown);
        });
    });
}

/// The search can fail: it finds a shutdown that does not wait for leases under check.
#[test]
fn planted_shutdown_that_skips_leases_under_check_is_detected() {
    finds("a lease outlives the shutdown", || {
        shut_down_beside_a_check(|coordinator| {
            let leases = coordinator.schedule.close(EndReason::ShutDown);
            leases
                .iter()
                .for_each(|lease| lease.end(EndReason::ShutDown));
        });
    });
}

/// Whichever comes last, the shutdown or the guard's drop, the keys are released, and not before
/// that drop.
#[test]
fn the_drop_of_a_guard_releases_its_keys_beside_a_shutdown() {
    explore(|| {
        with_client(|coordinator, _| {
            let lease = hold(&coordinator).unwrap();
            let held = Arc::clone(&lease);
            let holder = thread::spawn(move || {
                assert!(!held.lock_inner().state.is_released(NODE));
                held.handle_guard_dropped();
            });
            coordinator.end_all_leases(EndReason::ShutDown);
            holder.join().unwrap();
            assert!(lease.lock_inner().state.is_released(NODE));
        });
    });
}
