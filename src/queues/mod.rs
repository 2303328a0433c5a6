//! Who waits in this process, and whom a release notifies. The rules are in `protocol/waiting/wait_queue.rs`
//! and `protocol/waiting/contender.rs`.

mod waiter;

use std::cmp::Reverse;
use std::collections::{HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::counts::Counts;
use crate::error::LockError;
use crate::node::{
    Channel, ForWhom, Link, NotifyWarning, Subscription, leave, notify_next, pass_on,
};
use crate::nodes::{HUNG_AFTER_NODE_TIMEOUTS, Nodes};
use crate::protocol::{Health, NODES_MAX, NodeSet, WaitQueue, nodes_to_notify, queue_rank};
use crate::types::sync::{AtomicU64, Mutex, Notify};
use crate::types::{
    Claim, Epoch, FoundValue, KeySet, Moment, NodeId, Notifies, QueueReply, Resource, Ticket,
    slot_of,
};

pub(crate) use waiter::{HeldBy, Position, Waiter};

/// How many wanted locks are remembered. Forgetting one costs one failed attempt.
const WANTED_MAX: usize = 1024;

/// A node whose answers take this much longer than those of a quorum keeps no queue.
const LATE_BY: Duration = Duration::from_millis(30);

/// All wait queues of a client.
pub(crate) struct Queues {
    nodes: Arc<Nodes>,
    counts: Arc<Counts>,
    channel: Channel,
    notify_warning: NotifyWarning,
    local: Mutex<LocalQueues>,
    /// For each node, until when it is not used as a queue node: nanoseconds of our clock, 0 for a node that
    /// always answered.
    avoided: Box<[AtomicU64]>,
}

/// The wait queues of this process.
#[derive(Default)]
struct LocalQueues {
    queues: HashMap<Resource, Queue>,
    /// Whether the client is shut down: nobody waits any more.
    is_closed: bool,
    /// How many waiters have come.
    numbers: u64,
    /// The locks that other clients want, as far as is known. An attempt at such a lock registers first:
    /// otherwise it could overtake the clients that wait. A lock is wanted until the queue node says that it is
    /// free, and nobody comes before us. That costs a free lock one more round trip, once.
    wanted: HashSet<Resource>,
}

/// The wait queue of one lock.
struct Queue {
    waiters: WaitQueue<Arc<Notify>>,
    /// The queue node, and the connection, where a head has registered. The client may stay registered there
    /// until the wait queue is empty or a head registers elsewhere.
    at: Option<(NodeId, Epoch)>,
    /// How the last attempt of a head failed, and at what.
    last: Option<(Claim, LockError)>,
    /// Who held the lock when a head last registered.
    holder: Option<FoundValue>,
}

impl Queues {
    /// `channel` and `notify_warning` as the nodes know them.
    pub(crate) fn new(
        nodes: Arc<Nodes>,
        counts: Arc<Counts>,
        channel: Channel,
        notify_warning: NotifyWarning,
    ) -> Self {
        let avoided = nodes.ids().map(|_| AtomicU64::new(0)).collect();
        Self {
            nodes,
            counts,
            channel,
            notify_warning,
            local: Mutex::default(),
            avoided,
        }
    }

    /// Promises keys of a claim to waiters of this process, and returns them. Called just before the release;
    /// `handle_released` redeems the promise.
    pub(crate) fn to_hand_over(&self, claim: &Claim) -> KeySet {
        // Other readers may go on reading.
        if claim.is_shared() {
            return KeySet::EMPTY;
        }
        let mut local = self.local.lock();
        let keys = claim.resources().iter().enumerate();
        let for_us = keys.filter(|(_, key)| {
            let queue = local.queues.get_mut(*key);
            queue.is_some_and(|queue| queue.waiters.notifies() == Notifies::Nobody)
        });
        for_us.map(|(i, _)| i).collect()
    }

    /// The position of a resource that other clients want, besides these. A waiter for several resources has
    /// to have its turn in the queue of each: from one queue it would take all of them, each time before
    /// those who wait for another one alone.
    pub(crate) fn wanted(&self, claim: &Claim, besides: KeySet) -> Option<usize> {
        if claim.resources().len() == besides.iter().count() {
            return None;
        }
        let local = self.local.lock();
        let mut keys = (0..).zip(claim.resources());
        keys.find(|(i, key)| !besides.contains(*i) && local.wanted.contains(key))
            .map(|(i, _)| i)
    }

    /// The position of a resource for which a single attempt has to stand in line, because others want it.
    pub(crate) fn contended(&self, claim: &Claim) -> Option<usize> {
        let local = self.local.lock();
        claim
            .resources()
            .iter()
            .position(|key| local.queues.contains_key(key) || local.wanted.contains(key))
    }

    /// Whether somebody waits for a resource in this process.
    pub(crate) fn is_waited_for(&self, resource: &Resource) -> bool {
        self.local.lock().queues.contains_key(resource)
    }

    /// Lets waiting readers continue, because a writer has become a reader.
    pub(crate) fn handle_readable(&self, resource: &Resource) {
        let readers = match self.local.lock().queues.get_mut(resource) {
            Some(queue) => queue.waiters.let_in(usize::MAX),
            None => Vec::new(),
        };
        // Unlocked before, because wakers run other code.
        readers.iter().for_each(|reader| reader.notify_one());
        self.notify_next(resource, self.nodes_to_notify(resource), ForWhom::Reader);
    }

    /// The nodes on which the releases of a claim notify the next waiters of these keys.
    pub(crate) fn notifying(&self, claim: &Claim, keys: KeySet) -> Notifying {
        let mut notifying = Notifying::NOBODY;
        for key in keys.iter() {
            for node in self.nodes_to_notify(&claim.resources()[key]).iter() {
                notifying.0[node.0].insert(key);
            }
        }
        notifying
    }

    fn nodes_to_notify(&self, resource: &Resource) -> NodeSet {
        // Between near nodes no client finds one late that is prompt here.
        let are_near = self
            .nodes
            .ids()
            .all(|node| self.counts.node(node).round_trip() <= LATE_BY / 2);
        let health = if are_near && self.is_notified_by_all() {
            Health::All
        } else {
            Health::Partial
        };
        // While the node list changes, clients may wait on nodes of either list.
        let mut nodes = NodeSet::EMPTY;
        for list in self.nodes.settings.quorum.lists() {
            let listed = list.nodes().iter();
            let live = listed.filter(|node| self.nodes.node(*node).of_live(|_| ()).is_some());
            let ranked = live.map(|node| (self.rank(resource, node), node));
            nodes = nodes.union(nodes_to_notify(list, health, ranked));
        }
        nodes
    }

    fn rank(&self, resource: &Resource, node: NodeId) -> u64 {
        let key = resource.key();
        self.nodes.roster.with_id(node, |id| queue_rank(key, id))
    }

    /// Lets the next waiters continue, because the releases of a lock were queued: those of this process to
    /// whom keys are handed over, and those whom further nodes notify.
    pub(crate) fn handle_released(
        &self,
        claim: &Claim,
        handed_over: KeySet,
        notifying: &Notifying,
    ) {
        for resource in claim.of(handed_over) {
            self.hand_over(resource, claim.as_slot().map(|slot| slot.number));
        }
        for node in self.nodes.ids() {
            for resource in claim.of(notifying.on(node)) {
                self.notify_next(resource, [node].into_iter().collect(), ForWhom::Owner);
            }
        }
    }

    /// A release of ours notified another client for each of these keys.
    pub(crate) fn handle_wanted(&self, claim: &Claim, notified: KeySet) {
        let mut local = self.local.lock();
        for resource in claim.of(notified) {
            local.remember_wanted(resource);
        }
    }

    /// A quorum has refused an attempt because of this resource.
    pub(crate) fn handle_refused(&self, resource: &Resource) {
        self.local.lock().remember_wanted(resource);
    }

    /// The queue node has said whose turn it is.
    fn handle_reply(&self, resource: &Resource, reply: QueueReply) {
        let mut local = self.local.lock();
        match reply {
            QueueReply::Ours => {
                local.wanted.remove(resource);
            }
            QueueReply::Free
            | QueueReply::Expected(_)
            | QueueReply::Others(_)
            | QueueReply::Endless => {
                local.remember_wanted(resource);
            }
        }
    }

    /// Hands a released lock over to a waiter of this process, which attempts at once. If nobody waits, other
    /// clients are notified. The queued release itself notified nobody.
    pub(crate) fn hand_over(&self, resource: &Resource, slot: Option<usize>) {
        let next = match self.local.lock().queues.get_mut(resource) {
            Some(queue) => queue.waiters.handle_handed_over(slot),
            None => None,
        };
        // Unlocked before, because wakers run other code.
        match next {
            Some(waiter) => waiter.notify_one(),
            None => self.notify_next(resource, self.nodes_to_notify(resource), ForWhom::Owner),
        }
    }

    /// A node has notified us: one of its waiters may have the lock now. Or it says, with a newline before the
    /// key, that we are the first in line.
    pub(crate) fn handle_notified(&self, node: NodeId, message: &str) {
        let Nodes { settings, .. } = &*self.nodes;
        let told = message.strip_prefix('\n');
        let key = told.unwrap_or(message);
        let (slot, key) = slot_of(key).map_or((None, key), |(slot, key)| (Some(slot), key));
        let name = key
            .strip_prefix(settings.key_prefix.as_str())
            .unwrap_or(key);
        let Ok(resource) = settings.resource(name) else {
            return;
        };
        let resource = slot.map_or(resource.clone(), |slot| resource.semaphore(slot..slot + 1));
        let name = self.nodes.node(node).name();
        tracing::debug!(resource = resource.name(), node = %name, is_free = told.is_none(), "notified");
        let mut local = self.local.lock();
        let Some(queue) = local.queues.get_mut(&resource) else {
            // The waiter has left: the node notifies the next one. Locked, as in `leave_queues`.
            return self.leave_queue(&resource, node, ForWhom::Owner);
        };
        let contender = &mut queue.waiters.contender;
        if told.is_none() {
            contender.handle_notified();
            queue.waiters.free_slot = slot;
        } else {
            contender.handle_first(self.nodes.now(), self.nodes.random());
        }
        let head = queue.waiters.head();
        // Unlocked first, because wakers run other code.
        drop(local);
        head.iter().for_each(|head| head.notify_one());
    }

    /// Notifies the clients that wait for a slot behind the one with this ticket, which is ours.
    fn pass_on(&self, semaphore: &Resource, slot: usize, ticket: Option<&Ticket>) {
        let Nodes { settings, .. } = &*self.nodes;
        let Ok(plain) = settings.resource(semaphore.name()) else {
            return;
        };
        let slot = plain.semaphore(slot..slot + 1);
        let pass_on = pass_on(&slot, &self.channel, ticket, settings.node_timeout());
        for node in self.nodes_to_notify(semaphore).iter() {
            self.nodes.node(node).send_and_forget(pass_on.clone());
        }
    }

    /// Makes nodes notify the first waiter in their queues if the lock is free there.
    fn notify_next(&self, resource: &Resource, nodes: NodeSet, for_whom: ForWhom) {
        for node in nodes.iter() {
            let leave = notify_next(resource, for_whom, self.nodes.settings.node_timeout());
            self.nodes.node(node).send_and_forget(leave);
        }
    }

    /// Ends all waits. The commands that remove the client from the nodes' queues are sent before any later
    /// command.
    pub(crate) fn close(&self) {
        let queues = {
            let mut local = self.local.lock();
            local.is_closed = true;
            std::mem::take(&mut local.queues)
        };
        // In an order that is the same in every run; that of a hash map is not.
        let mut queues: Vec<_> = queues.into_iter().collect();
        queues.sort_unstable_by(|(a, _), (b, _)| a.key().cmp(b.key()));
        for (resource, queue) in queues {
            self.leave_queues(&resource);
            queue
                .waiters
                .wakers()
                .for_each(|waiter| waiter.notify_one());
        }
    }

    /// Leaves the lock's queue on all nodes, because no waiter is left in this process. Each node notifies
    /// its next waiter if the lock is free: a notification sent to us, or an attempt dropped half way, must
    /// not leave the others asleep. The waiter that has left may have kept readers out.
    ///
    /// The wait queues are locked until the commands are queued. Otherwise the next waiter of this process
    /// could come and register first, and would then be taken out of the queue.
    fn leave_queues(&self, resource: &Resource) {
        self.nodes
            .ids()
            .for_each(|node| self.leave_queue(resource, node, ForWhom::Reader));
    }

    fn leave_queue(&self, resource: &Resource, node: NodeId, for_whom: ForWhom) {
        let leave = leave(
            resource,
            for_whom,
            &self.channel,
            self.nodes.settings.node_timeout(),
        );
        self.nodes.node(node).send_and_forget(leave);
    }

    /// The node that keeps the queue of a lock now: one that can notify us, if there is one. `None` if none can
    /// be used.
    fn queue_node(&self, resource: &Resource) -> Option<(NodeId, Link)> {
        let nodes = self.nodes.roster.waiting_nodes();
        let prompt = nodes.iter().filter(|id| self.is_prompt(*id));
        let links = prompt.filter_map(|id| Some((id, self.nodes.node(id).link().ok()?)));
        // Elsewhere a release would find nobody listening, and take us out of the queue.
        let links = links.filter(|(_, link)| link.can_subscribe());
        links.max_by_key(|(node, link)| {
            let can_notify = link.subscription() == Subscription::Active;
            (can_notify, self.rank(resource, *node))
        })
    }

    /// Whether every node can notify us, as far as is known.
    pub(crate) fn is_notified_by_all(&self) -> bool {
        self.nodes.ids().all(|node| {
            let subscription = self.nodes.node(node).of_live(Link::subscription);
            subscription == Some(Subscription::Active) && self.is_prompt(node)
        })
    }

    /// Whether a node answers in time, as far as is known: it is not avoided, and does not take much longer than a
    /// quorum does. Each hand-over of a lock would wait for a late one.
    fn is_prompt(&self, node: NodeId) -> bool {
        let avoided_until = self.avoided[node.0].load(Ordering::Relaxed);
        // 0 is the common case, and saves reading the clock.
        if avoided_until != 0 && self.nodes.now() < Moment::from_nanos(avoided_until) {
            return false;
        }
        let round_trip = self.counts.node(node).round_trip();
        // Mostly no node is late, and the quorum need not be computed.
        round_trip <= LATE_BY || round_trip <= self.late_after()
    }

    /// An answer that takes longer than this is late.
    pub(crate) fn late_after(&self) -> Duration {
        let nodes = self.nodes.settings.quorum;
        let of_quorum =
            nodes.highest_of_enough(|node| Some(Reverse(self.counts.node(node).round_trip())));
        of_quorum.unwrap_or_default().0 + LATE_BY
    }

    /// Does not use `node` as a queue node for a while, because the node did not answer in time. If the node
    /// hangs, its connection is closed before that time has passed.
    fn avoid(&self, node: NodeId) {
        let until =
            self.nodes.now() + self.nodes.settings.node_timeout() * HUNG_AFTER_NODE_TIMEOUTS * 2;
        self.avoided[node.0].store(until.as_nanos(), Ordering::Relaxed);
    }
}

impl LocalQueues {
    fn remember_wanted(&mut self, resource: &Resource) {
        if self.wanted.contains(resource) {
            return;
        }
        if self.wanted.len() >= WANTED_MAX {
            self.wanted.clear();
        }
        self.wanted.insert(resource.clone());
    }
}

/// For each node, the keys of a claim for which the node notifies the next waiter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Notifying([KeySet; NODES_MAX]);

impl Notifying {
    pub(crate) const NOBODY: Self = Self([KeySet::EMPTY; NODES_MAX]);

    pub(crate) fn on(&self, node: NodeId) -> KeySet {
        self.0[node.0]
    }

    /// The same without these nodes.
    pub(crate) fn without(mut self, nodes: NodeSet) -> Self {
        nodes.iter().for_each(|node| self.0[node.0] = KeySet::EMPTY);
        self
    }
}

#[cfg(all(test, redlock_shuttle))]
#[path = "queues_schedules_tests.rs"]
mod schedules;
