//! The warnings about instances whose worker may have died. They change no verdict, because a correct
//! service can look the same: its work may have ended on a timer, or moved to another instance.

use std::ops::Range;
use std::time::Duration;

use redlock_console::output::percentile;

use super::super::run_log::RunLog;
use super::super::scenario::Scenario;
use super::super::service::locks::ObservedHold;
use super::lock_usage::{LockUsage, has_exited_in_fault, length_of};
use super::stalls::{MARGIN, recovery_period};
use super::{Guarantees, nanos};

/// How long after the end of a hold its last commands may still be reported by the slower nodes.
const RELEASE_TIME: Duration = Duration::from_millis(200);

/// Returns at most one sentence for each instance, without a full stop.
pub(super) fn describe_dead_workers(
    log: &RunLog,
    guarantees: &Guarantees,
    scenario: &Scenario,
) -> Vec<String> {
    // Such a run is inconclusive, and its instances may have had no time to start.
    if log.service.locks.holds().is_empty() || log.faults.is_empty() {
        return Vec::new();
    }
    let workers = Workers {
        log,
        guarantees,
        scenario,
        usage: LockUsage::of(log, guarantees, log.ended_at),
        recovery: recovery_period(log.ended_at, log, guarantees, scenario),
    };
    let instances = log.service.instances.iter().enumerate();
    instances
        .filter_map(|(number, instance)| {
            Some(format!("{} {}", instance.name, workers.describe(number)?))
        })
        .collect()
}

struct Workers<'a> {
    log: &'a RunLog,
    guarantees: &'a Guarantees,
    scenario: &'a Scenario,
    usage: LockUsage<'a>,
    recovery: Range<u64>,
}

impl Workers<'_> {
    /// Returns the warning about an instance, as a phrase about it.
    fn describe(&self, instance: usize) -> Option<String> {
        let service = &self.log.service;
        let Some(last_command) = service.locks.last_command_of(instance) else {
            let text = "never asked these nodes for a lock: unless it has no such work, check that it \
                        uses the same nodes as the other instances";
            return Some(text.to_owned());
        };
        if self.scenario.has_finite_work {
            return None;
        }
        if let Some(hold) = self.final_long_hold(instance, last_command) {
            return Some(format!(
                "held {} from {:.1} s to {:.1} s, and then asked for no lock again: unless that was a long \
                 batch, look for a task that hangs until `max_hold` or the TTL ends its lock",
                hold.lock.escape_debug(),
                self.seconds(hold.from),
                self.seconds(hold.until),
            ));
        }
        let symptom = match service.instances[instance].exited_at {
            None => format!(
                "has asked for no lock since {:.1} s, although other instances still use {}",
                self.seconds(last_command),
                self.lock_left_to_others(instance, last_command)?
                    .escape_debug(),
            ),
            Some(at) if has_exited_in_fault(instance, self.log, self.guarantees) => format!(
                "exited during a fault at {:.1} s, and so stopped using {}",
                self.seconds(at),
                self.deserted_lock(instance)
                    .or_else(|| self.lock_left_to_others(instance, last_command))?
                    .escape_debug(),
            ),
            Some(_) => return None,
        };
        Some(format!(
            "{symptom}: look for a worker that has ended on an error, or pass --finite-work if its work has run out"
        ))
    }

    /// Returns a hold of a busy lock that has outlasted the planned recovery period, and with which a
    /// running instance fell silent. The search for stalls takes a hold that ends for a long batch.
    fn final_long_hold(&self, instance: usize, last_command: u64) -> Option<&ObservedHold> {
        let limit = self.scenario.recovery?;
        let is_running = self.log.service.instances[instance].exited_at.is_none();
        let busy = self.usage.locks.values().filter(|lock| lock.is_steady());
        busy.flat_map(|lock| &lock.holds).copied().find(|hold| {
            is_running
                && hold.instance == instance
                && (last_command..self.recovery.end)
                    .contains(&hold.until.saturating_add(nanos(RELEASE_TIME)))
                && limit <= length_of(&(hold.from.max(self.recovery.start)..hold.until))
        })
    }

    /// Returns a lock of the instance whose users have all exited in a fault.
    fn deserted_lock(&self, instance: usize) -> Option<String> {
        let group = self.usage.groups.values().find(|group| {
            group.users().contains(&instance)
                && group.have_all_exited_in_faults(self.log, self.guarantees)
        })?;
        Some(group.name())
    }

    /// Returns a lock of the instance that stays in steady use, if the instance has been silent for the
    /// whole recovery period. An error that needs a rival, such as a stale token, spares the last worker.
    fn lock_left_to_others(&self, instance: usize, last_command: u64) -> Option<String> {
        let recovery = &self.recovery;
        if length_of(recovery) < self.scenario.recovery? || recovery.start <= last_command {
            return None;
        }
        let silence = length_of(&(last_command..recovery.end));
        let group = self.usage.groups.values().find(|group| {
            let own = group.holds.iter().filter(|hold| hold.instance == instance);
            let pairs = own.clone().zip(own.skip(1));
            let intervals = pairs.map(|(hold, next)| length_of(&(hold.from..next.from)));
            let usual_interval = percentile(intervals, 50).unwrap_or_default();
            group.is_steady()
                && group.users().contains(&instance)
                && group.holds.iter().any(|hold| recovery.start <= hold.from)
                && usual_interval.mul_f64(MARGIN) < silence
        })?;
        Some(group.name())
    }

    fn seconds(&self, time: u64) -> f64 {
        length_of(&(self.log.began_at..time)).as_secs_f64()
    }
}

#[cfg(test)]
mod tests;
