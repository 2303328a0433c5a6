//! The wait queue: the waiters of one lock in one process. The queue decides which waiter is the head, and
//! when the lock is handed over within the process without going through the queue on a node.
//!
//! When a process gets the lock, its turn begins: the lock goes to each waiter that is there already. Whoever
//! comes later waits for the next turn, behind the processes that wait. So nobody waits for more than two
//! locks of any other task.
//!
//! Where others may have the lock as well, readers and the owners of permits, those whose turn it is attempt
//! at the same time, beside the head.
//!
//! A caller may keep its future without polling it. A head that is not polled within a node timeout
//! after it was woken is stalled, and the waiters behind it remove it from the queue.

use std::collections::BTreeMap;

use super::head::Contender;
use super::polling::RANK_MAX;
use crate::types::{Claim, Epoch, FoundValue, Moment, NodeId, Notifies};

/// How many waiters follow one that has found a permit free: more may be, and are found within a few round
/// trips.
const FOLLOWERS: usize = 2;

/// The waiters, first come, first served. `W` is the means to wake a waiter up, and `E` the error of an attempt.
#[derive(Debug)]
pub(super) struct WaitQueue<W, E> {
    /// The waiters by number; the number grows with each waiter that joins.
    waiters: BTreeMap<u64, Waiting<W>>,
    /// The contender of the head. The next head inherits it.
    pub(super) contender: Contender,
    /// The queue node, and the connection, where a head has registered. The client may stay registered there
    /// until the wait queue is empty or a head registers elsewhere.
    pub(super) queue_node: Option<(NodeId, Epoch)>,
    /// How the last attempt of a head failed, and at what.
    pub(super) last: Option<(Claim, E)>,
    /// Who held the lock when a head last registered.
    pub(super) holder: Option<FoundValue>,
    /// The slot of a semaphore that was last said to be free, for the next attempt of the head.
    pub(super) free_slot: Option<usize>,
    /// Whether readers had the lock when the head last looked.
    pub(super) is_read: bool,
    /// The lock may be handed over to waiters with a lower number. A new queue has no turn, whoever was in it
    /// before.
    turn_until: u64,
    /// Whether no other client waits before this one, so that the next release is for the head.
    is_next: bool,
    /// How many releases are being queued for waiters of this process.
    promised: usize,
}

#[derive(Debug)]
struct Waiting<W> {
    waker: W,
    company: Company,
    beside: Beside,
    /// When its present step ends, so that a timer or a reply wakes it.
    due: Moment,
    /// Whether it was woken as head since that step began.
    is_woken: bool,
}

/// What the other waiters know of the head's progress.
#[derive(Clone, Copy, Debug)]
pub(super) struct Head {
    pub(super) number: u64,
    /// When it was woken, or will be at the latest.
    pub(super) due: Moment,
    pub(super) is_woken: bool,
}

/// Who else may have the lock at the same time as a waiter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Company {
    Nobody,
    Others,
}

/// What a waiter does beside the head.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Beside {
    Waits,
    /// It may attempt once: at the slot of a semaphore that was released, or at any.
    MayAttempt(Option<usize>),
    Attempts(Option<usize>),
}

/// The effect of a waiter's leaving on the others.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum AfterLeaving<W> {
    /// The waiter was not the head, so nothing changes.
    SameHead,
    /// This waiter is the head now.
    NewHead(W),
    /// No waiter is left.
    Empty,
}

impl<W: Clone, E> WaitQueue<W, E> {
    /// `is_wanted` as for [`Contender::new`].
    pub(super) fn new(is_wanted: bool) -> Self {
        Self {
            waiters: BTreeMap::new(),
            contender: Contender::new(is_wanted),
            queue_node: None,
            last: None,
            holder: None,
            free_slot: None,
            is_read: false,
            turn_until: 0,
            is_next: false,
            promised: 0,
        }
    }

    pub(super) fn join(&mut self, number: u64, waker: W, company: Company) {
        let waiting = Waiting {
            waker,
            company,
            beside: Beside::Waits,
            due: Moment::NEVER,
            is_woken: false,
        };
        self.waiters.insert(number, waiting);
    }

    pub(super) fn is_head(&self, number: u64) -> bool {
        self.waiters.keys().next() == Some(&number)
    }

    pub(super) fn contains(&self, number: u64) -> bool {
        self.waiters.contains_key(&number)
    }

    /// How many waiters come before this one, up to [`RANK_MAX`].
    pub(super) fn rank(&self, number: u64) -> usize {
        self.waiters.range(..number).take(RANK_MAX).count()
    }

    /// A waiter was polled, and begins a step that ends at `due` at the latest.
    pub(super) fn handle_step(&mut self, number: u64, due: Moment) {
        if let Some(waiting) = self.waiters.get_mut(&number) {
            waiting.due = due;
            waiting.is_woken = false;
        }
    }

    /// The head is woken before its step has ended. Returns the second waiter, which has to be woken
    /// too, so that it checks the head.
    pub(super) fn handle_head_woken(&mut self) -> Option<W> {
        self.waiters.values_mut().next()?.is_woken = true;
        self.wakers().nth(1).cloned()
    }

    /// The head's time to be polled begins again.
    pub(super) fn restart_head(&mut self, now: Moment) {
        if let Some(head) = self.waiters.values_mut().next() {
            head.due = now;
        }
    }

    /// Returns the progress of the head, if that is another waiter than `checker`. The first check
    /// after a wake-up records the time of it.
    pub(super) fn check_head(&mut self, checker: u64, now: Moment) -> Option<Head> {
        let (number, head) = self.waiters.range_mut(..checker).next()?;
        if head.is_woken {
            head.due = head.due.min(now);
        }
        Some(Head {
            number: *number,
            due: head.due,
            is_woken: head.is_woken,
        })
    }

    /// The means to wake the head; `None` if nobody waits.
    pub(super) fn head(&self) -> Option<W> {
        self.wakers().next().cloned()
    }

    pub(super) fn wakers(&self) -> impl Iterator<Item = &W> {
        self.waiters.values().map(|waiting| &waiting.waker)
    }

    /// A waiter leaves. If it was the head, the next waiter becomes head and inherits its progress.
    pub(super) fn handle_left(&mut self, number: u64) -> AfterLeaving<W> {
        let was_head = self.is_head(number);
        self.waiters.remove(&number);
        let Some(head) = self.waiters.values().next() else {
            return AfterLeaving::Empty;
        };
        if !was_head {
            return AfterLeaving::SameHead;
        }
        // It may go in with the readers, or has to keep new ones out itself.
        if self.is_read {
            self.contender.handle_new_head();
        }
        AfterLeaving::NewHead(head.waker.clone())
    }

    /// A waiter has acquired the lock. After the head, the next one begins anew, behind waiters of other
    /// processes that came in the meantime.
    pub(super) fn handle_acquired(&mut self, number: u64) -> AfterLeaving<W> {
        if number >= self.turn_until {
            let last = self.waiters.last_key_value();
            self.turn_until = last.map_or(0, |(last, _)| last + 1);
        }
        let gone = self.handle_left(number);
        if let AfterLeaving::NewHead(_) = gone {
            self.is_next = false;
            self.contender = Contender::new(true);
        }
        gone
    }

    /// How many may follow a waiter that has acquired a permit, and is about to leave. A permit that a release
    /// had left to it says nothing about others.
    pub(super) fn followers(&self, number: u64) -> usize {
        let waiting = self.waiters.get(&number);
        let was_released = match waiting.map(|waiting| waiting.beside) {
            Some(Beside::Attempts(slot)) => slot.is_some(),
            Some(Beside::Waits | Beside::MayAttempt(_)) | None => self.contender.is_for_a_release(),
        };
        if was_released { 0 } else { FOLLOWERS }
    }

    /// Others have the lock, and do not keep these waiters from it: at most so many whose turn it is, up to
    /// the first that wants the lock alone. Returns those who attempt now.
    pub(super) fn let_in(&mut self, most: usize) -> Vec<W> {
        let head = self.waiters.values().next();
        if head.is_none_or(|head| head.company == Company::Nobody) {
            return Vec::new();
        }
        // In one go, because thousands of readers may wait.
        let ready: Vec<u64> = self.ready().take(most).collect();
        let woken = ready
            .into_iter()
            .filter_map(|number| self.let_in_one(number, None));
        woken.collect()
    }

    /// Those whose turn it is, and that do not attempt yet.
    fn ready(&self) -> impl Iterator<Item = u64> {
        let head = self.ready_head();
        // A head that asks the queue node may find another permit there.
        let (first, last) = if self.contender.is_registering() {
            (None, head)
        } else {
            (head, None)
        };
        first.into_iter().chain(self.ready_beside()).chain(last)
    }

    fn let_in_one(&mut self, number: u64, slot: Option<usize>) -> Option<W> {
        if self.is_head(number) {
            self.free_slot = slot;
            self.contender.handle_notified();
            return self.head();
        }
        let waiting = self.waiters.get_mut(&number)?;
        waiting.beside = Beside::MayAttempt(slot);
        Some(waiting.waker.clone())
    }

    /// The head, if it is its turn and it does not attempt.
    fn ready_head(&self) -> Option<u64> {
        let is_ready = (self.is_in_turn() || self.is_next) && !self.contender.is_attempting();
        let head = self.waiters.keys().next().copied();
        head.filter(|_| is_ready)
    }

    /// The others whose turn it is, who may have the lock beside the head, and do not attempt.
    fn ready_beside(&self) -> impl Iterator<Item = u64> {
        self.waiters
            .range(..self.turn_until)
            .take_while(|(_, waiting)| waiting.company == Company::Others)
            .skip(1)
            .filter(|(_, waiting)| waiting.beside == Beside::Waits)
            .map(|(number, _)| *number)
    }

    /// Whether a waiter may attempt beside the head now. It does so once, at the slot that is returned, or at
    /// any.
    pub(super) fn take_attempt(&mut self, number: u64) -> Option<Option<usize>> {
        let waiting = self.waiters.get_mut(&number)?;
        let Beside::MayAttempt(slot) = waiting.beside else {
            return None;
        };
        waiting.beside = Beside::Attempts(slot);
        Some(slot)
    }

    /// The attempt beside the head has failed.
    pub(super) fn handle_lost_beside(&mut self, number: u64) {
        if let Some(waiting) = self.waiters.get_mut(&number) {
            waiting.beside = Beside::Waits;
        }
    }

    /// Whether the head was there when the turn of this process began.
    fn is_in_turn(&self) -> bool {
        self.waiters
            .keys()
            .next()
            .is_some_and(|head| *head < self.turn_until)
    }

    /// No other client waits before this one.
    pub(super) fn handle_next(&mut self) {
        self.is_next = true;
    }

    /// The lock is about to be released in this process. Returns whether the release notifies the next
    /// client. `Nobody` promises the lock to a waiter here, and `handle_handed_over` redeems that.
    ///
    /// A waiter that attempts already gets nothing: a semaphore may have several releases at once, and whoever
    /// wins one slot would leave the other one free beside the waiters of other processes.
    pub(super) fn notifies(&mut self) -> Notifies {
        if self.ready().count() <= self.promised {
            return Notifies::Next;
        }
        self.promised += 1;
        Notifies::Nobody
    }

    /// The release was queued and notified nobody, so a waiter may queue its attempt behind it: the one that
    /// is returned. `None` if nobody waits.
    pub(super) fn handle_handed_over(&mut self, slot: Option<usize>) -> Option<W> {
        self.promised = self.promised.saturating_sub(1);
        let next = self.ready().next();
        if let Some(waiter) = next.and_then(|number| self.let_in_one(number, slot)) {
            return Some(waiter);
        }
        self.free_slot = slot;
        self.contender.handle_notified();
        self.head()
    }
}

#[cfg(test)]
mod tests;
