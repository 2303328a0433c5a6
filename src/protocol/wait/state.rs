//! One wait for a lock, from the call to the lock or the error. Answers and time go in, and the next [`Step`] comes out.
//! `lease/wait.rs` attempts, asks and sleeps; `queues/` sends the [messages](Message) and wakes.
//!
//! | the caller | next step | how soon, and who |
//! |---|---|---|
//! | has no time left | gives up | |
//! | does not wait in a queue, or is a reader or a single attempt that nobody is known to be before | attempts | `backoff.rs` |
//! | is behind the head of its process | sleeps | `wait_queue.rs`: whose turn it is |
//! | ... and the head was woken, and not polled within a node timeout | removes the head, which joins at the end when it is polled | |
//! | ... and it is its turn, for a lock that several may have | attempts once beside the head | |
//! | is head, and others want the lock or have refused an attempt | asks the queue node | |
//! | is head, and the queue node says that others come first | sleeps, and asks again | `looks.rs`: how often; `contender.rs` |
//! | is head, and is notified, gets the lock handed over, or knows of nobody else | attempts | |
//! | ... at a slot beyond its permits | passes the slot on, and asks again | |
//! | ... at several resources, of which others want one more | has its turn in that queue too, and comes back | |
//! | has allowed the nodes too little time | pauses, and goes to the end of the queue | |
//! | has met readers, and wants the lock alone | keeps new readers out meanwhile | |
//! | makes a single attempt, and would have to sleep | gives up | |

use std::time::Duration;

use super::backoff::{LOOK_AGAIN, Pause, Retry};
use super::head::Plan;
use super::polling::poll_interval;
use super::queue::{Company, Head};
use super::queues::{Message, WaitQueues};
use crate::types::{
    Claim, Epoch, ForWhom, FoundValue, KeySet, Moment, NodeId, Notifies, Precedence, QueueReply,
    Registered, Resource, Subscription, Ticket,
};

/// For how long a writer keeps new readers out beyond the time when it looks again. One that has died keeps them out until
/// then.
const INTENT_MARGIN: Duration = Duration::from_secs(1);

/// One wait. With several resources, it waits for one of them at a time, in the order of the claim, and holds nothing
/// meanwhile. `W` is the means to wake the caller up, and `E` the error of an attempt.
pub(crate) struct Wait<'a, W, E> {
    claim: &'a Claim,
    terms: WaitTerms,
    waker: W,
    /// The resource that is waited for, by its position in the claim.
    at: usize,
    /// Our number in its wait queue; `None` while we are in none.
    number: Option<u64>,
    /// How many attempts have failed that were due.
    failures: u32,
    /// What comes before the next step.
    pause: Option<Duration>,
    /// Why the last attempt failed, if our wait queue does not know it.
    error: Option<E>,
    /// The keys whose new readers we keep out, and under which number.
    intent: Option<(u64, KeySet)>,
    /// The resources in whose queues it has been our turn.
    had_turn: KeySet,
    /// The first of them, and our place on its queue node. We come back to it when it has been our turn in all.
    place: Option<(usize, Option<Ticket>)>,
    kept: Option<Kept>,
    /// When our last step was to end.
    due: Moment,
}

/// We stay in the queue of the last of several resources while we come back to the first. It stays free for us, because
/// nobody else is notified while a client is expected.
struct Kept {
    at: usize,
    number: u64,
    until: Moment,
}

/// How a caller waits, and for how long.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WaitTerms {
    pub(crate) manner: Manner,
    pub(crate) retry: Retry,
    /// When the wait ends, and an attempt with it.
    pub(crate) give_up: Moment,
    pub(crate) node_timeout: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Manner {
    /// First come, first served.
    InQueue,
    /// Attempts and pauses, without a queue.
    Pauses,
    /// A single attempt. Others who wait come first: the lock is then taken.
    Once,
}

/// What the caller does next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// Then [`Wait::handle_acquired`] or [`Wait::handle_failed`].
    Attempt(Attempt),
    /// Ask the queue node: [`Wait::handle_queue_node`], and then [`Wait::handle_answer`].
    Register(Registration),
    /// Sleep until then, unless woken.
    Sleep(Moment, Watch),
    /// Sleep, whatever happens.
    Pause(Duration),
    /// [`Wait::reason`] says why.
    GiveUp,
    /// The client is shut down.
    Closed,
}

/// What a waiter watches while it sleeps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Watch {
    Nothing,
    /// The head's connection to its queue node: [`QueueAnswer::Lost`] if it ends.
    QueueNode(NodeId, Epoch),
}

/// An attempt on all nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Attempt {
    /// From 1.
    pub(crate) number: u32,
    /// How long the nodes have.
    pub(crate) limit: Duration,
    /// The slot of a semaphore that is said to be free.
    pub(crate) slot: Option<usize>,
    pub(crate) precedence: Precedence,
    /// Whether the nodes that deny say who holds the lock. Who waits in a queue learns that there.
    pub(crate) names_holder: bool,
    /// Whom a failure notifies. A head notifies nobody: it tries again, and notifies others if it leaves the queue.
    pub(crate) rollback: Notifies,
}

/// A question to the queue node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Registration {
    pub(crate) ticket: Option<Ticket>,
    pub(crate) notifies: Notifies,
    /// How long the node has.
    pub(crate) limit: Duration,
    /// Whether an attempt follows as soon as the node is late: others may have wanted the lock a moment ago, and the node
    /// may hang since.
    pub(crate) is_first: bool,
}

/// What is known of the queue node after a question to it, or a sleep.
#[derive(Debug)]
pub(crate) enum QueueAnswer {
    Registered(Registered, Subscription),
    /// The answer is not awaited any longer, which says nothing about the node.
    Missing,
    /// The node has failed, its connection is gone, or another one keeps the queue by now.
    Lost,
    /// No node can keep the queue.
    NoNode,
}

/// Why an attempt has failed after which another one may succeed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Failure {
    /// Others hold the lock.
    Contended {
        /// Which of the resources, if the nodes name one.
        taken: Option<usize>,
        /// Whether there are nodes that did not deny.
        is_split: bool,
    },
    /// Too few nodes answered. A quarantine keeps a quorum away for this long.
    Outage(Duration),
    /// Our TTL, `min_validity` or the rest of the wait allowed the nodes less than a node timeout. They may be healthy.
    CutShort,
}

impl Attempt {
    /// The attempt of a caller that is in no queue.
    pub(crate) fn single(limit: Duration) -> Self {
        Self {
            number: 1,
            limit,
            slot: None,
            precedence: Precedence::New,
            names_holder: true,
            rollback: Notifies::Next,
        }
    }

    /// Whether the attempt fails when a quorum has answered and the others are late. Two heads that each have the keys of
    /// some nodes are in each other's way until then. Every other attempt waits for all, because a key that nobody releases
    /// may need a late vote.
    pub(crate) fn is_hasty(&self) -> bool {
        self.rollback == Notifies::Nobody && self.number % 2 == 1
    }
}

impl<'a, W: Clone, E: Clone> Wait<'a, W, E> {
    pub(crate) fn new(claim: &'a Claim, terms: WaitTerms, waker: W) -> Self {
        Self {
            claim,
            terms,
            waker,
            at: 0,
            number: None,
            failures: 0,
            pause: None,
            error: None,
            intent: None,
            had_turn: KeySet::EMPTY,
            place: None,
            kept: None,
            due: Moment::default(),
        }
    }

    /// The resource that is waited for.
    pub(crate) fn resource(&self) -> &'a Resource {
        &self.claim.resources()[self.at]
    }

    // The next step

    pub(crate) fn next(&mut self, queues: &mut WaitQueues<W, E>, now: Moment) -> Step {
        self.check_place(queues);
        let step = self.choose(queues, now);
        self.due = match step {
            Step::Sleep(until, _) => until,
            Step::Attempt(Attempt { limit, .. }) | Step::Register(Registration { limit, .. }) => {
                now + limit
            }
            Step::Pause(_) | Step::GiveUp | Step::Closed => return step,
        };
        if let Some(number) = self.number
            && let Some(queue) = queues.of(self.resource())
        {
            queue.handle_step(number, self.due);
        }
        step
    }

    /// Forgets our number if others have removed us from the wait queue as a stalled head.
    fn check_place(&mut self, queues: &mut WaitQueues<W, E>) {
        let queue = queues.of(self.resource());
        self.number = self
            .number
            .filter(|number| queue.is_some_and(|queue| queue.contains(*number)));
    }

    fn choose(&mut self, queues: &mut WaitQueues<W, E>, now: Moment) -> Step {
        let left = now.until(self.terms.give_up);
        if left.is_zero() && self.terms.manner != Manner::Once {
            return Step::GiveUp;
        }
        if let Some(pause) = self.pause.take() {
            return Step::Pause(pause.min(left));
        }
        if self.kept.as_ref().is_some_and(|kept| kept.until <= now) {
            self.keep_none(queues);
        }
        let limit = self.terms.node_timeout.min(left);
        let attempt = Attempt {
            number: self.failures.saturating_add(1),
            ..Attempt::single(limit)
        };
        let Some(number) = self.number.or_else(|| self.begin(queues)) else {
            return Step::Attempt(attempt);
        };
        // If we are late or new, the whole runtime may have been blocked, and the head gets another
        // node timeout, unless our wait ends before that.
        let node_timeout = self.terms.node_timeout;
        if now < self.due + node_timeout || left <= node_timeout {
            queues.remove_stalled(self.resource(), number, node_timeout, now);
        }
        let Some(queue) = queues.of(self.resource()) else {
            return Step::Closed;
        };
        if let Some(slot) = queue.take_attempt(number) {
            return Step::Attempt(Attempt {
                slot,
                precedence: Precedence::Due,
                names_holder: false,
                ..attempt
            });
        }
        if let Some(head) = queue.check_head(number, now) {
            let until = self.next_check(head, queue.rank(number), now);
            // The head may be a reader, and would wait for us.
            self.intend_no_more(queues);
            return self.sleep(until, Watch::Nothing);
        }
        match queue.contender.plan(now) {
            Plan::Sleep(until) => match queue.queue_node {
                // The queue may move to another node, which nobody tells us.
                Some((node, epoch)) => {
                    self.sleep(until.min(now + LOOK_AGAIN), Watch::QueueNode(node, epoch))
                }
                None => self.sleep(until, Watch::Nothing),
            },
            Plan::Register(notifies) => Step::Register(Registration {
                ticket: queue.contender.ticket().cloned(),
                notifies,
                limit,
                is_first: self.failures == 0 && queue.contender.ticket().is_none(),
            }),
            Plan::Attempt => match self.take_turn(queues, attempt, now) {
                Some(attempt) => Step::Attempt(attempt),
                None => self.choose(queues, now),
            },
        }
    }

    /// Joins a wait queue, and returns our number there; `None` for a caller that attempts without.
    fn begin(&mut self, queues: &mut WaitQueues<W, E>) -> Option<u64> {
        let is_once = match self.terms.manner {
            Manner::Pauses => return None,
            // Readers need not wait for each other. Those who come after somebody who waits go behind them.
            Manner::InQueue
                if self.claim.is_shared()
                    && self.failures == 0
                    && !queues.is_waited_for(self.resource()) =>
            {
                return None;
            }
            Manner::InQueue => false,
            // Otherwise a client that tries again and again would get past all who wait.
            Manner::Once => {
                let mut keys = self.claim.resources().iter();
                self.at =
                    keys.position(|key| queues.is_waited_for(key) || queues.wanted.contains(key))?;
                true
            }
        };
        self.join(queues, self.at, is_once);
        self.number
    }

    /// When a waiter behind the head checks it again. The second waiter does so as soon as the head
    /// could be stalled. The others check as well, because the second may not be polled either.
    fn next_check(&self, head: Head, rank: usize, now: Moment) -> Moment {
        let by_rank = now + poll_interval(rank).max(self.terms.retry.look_again);
        let stalled_at = head.due + self.terms.node_timeout;
        if stalled_at <= now {
            now + self.terms.node_timeout
        } else if rank == 1 || head.is_woken {
            by_rank.min(stalled_at)
        } else {
            by_rank
        }
    }

    fn sleep(&self, until: Moment, watch: Watch) -> Step {
        if self.terms.manner == Manner::Once {
            return Step::GiveUp;
        }
        let kept_until = self.kept.as_ref().map_or(Moment::NEVER, |kept| kept.until);
        Step::Sleep(until.min(kept_until).min(self.terms.give_up), watch)
    }

    /// It is the head's turn. Returns its attempt; `None` if something else comes first.
    fn take_turn(
        &mut self,
        queues: &mut WaitQueues<W, E>,
        mut attempt: Attempt,
        now: Moment,
    ) -> Option<Attempt> {
        let waits = self.terms.manner == Manner::InQueue;
        if waits && (self.passes_on(queues) || self.changes_queue(queues, now)) {
            return None;
        }
        let queue = queues.of(self.resource())?;
        queue.contender.handle_attempt();
        attempt.slot = queue.free_slot.take();
        if waits {
            attempt.names_holder = false;
            attempt.rollback = Notifies::Nobody;
            if queue.contender.is_prompted() {
                attempt.precedence = Precedence::Due;
            }
        }
        Some(attempt)
    }

    /// Passes on a slot beyond those of the claim: another client has more permits. Returns whether it did.
    fn passes_on(&self, queues: &mut WaitQueues<W, E>) -> bool {
        if let Some(slot) = self.claim.as_slot()
            && let Some(queue) = queues.of(&slot.of)
            && let Some(free) = queue
                .free_slot
                .take_if(|free| *free >= slot.of.slots().len())
        {
            queue.contender.handle_passed_on();
            let ticket = queue.contender.ticket().cloned();
            queues.tell(&slot.of, Message::PassOn(free, ticket));
            return true;
        }
        false
    }

    /// A waiter for several resources has its turn in the queue of each that others want, and then comes back to the first.
    /// From one queue it would take all of them, each time before those who wait for another one alone. Returns whether it
    /// has gone to another queue.
    fn changes_queue(&mut self, queues: &mut WaitQueues<W, E>, now: Moment) -> bool {
        let at = self.at;
        self.had_turn.insert(at);
        if let Some(wanted) = self.first_wanted(queues) {
            let queue = queues.of(self.resource());
            let ticket = queue.and_then(|queue| queue.contender.ticket().cloned());
            self.place.get_or_insert((at, ticket));
            // Others use this resource meanwhile.
            self.join(queues, wanted, true);
            return true;
        }
        let Some((first, ticket)) = self.place.take() else {
            return false;
        };
        self.keep_none(queues);
        let until = now + self.terms.node_timeout;
        self.kept = self.number.take().map(|number| Kept { at, number, until });
        self.join(queues, first, true);
        if let Some(queue) = queues.of(self.resource()) {
            queue.contender.come_back(ticket);
        }
        true
    }

    /// The first resource that others want, and in whose queue it has not been our turn.
    fn first_wanted(&self, queues: &WaitQueues<W, E>) -> Option<usize> {
        let mut rest = self.claim.all().without(self.had_turn).iter();
        rest.find(|at| queues.wanted.contains(&self.claim.resources()[*at]))
    }

    // The queue node

    /// This node is about to be asked, over the connection of this epoch. Returns whether it may be: not after the shutdown,
    /// which has left all queues.
    pub(crate) fn handle_queue_node(
        &self,
        queues: &mut WaitQueues<W, E>,
        node: NodeId,
        epoch: Epoch,
    ) -> bool {
        let Some(queue) = queues.of(self.resource()) else {
            return false;
        };
        if let Some((before, _)) = queue.queue_node.replace((node, epoch))
            && before != node
        {
            queues.tell(self.resource(), Message::Leave(before, ForWhom::Owner));
        }
        true
    }

    /// Whether the lock was released for us meanwhile, so that the answer is not awaited.
    pub(crate) fn is_notified(&self, queues: &mut WaitQueues<W, E>) -> bool {
        queues
            .of(self.resource())
            .is_some_and(|queue| queue.contender.is_notified())
    }

    pub(crate) fn handle_answer(
        &mut self,
        queues: &mut WaitQueues<W, E>,
        answer: QueueAnswer,
        now: Moment,
        random: u64,
    ) {
        self.check_place(queues);
        let Some(queue) = self.number.and_then(|_| queues.of(self.resource())) else {
            return;
        };
        let contender = &mut queue.contender;
        let is_first = self.failures == 0 && contender.ticket().is_none();
        let is_lost = matches!(answer, QueueAnswer::Lost);
        match answer {
            QueueAnswer::Registered(registered, subscription) => {
                return self.handle_registered(queues, registered, subscription, now, random);
            }
            QueueAnswer::Missing => {}
            QueueAnswer::Lost => contender.handle_queue_lost(now, random),
            QueueAnswer::NoNode => {
                contender.handle_outage(self.terms.retry, Duration::ZERO, now, random);
            }
        }
        if self.terms.manner == Manner::Once || is_first && contender.is_registering() {
            contender.handle_attempt();
        }
        if is_lost {
            self.leave_queue_node(queues);
        }
    }

    fn handle_registered(
        &mut self,
        queues: &mut WaitQueues<W, E>,
        registered: Registered,
        subscription: Subscription,
        now: Moment,
        random: u64,
    ) {
        let Registered {
            reply,
            ahead,
            is_read,
            ..
        } = registered;
        let resource = self.resource();
        let Some(queue) = queues.of(resource) else {
            return;
        };
        if ahead == Some(0) {
            queue.handle_next();
        }
        queue.free_slot = registered.slot;
        queue.is_read = is_read;
        // Readers do not keep each other out: a writer waits.
        queue.holder = registered
            .holder
            .filter(|_| !(is_read && self.claim.is_shared()));
        let contender = &mut queue.contender;
        if let Some(ahead) = ahead {
            contender.handle_place(ahead, now);
        }
        let soonest = self.terms.retry.look_again;
        let look_again = match subscription {
            Subscription::Active => poll_interval(ahead.unwrap_or(0)).max(soonest),
            Subscription::Absent => contender.look_alone(now),
        };
        contender.handle_registered(reply, registered.ticket, look_again, now, random);
        let is_once = self.terms.manner == Manner::Once;
        // The key alone says little: its owner may be gone, and may have left it on that node alone.
        if is_once && !matches!(reply, QueueReply::Expected(_)) && !contender.is_behind_others() {
            contender.handle_attempt();
        }
        if reply == QueueReply::Ours {
            queues.wanted.remove(resource);
        } else {
            queues.handle_wanted(resource);
        }
        match reply {
            QueueReply::Others(_) | QueueReply::Endless if is_read && !is_once => {
                self.intend(queues, [self.at].into_iter().collect(), soonest);
            }
            // An owner may keep the lock for long, and what we have met readers of is free for others meanwhile.
            QueueReply::Others(_) | QueueReply::Endless => self.intend_no_more(queues),
            QueueReply::Ours | QueueReply::Free | QueueReply::Expected(_) => {}
        }
    }

    /// A node that hangs may still register us; the message comes after that.
    fn leave_queue_node(&self, queues: &mut WaitQueues<W, E>) {
        if let Some(queue) = queues.of(self.resource())
            && let Some((node, _)) = queue.queue_node.take()
        {
            queues.tell(self.resource(), Message::Leave(node, ForWhom::Owner));
        }
    }

    // Attempts

    /// The attempt has acquired the lock, and the wait is over.
    pub(crate) fn handle_acquired(&mut self, queues: &mut WaitQueues<W, E>) {
        self.intend_no_more(queues);
        if let Some(Kept { at, number, .. }) = self.kept.take() {
            queues.handle_acquired(self.claim, &self.claim.resources()[at], number);
        }
        if let Some(number) = self.number.take() {
            queues.handle_acquired(self.claim, self.resource(), number);
        }
    }

    /// # Errors
    ///
    /// The wait is over, because it allows no further attempt.
    pub(crate) fn handle_failed(
        &mut self,
        queues: &mut WaitQueues<W, E>,
        attempt: Attempt,
        (failure, mut error): (Failure, E),
        now: Moment,
        random: u64,
    ) -> Result<(), E> {
        self.check_place(queues);
        let taken = match failure {
            Failure::Contended { taken, .. } => Some(taken.unwrap_or(self.at)),
            Failure::Outage(_) | Failure::CutShort => None,
        };
        // That nodes did not answer says nothing about them if the end of the wait cut the attempt short.
        let is_last = attempt.limit < self.terms.node_timeout && self.terms.manner != Manner::Once;
        if is_last && taken.is_none() {
            error = self.reason(queues).0.unwrap_or(error);
        }
        match (self.terms.manner, self.number) {
            (Manner::Once, _) => {
                taken.inspect(|taken| queues.handle_wanted(&self.claim.resources()[*taken]));
                return Err(error);
            }
            (Manner::Pauses, _) => {
                let pause = self.pause(error, random)?;
                if taken.is_some() && now + pause < self.terms.give_up {
                    self.intend(queues, self.claim.all(), pause);
                } else {
                    self.intend_no_more(queues);
                }
            }
            (Manner::InQueue, None) => {
                self.join(queues, self.at, true);
                self.tell_queue(queues, error);
            }
            (Manner::InQueue, Some(number)) if attempt.rollback == Notifies::Next => {
                if let Some(queue) = queues.of(self.resource()) {
                    queue.handle_lost_beside(number);
                }
            }
            (Manner::InQueue, Some(_)) => {
                return self.handle_head_failed(queues, (failure, error), now, random);
            }
        }
        Ok(())
    }

    fn handle_head_failed(
        &mut self,
        queues: &mut WaitQueues<W, E>,
        (failure, error): (Failure, E),
        now: Moment,
        random: u64,
    ) -> Result<(), E> {
        let Some(queue) = queues.of(self.resource()) else {
            return Ok(());
        };
        match failure {
            // Other waiters may allow the nodes enough time.
            Failure::CutShort => {
                self.leave_queues(queues);
                return self.pause(error, random).map(drop);
            }
            Failure::Outage(quarantined) => {
                queue
                    .contender
                    .handle_outage(self.terms.retry, quarantined, now, random);
                self.intend_no_more(queues);
                // A notification may have caused the attempt, and other clients may reach more nodes.
                self.leave_queue_node(queues);
                self.tell_queue(queues, error);
            }
            Failure::Contended {
                taken: Some(taken),
                is_split,
            } if taken != self.at => {
                let resource = &self.claim.resources()[taken];
                // Whoever waits there may have met our keys, and would sleep beside a free lock.
                if is_split {
                    queues.hand_over(resource, None);
                }
                queues.handle_wanted(resource);
                self.keep_none(queues);
                self.place = None;
                self.had_turn = KeySet::EMPTY;
                // All in the same order, so that nobody keeps what another one waits for. The next head of the queue that
                // we leave repeats the attempt, because this resource may be free.
                self.join(queues, self.first_wanted(queues).unwrap_or(taken), true);
                self.error = Some(error);
            }
            Failure::Contended { .. } => {
                queue.contender.handle_lost();
                self.tell_queue(queues, error);
            }
        }
        self.failures = self.failures.saturating_add(1);
        Ok(())
    }

    /// Returns the pause after an attempt that has failed.
    fn pause(&mut self, error: E, random: u64) -> Result<Duration, E> {
        self.failures = self.failures.saturating_add(1);
        let Pause::For(pause) = self.terms.retry.pause(self.failures, random) else {
            return Err(error);
        };
        self.error = Some(error);
        Ok(*self.pause.insert(pause))
    }

    /// Keeps the error of an attempt for the waiters that make none.
    fn tell_queue(&mut self, queues: &mut WaitQueues<W, E>, error: E) {
        self.error = None;
        if let Some(queue) = queues.of(self.resource()) {
            queue.last = Some((self.claim.clone(), error));
        }
    }

    /// Why the caller has no lock: the error of the last attempt at the same names, and who held the lock when the queue
    /// node was asked. Without an error the lock is contended.
    pub(crate) fn reason(&self, queues: &mut WaitQueues<W, E>) -> (Option<E>, Option<FoundValue>) {
        let Some(queue) = self.number.and_then(|_| queues.of(self.resource())) else {
            return (self.error.clone(), None);
        };
        let last = queue
            .last
            .as_ref()
            .filter(|(of, _)| of.name() == self.claim.name());
        let error = self.error.as_ref().or(last.map(|(_, error)| error));
        (error.cloned(), queue.holder.clone())
    }

    // Places and intents

    /// Whether [`leave`](Self::leave) has anything to do.
    pub(crate) fn is_waiting(&self) -> bool {
        self.number.is_some() || self.intent.is_some()
    }

    /// The caller goes without the lock.
    pub(crate) fn leave(&mut self, queues: &mut WaitQueues<W, E>) {
        // First, because the next head may be a reader.
        self.intend_no_more(queues);
        self.leave_queues(queues);
    }

    /// Waits at the end of the queue of this resource from now on, and then leaves the queue from before.
    fn join(&mut self, queues: &mut WaitQueues<W, E>, at: usize, is_wanted: bool) {
        let company = match self.claim {
            Claim::Shared { .. } | Claim::Slot(_) => Company::Others,
            Claim::Exclusive { .. } | Claim::Many { .. } => Company::Nobody,
        };
        let number = queues.join(
            &self.claim.resources()[at],
            self.waker.clone(),
            company,
            is_wanted,
        );
        if let Some(before) = self.number.replace(number) {
            queues.leave(self.resource(), before);
        }
        self.at = at;
    }

    fn leave_queues(&mut self, queues: &mut WaitQueues<W, E>) {
        self.keep_none(queues);
        if let Some(number) = self.number.take() {
            queues.leave(self.resource(), number);
        }
    }

    fn keep_none(&mut self, queues: &mut WaitQueues<W, E>) {
        if let Some(Kept { at, number, .. }) = self.kept.take() {
            queues.leave(&self.claim.resources()[at], number);
        }
    }

    /// Keeps new readers of these keys out until we look again, and of those that we kept them out of before.
    fn intend(&mut self, queues: &mut WaitQueues<W, E>, keys: KeySet, look_again: Duration) {
        if let Claim::Shared { .. } | Claim::Slot(_) = self.claim {
            return;
        }
        let (number, intended) = self
            .intent
            .get_or_insert_with(|| (queues.next_number(), keys));
        *intended = intended.union(keys);
        for resource in self.claim.of(*intended) {
            queues.tell(
                resource,
                Message::Intend(*number, Some(look_again + INTENT_MARGIN)),
            );
        }
    }

    fn intend_no_more(&mut self, queues: &mut WaitQueues<W, E>) {
        if let Some((number, keys)) = self.intent.take() {
            for resource in self.claim.of(keys) {
                queues.tell(resource, Message::Intend(number, None));
            }
        }
    }
}

#[cfg(test)]
mod tests;
