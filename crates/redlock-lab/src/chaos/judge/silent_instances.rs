//! The warnings about instances that have not taken part in the whole run. They change no verdict.

use super::super::run_log::RunLog;
use super::super::scenario::Scenario;
use super::Guarantees;
use super::lock_usage::{has_exited_in_fault, length_of};

/// Returns at most one sentence for each instance, without a full stop.
pub(super) fn describe(log: &RunLog, guarantees: &Guarantees, scenario: &Scenario) -> Vec<String> {
    let service = &log.service;
    // Such a run is inconclusive, and its instances may have had no time to start.
    if service.locks.holds().is_empty() || log.faults.is_empty() {
        return Vec::new();
    }
    let mut warnings = Vec::new();
    for (number, instance) in service.instances.iter().enumerate() {
        let name = &instance.name;
        if !service.locks.has_asked(number) {
            warnings.push(format!(
                "{name} never asked these nodes for a lock: unless it has no such work, check that it \
                 uses the same nodes as the other instances"
            ));
        } else if let Some(at) = instance.exited_at
            && !scenario.has_finite_work
            && has_exited_in_fault(number, log, guarantees)
        {
            warnings.push(format!(
                "{name} exited during a fault at {:.1} s: pass --finite-work if its work has run out",
                length_of(&(log.began_at..at)).as_secs_f64(),
            ));
        }
    }
    warnings
}

#[cfg(test)]
mod tests;
