//! Aimed faults, which hit an instance of the service while it holds a lock. The dangerous moment
//! is too short for a fault at a fixed time to find it. Does no IO.
//!
//! Aimed faults take turns, so that other instances are left to take the lock over.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use redlock_console::clock::nanos;
use redlock_testing::support::Random;

use super::plan::{FAULTS_MAX, FaultOrigin};
use super::run_log::{AppliedFault, RunLog};
use super::scenario::{Aim, ClientFault, FaultKind, Scenario, Timing, Until, fault_phase_end};
use super::service::locks::{ObservedHold, ObservedLocks};
use super::service::log::SETTLE_TIME;

/// How long a fault waits for one of the locks that have been hit least often, before it accepts
/// any lock. Otherwise a busy lock would attract all faults.
const PATIENCE: Duration = Duration::from_secs(1);
/// The assumed length of a hold until one has been released. If faults hit the beginning of each
/// hold instead, no hold would end, and the length would stay unknown.
const UNKNOWN_LENGTH: Duration = Duration::from_secs(1);
/// How far the position within the hold advances with each repetition of a fault. Steps of the
/// golden ratio cover the hold evenly, where a few random positions would leave large gaps.
const POSITION_STEP: f64 = 0.618_034;
/// How long a fault waits for a holder before it gives its turn to the next fault.
const TURN: Duration = Duration::from_secs(3);
/// How long after the expiry of the victim's lock another instance may take to acquire it, and how
/// long it may then take to release it.
const SUCCESSOR_TIMEOUT: Duration = Duration::from_secs(3);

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
    /// Since when the first due fault has been waiting for a holder.
    turn_began_at: u64,
    /// The fault that is under way, and the length of the log's list of faults before it.
    active: Option<(AimedFault, usize)>,
    /// For each fault of the scenario, the position of its latest repetition.
    positions: BTreeMap<Option<usize>, f64>,
    /// How often each lock has been aimed at.
    attempts: BTreeMap<String, usize>,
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
            turn_began_at: 0,
            active: None,
            positions: BTreeMap::new(),
            attempts: BTreeMap::new(),
        }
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
        let (None, Some(fault)) = (&self.active, self.due.front()) else {
            return AimStep::Wait;
        };
        let locks = &log.service.locks;
        let target = locks
            .open_holds(now)
            .filter(|hold| hold.lock.contains(&fault.aim.lock))
            .filter(|hold| is_free(hold.instance, fault.fault))
            .map(|hold| (self.moment_to_hit(fault, hold, locks, now), hold))
            .min_by_key(|(moment, hold)| (*moment, self.attempts_on(&hold.lock)));
        match target {
            Some((moment, _)) if moment > now => AimStep::WaitUntil(moment),
            Some((_, hold)) => {
                let fault = fault.clone();
                self.due.pop_front();
                self.active = Some((fault.clone(), log.faults.len()));
                *self.attempts.entry(hold.lock.clone()).or_default() += 1;
                AimStep::Apply {
                    fault,
                    instance: hold.instance,
                    lock: hold.lock.clone(),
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

    /// Returns the index in the log of the fault that is to be healed now, if any.
    pub(crate) fn poll_healing(&mut self, log: &RunLog, now: u64) -> Option<usize> {
        let (fault, first) = self.active.as_ref()?;
        let index = (*first..log.faults.len()).find(|at| log.faults[*at].origin == fault.origin)?;
        let applied = &log.faults[index];
        if applied.healed_at.is_none() {
            return (now >= healing_time(fault, applied, log)).then_some(index);
        }
        // Try again after a miss, which is common with Docker: the instance released its lock
        // before the fault took effect.
        let (fault, _) = self.active.take()?;
        if log.hit_by(applied).is_none() {
            self.enqueue(fault);
        }
        self.turn_began_at = now;
        None
    }

    fn enqueue_due_faults(&mut self, began_at: u64, now: u64) {
        while (self.planned.front()).is_some_and(|fault| began_at + nanos(fault.at) <= now) {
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
        if let Some(previous) = self.positions.get(&number) {
            fault.position = (previous + POSITION_STEP).fract();
        }
        self.positions.insert(number, fault.position);
        self.due.push_back(fault);
    }

    /// Returns when `fault` would hit `hold`, if the hold lasts until then.
    fn moment_to_hit(
        &self,
        fault: &AimedFault,
        hold: &ObservedHold,
        locks: &ObservedLocks,
        now: u64,
    ) -> u64 {
        let length = locks.expected_length(&hold.lock).unwrap_or(UNKNOWN_LENGTH);
        let moment = hold.from + nanos(length.mul_f64(fault.position));
        let attempts = self.attempts_on(&hold.lock);
        let is_least_hit = || {
            let known = locks.known_locks(now);
            let mut others = known.filter(|lock| lock.contains(&fault.aim.lock));
            attempts == 0 || others.all(|lock| self.attempts_on(lock) >= attempts)
        };
        if moment >= self.turn_began_at && is_least_hit() {
            moment
        } else {
            moment.max(self.turn_began_at + nanos(PATIENCE))
        }
    }

    fn attempts_on(&self, lock: &str) -> usize {
        self.attempts.get(lock).copied().unwrap_or(0)
    }
}

/// Returns when an aimed fault is to be healed, by what is known so far.
fn healing_time(fault: &AimedFault, applied: &AppliedFault, log: &RunLog) -> u64 {
    let Some(hit) = log.hit_by(applied) else {
        return applied.applied_at + nanos(SETTLE_TIME);
    };
    match (fault.aim.until, hit.successor) {
        (Until::Elapsed, _) => applied.applied_at + nanos(fault.lasts),
        (Until::Taken, Some(next)) => next.from + nanos(fault.lasts),
        (Until::Released, Some(next)) if next.is_released => next.until + nanos(fault.lasts),
        (Until::Released, Some(next)) => next.from + nanos(SUCCESSOR_TIMEOUT),
        (Until::Taken | Until::Released, None) => {
            hit.hold.until.saturating_add(nanos(SUCCESSOR_TIMEOUT))
        }
    }
}

#[cfg(test)]
mod tests;
