//! The warnings about scheduled faults that do not fit into a run's duration.

use std::time::Duration;

use super::aim;
use super::scenario::{Fault, Scenario, Timing, duration_for_fault_phase, fault_phase_end};

/// Describes each scheduled fault that is healed early, as a sentence without a full stop. Only a
/// fault's first repetition counts, because any duration may cut the last one short.
pub(super) fn describe_shortened_faults(scenario: &Scenario) -> Vec<String> {
    let faults = scenario.faults.iter();
    let played = faults.filter(|fault| !scenario.excludes_fault(fault.name));
    played
        .filter_map(|fault| describe_cut(fault, scenario.duration))
        .collect()
}

fn describe_cut(fault: &Fault, duration: Duration) -> Option<String> {
    let at = match fault.timing {
        Timing::Once { at } | Timing::Repeated { at, .. } => at,
        Timing::Random => return None,
    };
    let planned = fault.duration?.longest();
    let end = fault_phase_end(duration);
    let overtime = match fault.aim {
        Some(_) => aim::OVERTIME,
        None => Duration::ZERO,
    };
    // A fault that never starts makes the run inconclusive instead.
    if at >= end || at + planned <= end + overtime {
        return None;
    }
    let left = end + overtime - at;
    let sufficient = duration_for_fault_phase(at + planned);
    Some(format!(
        "the duration of {duration:?} cuts {} at {at:?} from {planned:?} to {left:?}; a duration of \
         {}s is sufficient",
        fault.name,
        sufficient.as_secs_f64().ceil(),
    ))
}

#[cfg(test)]
mod tests;
