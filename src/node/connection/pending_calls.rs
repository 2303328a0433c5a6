//! Who waits for which reply on a connection.

use std::collections::VecDeque;
use std::task::{Context, Poll, Waker};

use slab::Slab;

/// The calls of one connection, each in a slot until it is finished and its caller has taken it or has gone. `T` is what was
/// asked, and what has been answered so far.
pub(crate) struct Calls<T> {
    slots: Slab<Slot<T>>,
    /// The slots of the calls that are written next.
    queue: VecDeque<usize>,
}

struct Slot<T> {
    call: T,
    is_written: bool,
    caller: Caller,
}

enum Caller {
    /// Has not looked yet.
    Sent,
    Waits(Waker),
    /// Finds the call finished.
    MayTake,
    Gone,
}

impl<T> Calls<T> {
    pub(crate) fn new() -> Self {
        Self {
            slots: Slab::new(),
            queue: VecDeque::new(),
        }
    }

    // For callers

    /// Returns the slot of a new call, which is then queued or finished.
    pub(crate) fn insert(&mut self, call: T) -> usize {
        self.slots.insert(Slot {
            call,
            is_written: false,
            caller: Caller::Sent,
        })
    }

    /// Has a call written behind all that are queued, for the first time or again.
    pub(crate) fn queue(&mut self, slot: usize) {
        self.queue.push_back(slot);
    }

    /// Takes a call once it is finished.
    pub(crate) fn poll(&mut self, slot: usize, cx: &Context<'_>) -> Poll<T> {
        match &mut self.slots[slot].caller {
            Caller::MayTake => return Poll::Ready(self.slots.remove(slot).call),
            Caller::Waits(waker) => waker.clone_from(cx.waker()),
            caller @ (Caller::Sent | Caller::Gone) => *caller = Caller::Waits(cx.waker().clone()),
        }
        Poll::Pending
    }

    /// Nobody awaits the call any more. Returns whether it was ever written.
    pub(crate) fn handle_gone(&mut self, slot: usize) -> bool {
        let is_written = self.slots[slot].is_written;
        if let Caller::MayTake = std::mem::replace(&mut self.slots[slot].caller, Caller::Gone) {
            self.slots.remove(slot);
        }
        is_written
    }

    // For the task that moves the bytes

    pub(crate) fn is_any_queued(&self) -> bool {
        !self.queue.is_empty()
    }

    /// Returns the call that is written next. Those whose callers have gone are withdrawn, unless they go out anyway.
    pub(crate) fn next(&mut self, goes_anyway: impl Fn(&T) -> bool) -> Option<(usize, &T)> {
        loop {
            let at = self.queue.pop_front()?;
            let slot = &mut self.slots[at];
            if goes_anyway(&slot.call) || !matches!(slot.caller, Caller::Gone) {
                slot.is_written = true;
                return Some((at, &self.slots[at].call));
            }
            self.slots.remove(at);
        }
    }

    pub(crate) fn get(&mut self, slot: usize) -> &mut T {
        &mut self.slots[slot].call
    }

    /// Nothing more comes for a call. Returns whom to wake.
    pub(crate) fn finish(&mut self, slot: usize) -> Option<Waker> {
        match std::mem::replace(&mut self.slots[slot].caller, Caller::MayTake) {
            Caller::Waits(waker) => return Some(waker),
            Caller::Gone => drop(self.slots.remove(slot)),
            Caller::Sent | Caller::MayTake => {}
        }
        None
    }

    /// The slots that are in use.
    pub(crate) fn slots(&self) -> Vec<usize> {
        self.slots.iter().map(|(slot, _)| slot).collect()
    }
}
