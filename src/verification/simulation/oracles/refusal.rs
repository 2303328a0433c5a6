//! The oracle for refusals. It judges the [`History`] of all calls for one lock. A call has *room*
//! while the other callers' claims leave the lock, or one of its permits, available to it.
//!
//! 1. `Contended` needs a cause: at some moment, the call had no room. Slow or failing nodes are no
//!    such cause.
//! 2. A wait does not time out if it had room during its last [`WAIT_ROUND_TRIPS`], while a quorum
//!    answered. For a reader, those are [`READ_ROUND_TRIPS`].
//! 3. On healthy nodes, a call fails with no other error than `Contended`.
//! 4. On healthy nodes, a try that has room throughout ends within [`TRY_ROUND_TRIPS`].
//!
//! Simultaneous tries leave no room for each other, so these rules would let all of them fail. The
//! [`RefusalOracle`] of the random runs therefore has one more:
//!
//! 5. With healthy nodes and no waiter, the simultaneous tries of all clients get all that is free:
//!    a mutex for one of them, each permit of a semaphore, and a read lock for each.

use std::ops::Range;
use std::sync::Mutex;
use std::time::Duration;

use crate::LockError;
use crate::verification::simulation::rig::locks::LockKind;

/// Covers a late registration, an attempt with a stale fencing token, and the three round trips before
/// its deadline in which a waiter makes way for the next.
const WAIT_ROUND_TRIPS: u32 = 10;
/// After a writer, the waiting readers join client by client, which takes two round trips each.
const READ_ROUND_TRIPS: u32 = 14;
/// Covers a few collisions for a slot, a backoff, and an attempt with a stale fencing token.
const TRY_ROUND_TRIPS: u32 = 12;
const NODE_TIMEOUT: Duration = Duration::from_millis(250);
/// The time without a reply after which a client stops using a node.
const SILENT_AFTER: Duration = Duration::from_secs(1);
/// How long clients can disagree about the queue node after it has begun to hang, or has stalled.
/// Meanwhile a release may notify no waiter, and only a poll finds the free lock.
const DISAGREEMENT: Duration = Duration::from_millis(2250);

/// All calls for one lock, and the state of the nodes meanwhile.
pub(crate) struct History {
    pub(crate) calls: Vec<CallRecord>,
    /// The round trip to a quorum.
    pub(crate) round_trip: Duration,
    /// When the first fault began; `Duration::MAX` if there was none.
    pub(crate) healthy_until: Duration,
    /// The period in which no quorum answered.
    pub(crate) stall: Range<Duration>,
    /// When the queue node began to hang, alone or in the stall; `Duration::MAX` if it did not.
    pub(crate) hung_from: Duration,
}

#[derive(Debug)]
pub(crate) struct CallRecord {
    pub(crate) client: usize,
    pub(crate) demand: Demand,
    /// Zero for a try.
    pub(crate) max_wait: Duration,
    pub(crate) began: Duration,
    pub(crate) returned: Duration,
    pub(crate) ending: Ending,
}

/// What a call needs.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Demand {
    /// All keys whose bits are set.
    Exclusive(u8),
    Read,
    /// One of this many permits.
    Permit(usize),
}

#[derive(Debug)]
pub(crate) enum Ending {
    /// The call has won, and has sent its release at this time.
    Released(Duration),
    Failed(LockError),
    Cancelled,
}

impl History {
    pub(crate) fn violations(&self) -> Vec<String> {
        let judged = self.calls.iter().filter_map(|call| {
            let rule = self.broken_rule(call)?;
            let peak = self.most_rivals(call, &(call.began..call.returned));
            Some(format!("{rule}, beside at most {peak} rivals: {call:?}"))
        });
        judged.collect()
    }

    fn broken_rule(&self, call: &CallRecord) -> Option<&'static str> {
        let whole = call.began..call.returned;
        let is_healthy = call.returned < self.healthy_until;
        match &call.ending {
            Ending::Failed(error) if error.is_contended() && self.has_room(call, &whole) => {
                Some("refused without a cause")
            }
            Ending::Failed(error) if error.is_timeout() && self.has_missed_room(call) => {
                Some("timed out beside room")
            }
            Ending::Failed(error) if is_healthy && !error.is_contended() => {
                Some("reported an outage of healthy nodes")
            }
            Ending::Released(_) | Ending::Failed(_) | Ending::Cancelled => {
                let is_slow = call.returned - call.began > self.round_trip * TRY_ROUND_TRIPS;
                let is_judged = is_healthy && call.max_wait.is_zero();
                (is_judged && is_slow && self.has_room(call, &whole)).then_some("a slow try")
            }
        }
    }

    /// Whether a wait had room during its last round trips, while a quorum answered.
    fn has_missed_room(&self, call: &CallRecord) -> bool {
        let round_trips = match call.demand {
            Demand::Read => READ_ROUND_TRIPS,
            Demand::Exclusive(_) | Demand::Permit(_) => WAIT_ROUND_TRIPS,
        };
        let last = call.returned - self.round_trip * round_trips..call.returned;
        let is_excused = overlap(&last, &self.stall) || self.may_miss_notification(call, &last);
        call.began <= last.start && !is_excused && self.has_room(call, &last)
    }

    /// Whether the client of `call` may have slept through a release in `period`, because the queue
    /// node had begun to hang. That takes a waiter that had registered before, or a client that has had
    /// time to give up on that node, and so waits in a queue that releases do not notify yet.
    fn may_miss_notification(&self, call: &CallRecord, period: &Range<Duration>) -> bool {
        let stalled_for = self.stall.end - self.stall.start;
        let agreed_from = self.hung_from.saturating_add(stalled_for + DISAGREEMENT);
        let hung_for = period.end.saturating_sub(self.hung_from);
        let is_silent = stalled_for.is_zero() && hung_for >= SILENT_AFTER;
        let mut of_client = self.calls.iter().filter(|it| it.client == call.client);
        let has_met_hang = of_client.any(|other| {
            let lasted = other
                .returned
                .saturating_sub(other.began.max(self.hung_from));
            let was_waiting = (other.began..other.returned).contains(&self.hung_from);
            other.began <= period.end && (was_waiting || lasted >= NODE_TIMEOUT)
        });
        overlap(period, &(self.hung_from..agreed_from)) && (is_silent || has_met_hang)
    }

    /// Whether the other callers left room for `call` throughout `period`.
    fn has_room(&self, call: &CallRecord, period: &Range<Duration>) -> bool {
        self.most_rivals(call, period) < call.demand.capacity()
    }

    /// Returns the highest number of other callers that were in the way of `call` at one moment of
    /// `period`.
    fn most_rivals(&self, call: &CallRecord, period: &Range<Duration>) -> usize {
        let others = self.calls.iter().filter(|it| !std::ptr::eq(*it, call));
        let rivals = others.filter(|other| other.demand.competes_with(call.demand));
        let presences = rivals.flat_map(|rival| {
            let kept = self.kept_permit(rival).filter(|_| call.max_wait.is_zero());
            kept.into_iter().chain([self.presence(rival)])
        });
        let presences: Vec<_> = presences.filter(|it| overlap(it, period)).collect();
        let present_at = |moment| presences.iter().filter(|it| it.contains(&moment)).count();
        let arrivals = presences.iter().map(|it| it.start.max(period.start));
        arrivals.map(present_at).max().unwrap_or(0)
    }

    /// Returns the period in which the dealer may keep a second permit for a winner: from its last
    /// attempt until it has left the queue, or has taken back its reservation of another slot. A call
    /// that was quicker than that has neither.
    fn kept_permit(&self, call: &CallRecord) -> Option<Range<Duration>> {
        let direct = self.round_trip * if call.max_wait.is_zero() { 2 } else { 1 };
        let has_won = matches!(call.ending, Ending::Released(_));
        (has_won && call.returned - call.began > direct)
            .then(|| call.returned - self.round_trip..call.returned + self.round_trip)
    }

    /// Returns the period in which a caller needs room: from its call until its release, rollback or
    /// leave has reached the nodes, and the news of that has reached the other clients.
    fn presence(&self, call: &CallRecord) -> Range<Duration> {
        let sent = match call.ending {
            Ending::Released(sent) => sent,
            Ending::Failed(_) | Ending::Cancelled => call.returned,
        };
        let in_flight = sent..sent + self.round_trip;
        if overlap(&in_flight, &self.stall) {
            call.began..self.stall.end + self.round_trip
        } else {
            call.began..in_flight.end
        }
    }
}

impl Demand {
    fn competes_with(self, other: Self) -> bool {
        match (self, other) {
            (Self::Exclusive(keys), Self::Exclusive(others)) => keys & others != 0,
            (Self::Read, Self::Read) => false,
            (Self::Exclusive(_) | Self::Read | Self::Permit(_), _) => true,
        }
    }

    /// The number of rivals that leaves no room.
    fn capacity(self) -> usize {
        match self {
            Self::Exclusive(_) | Self::Read => 1,
            Self::Permit(permits) => permits,
        }
    }
}

fn overlap(one: &Range<Duration>, other: &Range<Duration>) -> bool {
    one.start <= other.end && other.start < one.end
}

/// What the clients try for in each round. A round leaves refused clients behind, which remember in
/// the next round that the lock was wanted. The readers use the name of the mutex.
pub(crate) const ROUNDS: [LockKind; 5] = [
    LockKind::Mutex,
    LockKind::Mutex,
    LockKind::Reader,
    LockKind::Permit,
    LockKind::Permit,
];

/// Judges rounds of simultaneous tries.
#[derive(Default)]
pub(crate) struct RefusalOracle(Mutex<Tally>);

/// The tries of the current round, and how many of them have succeeded.
#[derive(Default)]
struct Tally {
    tries: usize,
    granted: usize,
}

impl RefusalOracle {
    /// Records the results of one client in the current round.
    pub(crate) fn handle_tries(&self, tries: usize, granted: usize) {
        let mut tally = self.0.lock().unwrap();
        tally.tries += tries;
        tally.granted += granted;
    }

    /// Ends a round of tries. Returns the violation, if there is one.
    pub(crate) fn end_round(&self, kind: LockKind) -> Option<String> {
        let Tally { tries, granted } = std::mem::take(&mut *self.0.lock().unwrap());
        let free = kind.holders_max().min(tries);
        (granted < free).then(|| {
            format!("{tries} tries got {granted} of {free} free locks ({kind:?}), although nobody waited")
        })
    }
}
