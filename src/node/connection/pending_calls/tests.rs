use super::*;

/// Returns the capacity that remains after `count` simultaneous calls, which their callers drop.
fn capacity_after_burst(count: usize) -> usize {
    let mut calls = PendingCalls::new();
    for _ in 0..count {
        let slot = calls.insert(());
        calls.enqueue(slot);
        calls.cancel(slot);
    }
    while let Some((slot, ())) = calls.dequeue_next(|()| true) {
        calls.finish(slot);
    }
    calls.slots.capacity().max(calls.queue.capacity())
}

#[test]
fn an_idle_connection_frees_the_memory_of_a_large_burst() {
    assert!(capacity_after_burst(20 * IDLE_CAPACITY) <= IDLE_CAPACITY);
}
