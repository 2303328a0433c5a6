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
