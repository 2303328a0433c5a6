//! The warnings about scheduled faults that do not fit into a run's duration.

use std::ops::Range;
use std::time::Duration;

use super::scenario::{Fault, Scenario, Timing, duration_for_fault_phase, fault_phase_end};

/// The length of a fault such as a flush, which only has to start before the fault phase ends.
const INSTANT: Duration = Duration::from_nanos(1);

/// Describes each scheduled fault that is healed early, as a sentence without a full stop. Only a
/// fault's first repetition counts, because any duration may cut the last one short.
pub(super) fn describe_shortened_faults(scenario: &Scenario) -> Vec<String> {
    let faults = scenario.faults.iter();
    let played = faults.filter(|fault| !scenario.excludes_fault(fault.name));
    let scheduled = played.filter_map(|fault| Some((fault, first_period(fault)?)));
    let last_end = scheduled.clone().map(|(_, period)| period.end).max();
    let sufficient = duration_for_fault_phase(last_end.unwrap_or_default());
    let seconds = sufficient.as_secs_f64().ceil();
    scheduled
        .filter_map(|(fault, period)| describe_cut(fault, period, scenario))
        .map(|cut| format!("{cut}; a duration of {seconds}s is sufficient"))
        .collect()
}

/// Returns the longest period that the first repetition of a scheduled fault can take.
fn first_period(fault: &Fault) -> Option<Range<Duration>> {
    let length = fault.duration.map_or(INSTANT, |range| range.longest());
    match fault.timing {
        Timing::Once { at } | Timing::Repeated { at, .. } => Some(at..at + length),
        Timing::Random => None,
    }
}

fn describe_cut(fault: &Fault, period: Range<Duration>, scenario: &Scenario) -> Option<String> {
    let duration = scenario.duration;
    let at = period.start;
    let planned = period.end - at;
    let end = fault_phase_end(duration);
    let overtime = match fault.aim {
        Some(_) => scenario.overtime,
        None => Duration::ZERO,
    };
    // A fault that never starts makes the run inconclusive instead.
    if at >= end || period.end <= end + overtime {
        return None;
    }
    let left = end + overtime - at;
    Some(format!(
        "the duration of {duration:?} shortens the fault `{}` at {at:?} from {planned:?} to {left:?}",
        fault.name,
    ))
}

#[cfg(test)]
mod tests {
    use super::super::scenario::{BUILT_IN, Overrides};
    use super::*;

    fn warnings(duration: u64, length: u64) -> Vec<String> {
        let fault = format!("{{ nemesis = 'pause', at = '2s', for = '{length}s' }}");
        let text = format!("about = 'x'\nduration = '{duration}s'\nfault = [{fault}]");
        describe_shortened_faults(&Scenario::of_text(&text))
    }

    #[test]
    fn a_cut_is_named_with_the_shortest_sufficient_duration() {
        for (length, sufficient) in [(3, 7), (30, 35)] {
            let expected = format!(
                "the duration of 4s shortens the fault `pause` at 2s from {length}s to 1.2s; a \
             duration of {sufficient}s is sufficient"
            );
            assert_eq!(warnings(4, length), [expected]);
            assert_eq!(warnings(sufficient - 1, length).len(), 1);
            assert_eq!(warnings(sufficient, length), [""; 0]);
        }
    }

    #[test]
    fn the_sufficient_duration_covers_later_faults_too() {
        let mut scenario = Scenario::load("minority-down", &Overrides::default()).unwrap();
        scenario.duration = Duration::from_secs(4);
        let warnings = describe_shortened_faults(&scenario);
        assert!(warnings[0].ends_with("14s is sufficient"), "{warnings:?}");
    }

    #[test]
    fn the_faults_of_the_built_in_scenarios_fit() {
        for (name, _) in BUILT_IN {
            let scenario = Scenario::load(name, &Overrides::default()).unwrap();
            assert_eq!(describe_shortened_faults(&scenario), [""; 0], "{name}");
        }
    }
}
