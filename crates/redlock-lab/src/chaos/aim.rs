//! Aimed faults, which hit an instance of the service while it holds a lock. The dangerous moment
//! is too short for a fault at a fixed time to find it. Does no IO.
//!
//! Aimed faults take turns, so that other instances are left to take the lock over. The *successor*
//! is the instance with the first conflicting hold after the lock has expired.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use redlock_console::clock::nanos;
use redlock_testing::support::Random;

use super::plan::{FAULTS_MAX, FaultOrigin};
use super::run_log::{AppliedFault, RunLog};
use super::scenario::{Aim, ClientFault, FaultKind, Scenario, Timing, Until, fault_phase_end};
use super::service::hold::{Access, ObservedHold};
use super::service::locks::ObservedLocks;
use super::service::log::SETTLE_TIME;

/// How long a fault waits for one of the locks that have had the least fault time, before it accepts
/// any lock. Otherwise a busy lock would attract all faults.
const PATIENCE: Duration = Duration::from_secs(1);
/// The assumed length of a hold until one has been released. If faults hit the beginning of each
/// hold instead, no hold would end, and the length would stay unknown.
const UNKNOWN_LENGTH: Duration = Duration::from_secs(1);
/// How far the position within the hold advances with each repetition of a fault. Steps of the
/// golden ratio cover the hold evenly, where a few random positions would leave large gaps.
const POSITION_STEP: f64 = 0.618_034;
/// The same for the position within the successor's hold. It is another irrational number, so that
/// the pairs of positions are spread evenly too.
const HEALING_POSITION_STEP: f64 = 0.414_214;
/// How long a fault waits for a holder before it gives its turn to the next fault.
const TURN: Duration = Duration::from_secs(3);
/// How long after the expiry of the victim's lock another instance may take to acquire it, and how
/// long it may then take to release it.
const SUCCESSOR_TIMEOUT: Duration = Duration::from_secs(3);
/// The shortest [`overtime`]. Other faults may have occupied the instances until it begins.
pub(super) const OVERTIME_MIN: Duration = Duration::from_secs(15);
/// The longest [`overtime`], so that a TTL of hours does not prolong a run by hours.
const OVERTIME_MAX: Duration = Duration::from_mins(1);

/// One repetition of an aimed fault.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct AimedFault {
    /// When the fault begins to wait for a holder, measured from the beginning of the run.
    at: Duration,
    pub(crate) fault: ClientFault,
    pub(crate) name: &'static str,
    pub(crate) origin: FaultOrigin,
    aim: Aim,
    /// Where in the hold the fault hits, from 0 (the beginning) to 1 (the expected end).
    position: f64,
    /// Where in the successor's hold the fault is healed, with [`Until::MidHold`].
    healing_position: f64,
    lasts: Duration,
}

/// The next thing to do for the aimed faults.
#[derive(Debug, Clone, PartialEq)]
pub(crate) enum AimStep {
    /// Nothing, until a lock is acquired or time has passed.
    Wait,
    /// Nothing, until this time.
    WaitUntil(u64),
    Apply {
        fault: AimedFault,
        instance: usize,
        lock: String,
    },
}

/// The state of a run's aimed faults.
#[derive(Debug)]
pub(crate) struct Aimer {
    /// The faults that are not due yet, sorted by time.
    planned: VecDeque<AimedFault>,
    /// The faults that are due. The first one is waiting for a holder.
    due: VecDeque<AimedFault>,
    /// The faults of the scenario that have done what it says at least once.
    succeeded: BTreeSet<Option<usize>>,
    /// The planned end of the fault phase.
    end: Duration,
    overtime: Duration,
    /// How far the other faults are behind their plan.
    lag: Duration,
    /// Since when the first due fault has been waiting for a holder.
    turn_began_at: u64,
    active: Option<ActiveFault>,
    /// When the active fault is to be healed, if that time has not come yet.
    heals_at: Option<u64>,
    /// For each fault of the scenario, the two positions of its latest repetition.
    positions: BTreeMap<Option<usize>, [f64; 2]>,
    /// The nanoseconds that faults have spent on each lock in each mode, so that readers do not take
    /// the faults from rare writers. A count would favour a leader's lock, which is never missed, and
    /// whose faults last longest.
    time_spent: BTreeMap<Access, u64>,
}

/// The aimed fault that is under way.
#[derive(Debug)]
struct ActiveFault {
    fault: AimedFault,
    target: Access,
    /// The length of the log's list of faults before this fault.
    first: usize,
}

impl Aimer {
    /// Plans the aimed faults of a scenario. The seed decides their times, their durations and
    /// their first positions.
    pub(crate) fn new(scenario: &Scenario, seed: u64) -> Self {
        let mut rng = Random::new(seed);
        let end = fault_phase_end(scenario.duration);
        let mut planned = Vec::new();
        for (number, one) in scenario.faults.iter().enumerate() {
            let (Some(aim), FaultKind::Client(fault)) = (&one.aim, &one.kind) else {
                continue;
            };
            let (mut at, every) = match one.timing {
                Timing::Once { at } => (at, None),
                Timing::Repeated { at, every } => (at, Some(every)),
                Timing::Random => continue,
            };
            let mut repetition = 0;
            while at < end && planned.len() < FAULTS_MAX {
                planned.push(AimedFault {
                    at,
                    fault: *fault,
                    name: one.name,
                    origin: FaultOrigin::Scheduled {
                        fault: number,
                        repetition,
                    },
                    aim: aim.clone(),
                    position: rng.f64_between(0.0, 1.0),
                    healing_position: 0.0,
                    lasts: one
                        .duration
                        .map_or(Duration::ZERO, |range| range.draw(&mut rng)),
                });
                repetition += 1;
                at = every.map_or(end, |every| at + every.draw(&mut rng));
            }
        }
        planned.retain(|fault| !scenario.excludes_fault(fault.name));
        planned.sort_by_key(|fault| fault.at);
        Self {
            planned: planned.into(),
            due: VecDeque::new(),
            succeeded: BTreeSet::new(),
            end,
            overtime: scenario.overtime,
            lag: Duration::ZERO,
            turn_began_at: 0,
            active: None,
            heals_at: None,
            positions: BTreeMap::new(),
            time_spent: BTreeMap::new(),
        }
    }

    /// Postpones the aimed faults as far as the others, so that both still meet as planned.
    pub(crate) fn handle_lag(&mut self, lag: Duration) {
        self.lag = self.lag.max(lag);
    }

    /// Returns the time by which a fault is healed, measured from the beginning of the run.
    pub(crate) fn deadline(&self, fault: &AimedFault) -> Duration {
        if self.succeeded.contains(&fault.origin.scheduled_fault()) {
            self.end + self.lag
        } else {
            self.end + self.lag + self.overtime
        }
    }

    /// Whether no fault is due or under way.
    pub(crate) fn is_idle(&self) -> bool {
        self.due.is_empty() && self.active.is_none()
    }

    /// Decides whether a fault is to be applied now. `is_free` says whether a fault can be applied
    /// to an instance.
    pub(crate) fn poll_fault(
        &mut self,
        log: &RunLog,
        now: u64,
        is_free: impl Fn(usize, ClientFault) -> bool,
    ) -> AimStep {
        self.enqueue_due_faults(log.began_at, now);
        let mut due = std::mem::take(&mut self.due);
        due.retain(|fault| now < log.began_at + nanos(self.deadline(fault)));
        self.due = due;
        let (None, Some(fault)) = (&self.active, self.due.front()) else {
            return AimStep::Wait;
        };
        let locks = &log.service.locks;
        let deadline = log.began_at + nanos(self.deadline(fault));
        let known = locks.known_accesses(now);
        let eligible = known.filter(|access| access.lock.contains(&fault.aim.lock));
        let least_spent = eligible.map(|access| self.time_spent_on(access)).min();
        let target = locks
            .open_holds(now)
            .filter(|hold| hold.name().contains(&fault.aim.lock))
            .filter(|hold| is_target(&fault.aim, hold, deadline))
            .filter(|hold| is_free(hold.instance, fault.fault))
            .map(|hold| (self.moment_to_hit(fault, hold, locks, least_spent), hold))
            .min_by_key(|(moment, hold)| (*moment, self.time_spent_on(&hold.access)));
        match target {
            Some((moment, _)) if moment > now => AimStep::WaitUntil(moment),
            Some((_, hold)) => {
                let fault = fault.clone();
                self.due.pop_front();
                self.active = Some(ActiveFault {
                    fault: fault.clone(),
                    target: hold.access.clone(),
                    first: log.faults.len(),
                });
                AimStep::Apply {
                    fault,
                    instance: hold.instance,
                    lock: hold.name().to_owned(),
                }
            }
            None => {
                if now > self.turn_began_at + nanos(TURN) {
                    self.due.rotate_left(1);
                    self.turn_began_at = now;
                }
                AimStep::Wait
            }
        }
    }

    /// Returns when [`poll_healing`](Self::poll_healing) is due, unless a lock is acquired earlier.
    pub(crate) fn heals_at(&self) -> Option<u64> {
        self.heals_at
    }

    /// Returns the index in the log of the fault that is to be healed now, if any.
    pub(crate) fn poll_healing(&mut self, log: &RunLog, now: u64) -> Option<usize> {
        self.heals_at = None;
        let ActiveFault { fault, first, .. } = self.active.as_ref()?;
        let index = (*first..log.faults.len()).find(|at| log.faults[*at].origin == fault.origin)?;
        let applied = &log.faults[index];
        let Some(healed_at) = applied.healed_at else {
            let deadline = log.began_at + nanos(self.deadline(fault));
            let due_at = healing_time(fault, applied, log, deadline);
            self.heals_at = Some(due_at).filter(|at| *at > now);
            return (now >= due_at).then_some(index);
        };
        let ActiveFault { fault, target, .. } = self.active.take()?;
        let hits = log.all_hits_by(applied);
        let held = hits.iter().map(|hit| &hit.hold.access);
        for access in held.chain([&target]).collect::<BTreeSet<_>>() {
            *self.time_spent.entry(access.clone()).or_default() += healed_at - applied.at;
        }
        let hit = log.hit_by(applied);
        if hit.is_some_and(|hit| fault.aim.until == Until::Elapsed || hit.was_taken_over()) {
            self.succeeded.insert(fault.origin.scheduled_fault());
        } else {
            // A miss is common with brief locks and with Docker: the instance released its lock
            // before the fault took effect.
            self.enqueue(fault);
        }
        self.turn_began_at = now;
        None
    }

    fn enqueue_due_faults(&mut self, began_at: u64, now: u64) {
        while (self.planned.front())
            .is_some_and(|fault| began_at + nanos(fault.at + self.lag) <= now)
        {
            if self.due.is_empty() {
                self.turn_began_at = now;
            }
            if let Some(fault) = self.planned.pop_front() {
                self.enqueue(fault);
            }
        }
    }

    /// Adds a fault to the due ones, unless an earlier repetition of it is still waiting.
    fn enqueue(&mut self, mut fault: AimedFault) {
        let number = fault.origin.scheduled_fault();
        let mut waiting = self.due.iter().map(|one| one.origin.scheduled_fault());
        if waiting.any(|other| other == number) {
            return;
        }
        if let Some([hit, healing]) = self.positions.get(&number) {
            fault.position = (hit + POSITION_STEP).fract();
            fault.healing_position = (healing + HEALING_POSITION_STEP).fract();
        }
        self.positions
            .insert(number, [fault.position, fault.healing_position]);
        self.due.push_back(fault);
    }

    /// Returns when `fault` would hit `hold`, if the hold lasts until then. `least_spent` is the least
    /// time that faults have spent on any of its possible targets.
    fn moment_to_hit(
        &self,
        fault: &AimedFault,
        hold: &ObservedHold,
        locks: &ObservedLocks,
        least_spent: Option<u64>,
    ) -> u64 {
        let length = locks
            .expected_length(&hold.access)
            .unwrap_or(UNKNOWN_LENGTH);
        let moment = hold.from + nanos(length.mul_f64(fault.position));
        let spent = self.time_spent_on(&hold.access);
        if least_spent.is_some_and(|least| least < spent) {
            moment.max(self.turn_began_at + nanos(PATIENCE))
        } else if moment < self.turn_began_at {
            // The position has passed. Prefer the next hold, unless this one lasts, as a leader's does.
            moment + nanos(PATIENCE)
        } else {
            moment
        }
    }

    fn time_spent_on(&self, access: &Access) -> u64 {
        self.time_spent.get(access).copied().unwrap_or(0)
    }
}

/// Returns how long after the fault phase a fault that has not succeeded yet keeps trying. The aimed
/// faults take turns, and each may have to wait for a lock to expire.
pub(super) fn overtime(scenario: &Scenario, ttl: Duration) -> Duration {
    let aimed = scenario.faults.iter().filter(|fault| fault.aim.is_some());
    let expiries: Duration = aimed.map(|_| ttl).sum();
    expiries.clamp(OVERTIME_MIN, OVERTIME_MAX)
}

/// Whether a fault that is healed by `deadline` can do with `hold` what `aim` says. A fault that
/// waits for the next holder needs a key that expires in time, and that its holder still relies on.
fn is_target(aim: &Aim, hold: &ObservedHold, deadline: u64) -> bool {
    aim.until == Until::Elapsed || hold.until <= deadline && !hold.is_left
}

/// Returns a hold that a fault with this aim has skipped because of its TTL.
pub(crate) fn skipped_hold<'a>(
    log: &'a RunLog,
    scenario: &Scenario,
    aim: &Aim,
) -> Option<&'a ObservedHold> {
    let end = log.began_at + nanos(fault_phase_end(scenario.duration));
    let deadline = end + nanos(scenario.overtime);
    let holds = log.service.locks.holds().iter();
    holds
        .take_while(|hold| hold.from < end)
        .filter(|hold| aim.until != Until::Elapsed && hold.name().contains(&aim.lock))
        .find(|hold| hold.is_left || nanos(hold.ttl) > deadline - hold.from)
}

/// Returns when an aimed fault is to be healed, by what is known so far.
fn healing_time(fault: &AimedFault, applied: &AppliedFault, log: &RunLog, deadline: u64) -> u64 {
    // The victim may have prolonged its key just before the fault took effect.
    let hit = log.hit_by(applied);
    let hit = hit.filter(|hit| is_target(&fault.aim, hit.hold, deadline));
    let Some(hit) = hit else {
        return applied.applied_at + nanos(SETTLE_TIME);
    };
    match (fault.aim.until, hit.successor) {
        (Until::Elapsed, _) => applied.applied_at + nanos(fault.lasts),
        (Until::Taken, Some(next)) => next.from + nanos(fault.lasts),
        (Until::MidHold, Some(next)) => {
            let length = log.service.locks.expected_length(&next.access);
            let offset = length
                .unwrap_or(UNKNOWN_LENGTH)
                .mul_f64(fault.healing_position);
            next.from + nanos(offset.min(SUCCESSOR_TIMEOUT) + fault.lasts)
        }
        (Until::Released, Some(next)) if next.is_released => next.until + nanos(fault.lasts),
        (Until::Released, Some(next)) => next.from + nanos(SUCCESSOR_TIMEOUT),
        (Until::Taken | Until::MidHold | Until::Released, None) => {
            hit.hold.until.saturating_add(nanos(SUCCESSOR_TIMEOUT))
        }
    }
}

#[cfg(test)]
mod tests;
