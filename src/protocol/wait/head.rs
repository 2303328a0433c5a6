//! The contender: decides what the head of a wait queue does next. The head attempts on all nodes, registers
//! on the queue node, or sleeps.
//!
//! If a host has died or stands still, and the node still takes its connections for alive, a release may notify
//! one of its clients in vain. The next client that [looks](super::looks) then takes the lock.

use std::time::Duration;

use crate::protocol::{LOOK_AGAIN, Pause, Retry};
use crate::types::{Moment, Notifies, QueueReply, Ticket};

/// After the holder's TTL has passed on one node, the keys on other nodes need a moment to expire as well.
const EXPIRY_MARGIN: Duration = Duration::from_millis(2);
/// Clients that wait for the end of one TTL wake up spread over this time, not all at once.
const EXPIRY_JITTER: Duration = Duration::from_millis(8);

/// About how long a waiter sleeps at most while nodes are in quarantine, which may end early.
const QUARANTINED_MAX: Duration = Duration::from_secs(1);

/// How many clients look as soon as the holder's TTL has passed. Of a thousand, the others need not; the first may
/// be gone.
const LOOK_FIRST: usize = 3;

/// When the queue moves to another node, this many clients register there at once. The others, who
/// may be thousands, do so within a second.
const REGISTER_FIRST: usize = 10;

/// How soon a client looks again that no node can notify, for itself and for each client before it. The lock
/// has then mostly moved on by one of them.
const LOOK_ALONE: Duration = Duration::from_millis(5);
/// The longest pause of the first in line: others wait a node timeout for it, 250 ms by default.
const LOOK_FIRST_AGAIN: Duration = Duration::from_millis(200);
/// A lock that is held for long is looked at more rarely, so that it is free for at most this part of the time
/// for which it was held.
const FREE_PART: u32 = 8;

/// What the head does next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Plan {
    /// Attempt the lock on all nodes.
    Attempt,
    /// Ask only the queue node: join its queue, and learn whether the lock is free.
    Register(Notifies),
    /// Sleep until this time, unless notified.
    Sleep(Moment),
}

/// Who has said that the lock is free.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Prompt {
    Nobody,
    /// The queue node, when it was asked.
    QueueNode,
    /// A release: the node notified us, or a holder of this process handed the lock over.
    Release,
}

/// The wait of one process for a lock. The contender belongs to the wait queue: when the head leaves, the
/// next waiter becomes head and inherits its progress.
#[derive(Clone, Debug)]
pub(super) struct Contender {
    /// The action after the sleep: an attempt, or to register.
    next: Plan,
    /// Until when the head sleeps; the beginning of time if it does not.
    sleeps_until: Moment,
    ticket: Option<Ticket>,
    /// Whether a notification has arrived since the last attempt began.
    is_notified: bool,
    /// What prompted the last attempt.
    prompt: Prompt,
    /// How many attempts in a row have failed without a look that found the lock held.
    failures: u32,
    /// How many clients were before this one when it last looked at a lock that was held; `None` if it has not
    /// since its last attempt.
    ahead: Option<usize>,
    /// Since when there have been as many.
    ahead_since: Moment,
    /// Whether we were told that we are the first, and have not looked since.
    is_told_first: bool,
}

impl Contender {
    /// `is_wanted` says whether other clients are known to want the lock. An attempt outside the queue would
    /// then fail, or be unfair.
    pub(super) fn new(is_wanted: bool) -> Self {
        let next = if is_wanted {
            Plan::Register(Notifies::Next)
        } else {
            Plan::Attempt
        };
        Self {
            next,
            sleeps_until: Moment::default(),
            ticket: None,
            is_notified: false,
            prompt: Prompt::Nobody,
            failures: 0,
            ahead: None,
            ahead_since: Moment::default(),
            is_told_first: false,
        }
    }

    /// Returns the next action. Without an input in between, calls at the same time return the same action.
    pub(super) fn plan(&self, now: Moment) -> Plan {
        if self.is_notified {
            Plan::Attempt
        } else if now < self.sleeps_until {
            Plan::Sleep(self.sleeps_until)
        } else {
            self.next
        }
    }

    fn set_next(&mut self, next: Plan, sleeps_until: Moment) {
        (self.next, self.sleeps_until) = (next, sleeps_until);
    }

    pub(super) fn ticket(&self) -> Option<&Ticket> {
        self.ticket.as_ref()
    }

    /// Takes an earlier place in the queue, unless there is one already.
    pub(super) fn come_back(&mut self, ticket: Option<Ticket>) {
        self.ticket = self.ticket.take().or(ticket);
    }

    /// Whether an attempt is under way, or is the next action.
    pub(super) fn is_attempting(&self) -> bool {
        self.is_notified || (self.next == Plan::Attempt && self.sleeps_until == Moment::default())
    }

    /// Whether the queue node is being asked, or is about to be.
    pub(super) fn is_registering(&self) -> bool {
        !self.is_notified
            && matches!(self.next, Plan::Register(_))
            && self.sleeps_until == Moment::default()
    }

    /// Whether the lock was released for us, and the attempt has not begun.
    pub(super) fn is_notified(&self) -> bool {
        self.is_notified
    }

    /// Whether somebody has said that it is our turn: the queue node, or a waiter of this process before us.
    pub(super) fn is_prompted(&self) -> bool {
        self.prompt != Prompt::Nobody
    }

    /// Whether the last attempt was for a lock that a release had left to us.
    pub(super) fn is_for_a_release(&self) -> bool {
        self.prompt == Prompt::Release
    }

    /// The next attempt begins. Until its outcome is handled, the next action is an attempt: when the head is
    /// dropped midway, the next waiter repeats the attempt, so that the notification is not wasted.
    pub(super) fn handle_attempt(&mut self) {
        if self.is_notified {
            self.prompt = Prompt::Release;
        }
        self.is_notified = false;
        self.ahead = None;
        self.set_next(Plan::Attempt, Moment::default());
    }

    /// The attempt failed because others hold the lock.
    pub(super) fn handle_lost(&mut self) {
        self.failures = self.failures.saturating_add(1);
        let notifies = if self.is_prompted() {
            Notifies::Nobody
        } else {
            Notifies::Next
        };
        self.prompt = Prompt::Nobody;
        self.set_next(Plan::Register(notifies), Moment::default());
    }

    /// The notification was for a slot that this client has no use for, and was passed on.
    pub(super) fn handle_passed_on(&mut self) {
        self.is_notified = false;
        self.set_next(Plan::Register(Notifies::Next), Moment::default());
    }

    /// The attempt failed for another reason, or there is no node to register on. `quarantined` is how long a
    /// quarantine will keep a quorum away: thousands may wait for its end, and wake up spread out. It may end
    /// earlier.
    pub(super) fn handle_outage(
        &mut self,
        retry: Retry,
        quarantined: Duration,
        now: Moment,
        random: u64,
    ) {
        self.prompt = Prompt::Nobody;
        self.failures = self.failures.saturating_add(1);
        let quarantined = quarantined.min(QUARANTINED_MAX);
        let spread = quarantined + share(quarantined / 3, random);
        let pause = pause(retry, self.failures, random).max(spread);
        self.set_next(Plan::Attempt, now + pause);
    }

    /// The queue node has said how many clients wait before us for a lock that others hold.
    pub(super) fn handle_place(&mut self, ahead: usize, now: Moment) {
        if self.ahead != Some(ahead) {
            self.ahead = Some(ahead);
            self.ahead_since = now;
        }
    }

    /// The queue node says that nobody waits before us any more. From now on it is us who look often.
    pub(super) fn handle_first(&mut self, now: Moment, random: u64) {
        // An answer that is under way may say otherwise.
        self.is_told_first = true;
        self.sleeps_until = self.sleeps_until.min(now + within(LOOK_AGAIN, random));
    }

    pub(super) fn is_behind_others(&self) -> bool {
        self.ahead.is_some_and(|ahead| ahead > 0)
    }

    /// How soon we look again if no node can notify us.
    pub(super) fn look_alone(&self, now: Moment) -> Duration {
        let Some(ahead) = self.ahead else {
            return LOOK_ALONE;
        };
        let by_place = LOOK_ALONE * u32::try_from(ahead + 1).unwrap_or(u32::MAX);
        let by_time = self.ahead_since.until(now) / FREE_PART;
        let longest = if ahead == 0 {
            LOOK_FIRST_AGAIN
        } else {
            LOOK_AGAIN
        };
        by_place.max(by_time).min(longest)
    }

    /// The queue node has added us to the queue. `look_again` is how long we sleep at most.
    pub(super) fn handle_registered(
        &mut self,
        reply: QueueReply,
        ticket: Ticket,
        look_again: Duration,
        now: Moment,
        random: u64,
    ) {
        self.ticket = Some(ticket);
        let look_again = if std::mem::take(&mut self.is_told_first) {
            look_again.min(LOOK_AGAIN)
        } else {
            look_again
        };
        let wait = match reply {
            QueueReply::Ours => {
                self.prompt = Prompt::QueueNode;
                return self.set_next(Plan::Attempt, Moment::default());
            }
            QueueReply::Free => {
                // Another client was faster and will notify us. Or this node alone lacks the key of the lock,
                // and would say so again at once.
                let pause = pause(Retry::fifo(), self.failures, random);
                return self.set_next(Plan::Register(Notifies::Next), now + pause);
            }
            QueueReply::Expected(wait) | QueueReply::Others(wait) => just_after(wait, random),
            QueueReply::Endless => Duration::MAX,
        };
        self.failures = 0;
        let is_next = self.ahead == Some(0);
        let looks_first = self.ahead.is_some_and(|ahead| ahead < LOOK_FIRST);
        let is_exact = looks_first || matches!(reply, QueueReply::Expected(_));
        let sleep = if is_exact && wait <= look_again {
            wait
        } else {
            within(look_again, random)
        };
        // The first in line also attempts now and then, because the queue node alone may have a key of somebody who has
        // gone: a client that ended while that node hung could not release it there.
        let next = if is_next && self.ahead_since.until(now) >= LOOK_AGAIN {
            Plan::Attempt
        } else {
            Plan::Register(Notifies::Next)
        };
        self.set_next(next, now + sleep);
    }

    /// The queue node could not be asked, the connection is gone on which it would have notified us, or another node
    /// keeps the queue now.
    pub(super) fn handle_queue_lost(&mut self, now: Moment, random: u64) {
        // After a while, the first in line attempts next, and waits there all the same.
        if matches!(self.next, Plan::Register(_)) || self.ahead.is_some() {
            let sleeps_until = if self.ahead.is_some_and(|ahead| ahead >= REGISTER_FIRST) {
                now + share(LOOK_AGAIN, random)
            } else {
                Moment::default()
            };
            self.set_next(Plan::Register(Notifies::Next), sleeps_until);
        }
    }

    /// The head has given up, and the next one looks for itself.
    pub(super) fn handle_new_head(&mut self) {
        if self.sleeps_until != Moment::default() {
            self.set_next(Plan::Register(Notifies::Next), Moment::default());
        }
    }

    /// The lock was released, by this process or another, and it is our turn.
    pub(super) fn handle_notified(&mut self) {
        self.is_notified = true;
    }
}

/// A duration between half of the longest and the longest.
fn within(longest: Duration, random: u64) -> Duration {
    longest / 2 + share(longest / 2, random)
}

/// When to look after a time that a node has told.
fn just_after(wait: Duration, random: u64) -> Duration {
    wait + EXPIRY_MARGIN + share(EXPIRY_JITTER, random)
}

fn pause(retry: Retry, attempt: u32, random: u64) -> Duration {
    match retry.pause(attempt.max(1), random) {
        Pause::For(pause) => pause,
        // The FIFO strategy never gives up.
        Pause::GiveUp => LOOK_AGAIN,
    }
}

/// A duration between zero and `whole`.
fn share(whole: Duration, random: u64) -> Duration {
    pause(Retry::exponential(whole, whole), 1, random)
}

#[cfg(test)]
mod tests;
