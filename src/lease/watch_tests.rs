//! A runtime that is dead, and one that is late for many clients.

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

/// The bug: 3,000 clients of one process were late while a node came back. The thread connected for each of them, which kept
/// them late until hundreds of locks were lost.
#[test]
fn many_clients_that_are_late_are_served_by_and_by() {
    let clock = WrongClock::default();
    let all = [(); CLIENTS_MAX + 1].map(|()| unconnected(clock.clone()));
    let mut clients = Vec::new();
    for (_, coordinator) in &all {
        let lease = won(coordinator, "job");
        keep(&lease, coordinator.nodes.settings.values.keep).unwrap();
        clients.push(Client::new(Arc::downgrade(coordinator)));
    }
    clock.jump(all[0].1.settings().ttl() * 2 / 3);
    let thread = Builder::new_current_thread().build().unwrap();
    let _entered = thread.enter();
    for served in [CLIENTS_MAX, CLIENTS_MAX + 1] {
        look(&mut clients);
        let renewing = clients.iter().filter(|client| client.is_renewing());
        assert_eq!(renewing.count(), served);
    }
}
