use std::collections::BTreeSet;

use super::*;
use crate::chaos::plan::{self, PlannedFault};
use crate::chaos::quarantine::Quarantine;

fn plan(nodes: usize, seed: u64) -> Vec<PlannedFault> {
    plan::plan_faults(&draw_scenario(nodes, 8, seed), &Quarantine::default(), seed)
}

#[test]
fn every_plan_kills_one_node_pauses_another_and_brings_both_back() {
    for nodes in 3..=9 {
        for seed in 0..500 {
            let plan = plan(nodes, seed);
            check(nodes, &plan);
            assert_eq!(plan, self::plan(nodes, seed));
        }
    }
}

fn check(nodes: usize, plan: &[PlannedFault]) {
    let [one, other] = plan else {
        panic!("{plan:?}")
    };
    assert_eq!(
        BTreeSet::from([one.name, other.name]),
        BTreeSet::from(["kill", "pause"])
    );
    let [first, second] = [one, other].map(|planned| planned.action.node().unwrap());
    assert!(
        first != second && first < nodes && second < nodes,
        "{plan:?}"
    );
    let are_both_away = Some(other.at) < one.until;
    assert_eq!(are_both_away, nodes >= 5, "{plan:?}");
    for planned in plan {
        let least = planned.at + Duration::from_millis(2_400);
        assert!(planned.until >= Some(least), "{plan:?}");
    }
}
