//! The table of a connection's pending calls, and of the callers that wait for them.

use std::collections::VecDeque;
use std::task::{Context, Poll, Waker};

use slab::Slab;

/// The number of calls for which an idle connection keeps memory: about half a megabyte. The memory
/// of a larger burst is freed, whereas steady load allocates none.
pub(crate) const IDLE_CAPACITY: usize = 1024;

/// The pending calls of one connection. A call occupies a slot until it is finished and its caller
/// has either taken the result or dropped the call. `T` holds the request and the replies received
/// so far.
pub(crate) struct PendingCalls<T> {
    slots: Slab<Slot<T>>,
    /// The slots of the calls that wait to be written, in order.
    queue: VecDeque<usize>,
}

struct Slot<T> {
    call: T,
    is_written: bool,
    caller: CallerState,
}

enum CallerState {
    /// The caller has not polled the call yet.
    NotPolled,
    Waiting(Waker),
    /// The call is finished, and the caller's next poll takes the result.
    Finished,
    Dropped,
}

impl<T> PendingCalls<T> {
    pub(crate) fn new() -> Self {
        Self {
            slots: Slab::new(),
            queue: VecDeque::new(),
        }
    }

    // For callers

    /// Adds a call and returns its slot. The call must then be queued or finished.
    pub(crate) fn insert(&mut self, call: T) -> usize {
        self.slots.insert(Slot {
            call,
            is_written: false,
            caller: CallerState::NotPolled,
        })
    }

    /// Appends a call to the write queue, for the first time or as a retry.
    pub(crate) fn enqueue(&mut self, slot: usize) {
        self.queue.push_back(slot);
    }

    /// Is ready if a call is finished; otherwise stores the caller's waker. The caller then takes
    /// the result, and [removes](Self::remove) the call.
    pub(crate) fn poll(&mut self, slot: usize, cx: &Context<'_>) -> Poll<()> {
        match &mut self.slots[slot].caller {
            CallerState::Finished => return Poll::Ready(()),
            CallerState::Waiting(waker) => waker.clone_from(cx.waker()),
            caller @ (CallerState::NotPolled | CallerState::Dropped) => {
                *caller = CallerState::Waiting(cx.waker().clone());
            }
        }
        Poll::Pending
    }

    /// Frees the slot of a finished call.
    pub(crate) fn remove(&mut self, slot: usize) {
        self.slots.remove(slot);
        if self.slots.capacity() > IDLE_CAPACITY && self.slots.is_empty() {
            self.slots = Slab::new();
            self.queue.shrink_to(IDLE_CAPACITY);
        }
    }

    /// Records that the caller has dropped the call. Returns whether the call was ever written.
    pub(crate) fn cancel(&mut self, slot: usize) -> bool {
        let is_written = self.slots[slot].is_written;
        if let CallerState::Finished =
            std::mem::replace(&mut self.slots[slot].caller, CallerState::Dropped)
        {
            self.remove(slot);
        }
        is_written
    }

    // For the driver

    pub(crate) fn len(&self) -> usize {
        self.slots.len()
    }

    pub(crate) fn is_any_queued(&self) -> bool {
        !self.queue.is_empty()
    }

    /// Dequeues the next call to write. Calls that their callers have dropped are discarded, unless
    /// `is_sent_if_dropped` returns true for them.
    pub(crate) fn dequeue_next(
        &mut self,
        is_sent_if_dropped: impl Fn(&T) -> bool,
    ) -> Option<(usize, &T)> {
        loop {
            let at = self.queue.pop_front()?;
            let slot = &mut self.slots[at];
            if is_sent_if_dropped(&slot.call) || !matches!(slot.caller, CallerState::Dropped) {
                slot.is_written = true;
                return Some((at, &self.slots[at].call));
            }
            self.remove(at);
        }
    }

    pub(crate) fn get(&mut self, slot: usize) -> &mut T {
        &mut self.slots[slot].call
    }

    /// Marks a call as finished. Returns the caller's waker, if the caller is waiting.
    pub(crate) fn finish(&mut self, slot: usize) -> Option<Waker> {
        match std::mem::replace(&mut self.slots[slot].caller, CallerState::Finished) {
            CallerState::Waiting(waker) => return Some(waker),
            CallerState::Dropped => self.remove(slot),
            CallerState::NotPolled | CallerState::Finished => {}
        }
        None
    }

    /// Returns the slots that are in use.
    pub(crate) fn occupied_slots(&self) -> Vec<usize> {
        self.slots.iter().map(|(slot, _)| slot).collect()
    }
}

#[cfg(test)]
mod tests {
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
}
