//! Bursts: the simultaneous tries of one client for a read lock or a semaphore that is marked as
//! wanted.
//!
//! The tries of a burst could hold the lock together, so they must not refuse each other. But if
//! each asked the nodes, a flood of tries for a full semaphore would overload them. So only the
//! first try makes an [inquiry](super::inquiry) and an attempt, and the others sleep:
//!
//! | a try of the burst | the sleeping tries |
//! |---|---|
//! | has acquired a read lock | all attempt |
//! | has acquired a permit | [`FOLLOWERS_PER_FREE_PERMIT`] attempt |
//! | has acquired either, but the lock is still marked as wanted | all give way |
//! | has failed | all give way |
//! | is cancelled | one takes its place |
//!
//! Further attempts depend on successes, and not on the number of free permits, because the bursts
//! of many clients would all count the same permits.
//!
//! With distant nodes, sleepers run out of time before an attempt has failed. The lock is then no
//! longer marked, and the next tries all attempt at once. That must not happen in many clients
//! together. Simultaneous inquiries learn of the same free slot, so each burst that did not get this
//! slot marks the lock again.
//!
//! `src/lease/burst_place.rs` executes the steps.

use std::collections::{BTreeMap, HashMap, HashSet};

use super::queue::FOLLOWERS_PER_FREE_PERMIT;
use super::queues::WaitQueues;
use crate::types::{Claim, Moment, Resource};

/// The bursts of one client. `W` is the handle that wakes a try.
pub(super) struct Bursts<W> {
    open: HashMap<Resource, Burst<W>>,
    /// The tries that may attempt, and have not been polled since. Their burst may be over.
    admitted: HashSet<u64>,
}

struct Burst<W> {
    /// The number of its first try. Outcomes from an earlier burst do not count, or the attempts in
    /// flight would add up.
    id: u64,
    /// When the latest attempt must have ended. From then on, a new try starts a new burst, because
    /// a caller may keep its future without polling it.
    due: Moment,
    sleeping: BTreeMap<u64, W>,
    /// The semaphore slot that the inquiry has reported, until a try of this burst acquires it.
    missed_slot: Option<usize>,
}

/// The state of one try in its burst.
#[derive(Debug)]
pub struct BurstMember<'a> {
    claim: &'a Claim,
    status: Status,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Status {
    Outside,
    Sleeping {
        burst: u64,
        number: u64,
        until: Moment,
    },
    Attempting {
        burst: u64,
    },
}

/// The next action of a try that may belong to a burst.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BurstStep {
    /// Make the attempt, then call [`BurstMember::handle_acquired`] or
    /// [`BurstMember::handle_failed`].
    Attempt,
    /// Sleep until this time, or until woken, and then ask again.
    Sleep(Moment),
    /// Count the attempt as refused, without making it.
    GiveWay,
}

impl<W> Default for Bursts<W> {
    fn default() -> Self {
        Self {
            open: HashMap::new(),
            admitted: HashSet::new(),
        }
    }
}

impl<W> Bursts<W> {
    /// Records the semaphore slot that an inquiry has reported.
    pub(super) fn handle_reported_slot(&mut self, resource: &Resource, slot: Option<usize>) {
        if let Some(burst) = self.open.get_mut(resource) {
            burst.missed_slot = slot;
        }
    }
}

impl<'a> BurstMember<'a> {
    pub fn new(claim: &'a Claim) -> Self {
        Self {
            claim,
            status: Status::Outside,
        }
    }

    /// Whether the try belongs to a burst, so that its outcome concerns other tries.
    pub fn is_in_burst(&self) -> bool {
        self.status != Status::Outside
    }

    /// Returns the next step of a try whose time limit ends at `deadline`.
    pub fn next_step<W: Clone, E>(
        &mut self,
        queues: &mut WaitQueues<W, E>,
        waker: impl FnOnce() -> W,
        deadline: Moment,
        now: Moment,
    ) -> BurstStep {
        let (burst, number, until) = match self.status {
            Status::Outside => return self.join(queues, waker, deadline, now),
            Status::Attempting { .. } => return BurstStep::Attempt,
            Status::Sleeping {
                burst,
                number,
                until,
            } => (burst, number, until),
        };
        if now < until {
            if queues.bursts.admitted.remove(&number) {
                self.status = Status::Attempting { burst };
                return BurstStep::Attempt;
            }
            if self.burst_mut(queues, burst).is_some() {
                return BurstStep::Sleep(until);
            }
        }
        self.leave(queues, now);
        BurstStep::GiveWay
    }

    fn join<W: Clone, E>(
        &mut self,
        queues: &mut WaitQueues<W, E>,
        waker: impl FnOnce() -> W,
        deadline: Moment,
        now: Moment,
    ) -> BurstStep {
        let resource = self.claim.first_resource();
        if !self.claim.can_share() || queues.has_local_waiter(resource) {
            return BurstStep::Attempt;
        }
        let number = queues.next_number();
        let node_timeout = queues.limiter.node_timeout;
        let open = queues.bursts.open.get_mut(resource);
        if let Some(burst) = open.filter(|burst| now < burst.due) {
            // Leave time for the attempt, which would otherwise fail as if the nodes were down.
            let needed = queues.limiter.attempt_time().max(node_timeout / 2);
            let until = deadline.min(now + node_timeout.saturating_sub(needed));
            // With a sleeper for each permit, the burst has more tries than can succeed. One of
            // them fails and marks the lock, so that the next flood is a burst too.
            let is_full = self
                .claim
                .as_slot()
                .is_some_and(|slot| burst.sleeping.len() >= slot.semaphore.slot_keys().len());
            if until <= now || is_full {
                return BurstStep::GiveWay;
            }
            burst.sleeping.insert(number, waker());
            self.status = Status::Sleeping {
                burst: burst.id,
                number,
                until,
            };
            return BurstStep::Sleep(until);
        }
        if queues.wanted.contains(resource) {
            let burst = Burst {
                id: number,
                due: now + node_timeout,
                sleeping: BTreeMap::new(),
                missed_slot: None,
            };
            queues.bursts.open.insert(resource.clone(), burst);
            self.status = Status::Attempting { burst: number };
        }
        BurstStep::Attempt
    }

    /// Handles a successful attempt. For a semaphore, `acquired` names the slot.
    pub fn handle_acquired<W: Clone, E>(
        &mut self,
        queues: &mut WaitQueues<W, E>,
        acquired: &Claim,
        now: Moment,
    ) {
        // Unless the queue node has reported the lock free, other clients may be waiting for it.
        if queues.wanted.contains(self.claim.first_resource()) {
            return self.end_burst(queues);
        }
        let Some(slot) = acquired.as_slot() else {
            return self.admit(queues, usize::MAX, now);
        };
        if let Status::Attempting { burst } = self.status
            && let Some(burst) = self.burst_mut(queues, burst)
        {
            burst.missed_slot.take_if(|missed| *missed == slot.number);
        }
        self.admit(queues, FOLLOWERS_PER_FREE_PERMIT, now);
    }

    /// Handles a failed attempt. Marks the lock whatever the cause, because an attempt that loses
    /// the reported slot may run out of time before it is refused.
    pub fn handle_failed<W: Clone, E>(&mut self, queues: &mut WaitQueues<W, E>) {
        queues.mark_wanted_by_others(self.claim.first_resource());
        self.end_burst(queues);
    }

    /// Leaves the burst without an outcome. If the try had its turn, the next one gets it.
    pub fn leave<W: Clone, E>(&mut self, queues: &mut WaitQueues<W, E>, now: Moment) {
        if let Status::Sleeping { burst, number, .. } = self.status
            && !queues.bursts.admitted.remove(&number)
        {
            if let Some(burst) = self.burst_mut(queues, burst) {
                burst.sleeping.remove(&number);
            }
            self.status = Status::Outside;
        }
        self.admit(queues, 1, now);
    }

    /// Leaves the burst, and lets up to `most` sleeping tries attempt. The burst ends with its last
    /// sleeper, or a steady stream of tries would keep waiting for each other's round trips.
    fn admit<W: Clone, E>(&mut self, queues: &mut WaitQueues<W, E>, most: usize, now: Moment) {
        let Some(mut burst) = self.take_burst(queues) else {
            return;
        };
        if burst.sleeping.is_empty() && burst.missed_slot.is_some() {
            queues.mark_wanted_by_others(self.claim.first_resource());
        }
        for (number, waker) in std::iter::from_fn(|| burst.sleeping.pop_first()).take(most) {
            queues.bursts.admitted.insert(number);
            queues.woken.push(waker);
        }
        if !burst.sleeping.is_empty() {
            burst.due = now + queues.limiter.node_timeout;
            let resource = self.claim.first_resource().clone();
            queues.bursts.open.insert(resource, burst);
        }
    }

    fn end_burst<W: Clone, E>(&mut self, queues: &mut WaitQueues<W, E>) {
        if let Some(burst) = self.take_burst(queues) {
            queues.woken.extend(burst.sleeping.into_values());
        }
    }

    /// Leaves the burst, and removes it from the open ones. Returns `None` if it is over.
    fn take_burst<W, E>(&mut self, queues: &mut WaitQueues<W, E>) -> Option<Burst<W>> {
        let id = match std::mem::replace(&mut self.status, Status::Outside) {
            Status::Outside => return None,
            Status::Sleeping { burst, .. } | Status::Attempting { burst } => burst,
        };
        self.burst_mut(queues, id)?;
        queues.bursts.open.remove(self.claim.first_resource())
    }

    /// Returns the burst with this `id`; `None` if it is over.
    fn burst_mut<'q, W, E>(
        &self,
        queues: &'q mut WaitQueues<W, E>,
        id: u64,
    ) -> Option<&'q mut Burst<W>> {
        let open = queues.bursts.open.get_mut(self.claim.first_resource());
        open.filter(|burst| burst.id == id)
    }
}

#[cfg(test)]
mod tests;
