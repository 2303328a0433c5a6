//! A runtime that is dead.

use super::*;
use crate::lease::held::tests::{unconnected, won};
use crate::lease::keeper::keep;
use crate::proof::servers::WrongClock;

/// All threads of the runtime wait for each other, for ever.
#[test]
fn others_get_the_locks_of_a_runtime_that_is_dead() {
    let clock = WrongClock::default();
    let (_home, coordinator) = unconnected(clock.clone());
    let lease = won(&coordinator, "job");
    keep(&lease, coordinator.nodes.settings.values.keep).unwrap();
    let client = Client::new(Arc::downgrade(&coordinator));
    let late = || client.late().map(|late| late.len());
    assert_eq!(late(), Some(0));
    clock.jump(lease.ttl.as_duration() * 2 / 3);
    assert_eq!(late(), Some(1));
    clock.jump(DEAD_AFTER / 2);
    assert_eq!(late(), Some(0), "it is lost");
    clock.jump(DEAD_AFTER);
    assert_eq!(late(), None);
}
