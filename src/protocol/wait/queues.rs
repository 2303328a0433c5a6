//! What the waits of one process share: a wait queue for each lock, and which locks other clients want. Releases and
//! notifications come in here; [`Wait`](super::state::Wait) is what one caller does about them.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use super::queue::{AfterLeaving, Company, WaitQueue};
use crate::types::{Claim, ForWhom, KeySet, Moment, NodeId, Notifies, Resource, Ticket};

/// How many wanted locks are remembered. Forgetting one costs one failed attempt.
const WANTED_MAX: usize = 1024;

/// `W` is the means to wake a waiter up, and `E` the error of an attempt.
pub(crate) struct WaitQueues<W, E> {
    queues: HashMap<Resource, WaitQueue<W, E>>,
    /// The locks that other clients want, as far as is known. An attempt at such a lock registers first:
    /// otherwise it could overtake the clients that wait. A lock is wanted until the queue node says that it is
    /// free, and nobody comes before us. That costs a free lock one more round trip, once.
    pub(super) wanted: HashSet<Resource>,
    /// Whether the client is shut down: nobody waits any more.
    is_closed: bool,
    /// How many waiters have come.
    numbers: u64,
    /// What nodes are to be told, in this order and before the next input. Otherwise the next waiter of this process
    /// could register first, and would then be taken out of the queue.
    pub(crate) messages: Vec<(Resource, Message)>,
    /// The waiters whose next step may have changed.
    pub(crate) woken: Vec<W>,
}

/// What nodes are told about a lock. Nobody awaits the answer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Message {
    /// We leave the queue on this node, which notifies its next waiter if the lock is free.
    Leave(NodeId, ForWhom),
    /// The same on all nodes, because no waiter is left here: a notification for us, or an attempt that was dropped half
    /// way, must not leave the others asleep. The last waiter may have kept readers out.
    LeaveAll,
    /// The next waiter is notified if the lock is free.
    NotifyNext(ForWhom),
    /// The clients behind our ticket are notified of this slot.
    PassOn(usize, Option<Ticket>),
    /// The wait with this number keeps new readers out for so long, or no more.
    Intend(u64, Option<Duration>),
}

impl<W: Clone, E> WaitQueues<W, E> {
    pub(crate) fn new() -> Self {
        Self {
            queues: HashMap::new(),
            wanted: HashSet::new(),
            is_closed: false,
            numbers: 0,
            messages: Vec::new(),
            woken: Vec::new(),
        }
    }

    // Releases and notifications

    /// Promises keys of a claim to waiters of this process, and returns them. Called just before the release;
    /// [`handle_released`](Self::handle_released) redeems the promise.
    pub(crate) fn promise(&mut self, claim: &Claim) -> KeySet {
        // Other readers may go on reading.
        if claim.is_shared() {
            return KeySet::EMPTY;
        }
        let keys = claim.resources().iter().enumerate();
        let for_us = keys.filter(|(_, key)| {
            let queue = self.queues.get_mut(*key);
            queue.is_some_and(|queue| queue.notifies() == Notifies::Nobody)
        });
        for_us.map(|(i, _)| i).collect()
    }

    /// Redeems a promise. The holder may have blocked the runtime until now, so a head that was due
    /// before is not stalled.
    pub(crate) fn handle_released(
        &mut self,
        resource: &Resource,
        slot: Option<usize>,
        now: Moment,
    ) {
        self.hand_over(resource, slot);
        if let Some(queue) = self.queues.get_mut(resource)
            && queue.contender.is_notified()
        {
            queue.restart_head(now);
        }
    }

    /// Hands a released lock over to a waiter of this process, which attempts at once. If nobody waits, other
    /// clients are notified. The queued release itself notified nobody.
    pub(super) fn hand_over(&mut self, resource: &Resource, slot: Option<usize>) {
        let Some(queue) = self.queues.get_mut(resource) else {
            return self.tell(resource, Message::NotifyNext(ForWhom::Owner));
        };
        self.woken.extend(queue.handle_handed_over(slot));
        if queue.contender.is_notified() {
            self.woken.extend(queue.handle_head_woken());
        }
    }

    /// Lets waiting readers continue, because a writer has become a reader.
    pub(crate) fn handle_readable(&mut self, resource: &Resource) {
        if let Some(queue) = self.queues.get_mut(resource) {
            self.woken.extend(queue.let_in(usize::MAX));
        }
        self.tell(resource, Message::NotifyNext(ForWhom::Reader));
    }

    /// `node` says that it is our turn for the lock, or for this slot of it.
    pub(crate) fn handle_notified(
        &mut self,
        resource: &Resource,
        node: NodeId,
        slot: Option<usize>,
    ) {
        if let Some(queue) = self.wake_head(resource, node) {
            queue.contender.handle_notified();
            queue.free_slot = slot;
            let second = queue.handle_head_woken();
            self.woken.extend(second);
        }
    }

    /// `node` says that we are the first in line.
    pub(crate) fn handle_first(
        &mut self,
        resource: &Resource,
        node: NodeId,
        now: Moment,
        random: u64,
    ) {
        if let Some(queue) = self.wake_head(resource, node) {
            queue.contender.handle_first(now, random);
        }
    }

    /// If the waiters have left, the node notifies its next one.
    fn wake_head(&mut self, resource: &Resource, node: NodeId) -> Option<&mut WaitQueue<W, E>> {
        if !self.queues.contains_key(resource) {
            self.tell(resource, Message::Leave(node, ForWhom::Owner));
        }
        let queue = self.queues.get_mut(resource)?;
        self.woken.extend(queue.head());
        Some(queue)
    }

    /// Other clients hold the lock, or wait for it.
    pub(crate) fn handle_wanted(&mut self, resource: &Resource) {
        if self.wanted.len() >= WANTED_MAX && !self.wanted.contains(resource) {
            self.wanted.clear();
        }
        self.wanted.insert(resource.clone());
    }

    /// Ends all waits.
    pub(crate) fn close(&mut self) {
        self.is_closed = true;
        // In an order that is the same in every run; that of a hash map is not.
        let mut queues: Vec<_> = self.queues.drain().collect();
        queues.sort_unstable_by(|(a, _), (b, _)| a.key().cmp(b.key()));
        for (resource, queue) in queues {
            self.woken.extend(queue.wakers().cloned());
            self.messages.push((resource, Message::LeaveAll));
        }
    }

    // Waiters

    pub(super) fn tell(&mut self, resource: &Resource, message: Message) {
        self.messages.push((resource.clone(), message));
    }

    /// Whether somebody waits for a resource in this process.
    pub(crate) fn is_waited_for(&self, resource: &Resource) -> bool {
        self.queues.contains_key(resource)
    }

    /// A number that is higher than all before.
    pub(super) fn next_number(&mut self) -> u64 {
        self.numbers += 1;
        self.numbers
    }

    /// Appends a waiter to the wait queue of a resource, and returns its number. `is_wanted` says whether other clients
    /// were seen to want the resource.
    pub(super) fn join(
        &mut self,
        resource: &Resource,
        waker: W,
        company: Company,
        is_wanted: bool,
    ) -> u64 {
        let number = self.next_number();
        let is_wanted = is_wanted || self.wanted.contains(resource);
        if !self.is_closed {
            let queue = self.queues.entry(resource.clone());
            let queue = queue.or_insert_with(|| WaitQueue::new(is_wanted));
            queue.join(number, waker, company);
        }
        number
    }

    /// The wait queue of a waiter; `None` after the shutdown.
    pub(super) fn of(&mut self, resource: &Resource) -> Option<&mut WaitQueue<W, E>> {
        self.queues.get_mut(resource)
    }

    /// A waiter leaves without the lock. The next one becomes head, or other clients are notified.
    pub(super) fn leave(&mut self, resource: &Resource, number: u64) {
        let Some(queue) = self.queues.get_mut(resource) else {
            return;
        };
        // A slot that was released for this waiter alone.
        let unused = queue.take_attempt(number).flatten();
        match queue.handle_left(number) {
            AfterLeaving::SameHead => {}
            AfterLeaving::NewHead(head) => {
                self.woken.push(head);
                self.woken.extend(queue.handle_head_woken());
            }
            AfterLeaving::Empty => {
                self.queues.remove(resource);
                return self.tell(resource, Message::LeaveAll);
            }
        }
        if unused.is_some() {
            self.hand_over(resource, unused);
        }
    }

    /// Removes the heads before this waiter that were not polled within `node_timeout` after they
    /// were woken. Each is woken again, and joins at the end if it is ever polled.
    pub(super) fn remove_stalled(
        &mut self,
        resource: &Resource,
        number: u64,
        node_timeout: Duration,
        now: Moment,
    ) {
        while let Some(queue) = self.queues.get_mut(resource)
            && let Some(head) = queue.check_head(number, now)
            && head.due + node_timeout <= now
        {
            self.woken.extend(queue.head());
            self.leave(resource, head.number);
        }
    }

    /// A waiter leaves with the lock. Those follow who may have it at the same time.
    pub(super) fn handle_acquired(&mut self, claim: &Claim, resource: &Resource, number: u64) {
        let Some(queue) = self.queues.get_mut(resource) else {
            return;
        };
        let followers = match claim {
            Claim::Shared { .. } => usize::MAX,
            Claim::Slot(slot) if slot.of.slots().len() > 1 => queue.followers(number),
            Claim::Slot(_) | Claim::Exclusive { .. } | Claim::Many { .. } => 0,
        };
        queue.last = None;
        let after = queue.handle_acquired(number);
        self.woken.extend(queue.let_in(followers));
        let left = match after {
            AfterLeaving::SameHead => None,
            // The next head takes over the client's entry on the queue node, with a new ticket. But readers of other
            // processes need not wait for ours.
            AfterLeaving::NewHead(head) => {
                self.woken.push(head);
                self.woken.extend(queue.handle_head_woken());
                queue.queue_node.take_if(|_| claim.is_shared())
            }
            // Our release takes a client out of the queue only if it was notified, and only where it finds the key. The
            // queue node may lack the key if its answer was not needed, and the command had not left this process by then.
            AfterLeaving::Empty => self
                .queues
                .remove(resource)
                .and_then(|queue| queue.queue_node),
        };
        if let Some((node, _)) = left {
            self.tell(resource, Message::Leave(node, ForWhom::of(claim)));
        }
    }
}
