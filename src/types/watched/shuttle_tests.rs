//! Interleavings of threads that change a value and threads that wait for it.

use std::sync::Arc;

use shuttle::{future, thread};

use super::*;
use crate::verification::shuttle_harness::{ALL_WAIT, explore, explore_all, finds};

/// Sets 1 and 2 while other threads wait for these values.
fn changes_beside(numbers: &[u8], waiter: fn(&Watched<u8>, u8)) {
    let value = Arc::new(Watched::new(0));
    let waiting = |least: &u8| {
        let (value, least) = (Arc::clone(&value), *least);
        thread::spawn(move || waiter(&value, least))
    };
    let waiting: Vec<_> = numbers.iter().map(waiting).collect();
    value.set(1);
    value.modify(|value| *value = 2);
    waiting
        .into_iter()
        .for_each(|waiter| waiter.join().unwrap());
}

fn wait(value: &Watched<u8>, least: u8) {
    future::block_on(value.wait_for(|value| *value >= least));
}

#[test]
fn a_waiter_sees_a_concurrent_change_of_the_value() {
    explore_all(|| changes_beside(&[2], wait));
    explore(|| changes_beside(&[1, 2, 2], wait));
}

#[test]
fn waiting_for_a_newer_version_wakes_on_a_concurrent_set() {
    explore_all(|| {
        let value = Arc::new(Watched::new(()));
        let version = value.version();
        let waiting = Arc::clone(&value);
        let waiter =
            thread::spawn(move || future::block_on(waiting.wait_for_change_since(version)));
        value.set(());
        waiter.join().unwrap();
        assert_eq!(value.version(), version + 1);
    });
}

/// The search can fail: it finds a waiter that reads the value before it subscribes.
#[test]
fn planted_late_subscription_is_detected() {
    finds(ALL_WAIT, || {
        changes_beside(&[2], |value, least| {
            future::block_on(async {
                while value.read_with(|value| *value < least) {
                    value.changed.notified().await;
                }
            });
        });
    });
}
