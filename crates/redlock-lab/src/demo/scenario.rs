//! The scenario of the demo: one node is killed and another is paused. The seed determines the
//! whole scenario in advance.

use std::time::Duration;

use redlock_testing::{Data, Durability, Nemesis};

use crate::chaos::fenced_store::Stamping;
use crate::chaos::scenario::{
    DurationRange, Fault, FaultKind, Position, Scenario, SettingAssignment, Timing, Victims,
    Workload, local_node_name,
};
use redlock_testing::support::Random;

/// The range of a fault's duration, in seconds. A client detects a hung node within 2 s, and should
/// then run without that node for a while.
const FAULT_SECONDS: (f64, f64) = (2.5, 3.3);
/// The range of the first fault's start time, in seconds. `SECOND_FAULT_DELAY` is the range of the
/// delay until the second fault, if the two faults overlap.
const FIRST_FAULT_AT: (f64, f64) = (0.3, 0.8);
const SECOND_FAULT_DELAY: (f64, f64) = (0.3, 1.2);
/// The pause between the two faults if only one node may be down at a time. It lets clients
/// reconnect to the first node.
const PAUSE_BETWEEN_FAULTS: Duration = Duration::from_secs(2);
/// Makes room for the fault-free phase, which takes the last fifth of a run. The demo therefore
/// adds a quarter to the time that its faults take.
const FAULT_FREE_DIVISOR: u32 = 4;

/// The lock settings of the demo.
///
/// The TTL is long compared with a critical section, so a key whose release was lost is still there
/// for the final scan to find. `max_wait` makes a waiting client stop, report which nodes failed,
/// and try again. The retry delays are shorter than the defaults, because the critical sections are
/// short.
const SETTINGS: [(&str, &str); 4] = [
    ("ttl", "6s"),
    ("max_wait", "500ms"),
    ("retry.first", "2ms"),
    ("retry.longest", "32ms"),
];
/// The maximum duration of the simulated computation between reading and writing the counter. The
/// delay makes a race likely when the lock is not used.
const WORK_MAX: Duration = Duration::from_millis(5);
/// The maximum pause of a worker between two critical sections.
const REST_MAX: Duration = Duration::from_millis(5);

/// Draws the demo's scenario from the seed. The two faults overlap if that leaves a quorum, and
/// otherwise follow one another.
pub(super) fn draw_scenario(nodes: usize, workers: usize, seed: u64) -> Scenario {
    let mut rng = Random::new(seed);
    let first_at = draw_duration(&mut rng, FIRST_FAULT_AT);
    let first_lasts = draw_duration(&mut rng, FAULT_SECONDS);
    let later = draw_duration(&mut rng, SECOND_FAULT_DELAY);
    let second_lasts = draw_duration(&mut rng, FAULT_SECONDS);
    let spare = nodes - (nodes / 2 + 1);
    let second_at = if spare < 2 {
        first_at + first_lasts + PAUSE_BETWEEN_FAULTS
    } else {
        first_at + later
    };
    let first = rng.index(nodes);
    let further = 1 + rng.index(nodes - 1);
    let kill = ("kill", Nemesis::Kill { data: Data::Kept });
    let pause = ("pause", Nemesis::Pause);
    let [one, other] = if rng.one_in(2) {
        [kill, pause]
    } else {
        [pause, kill]
    };
    let end = (first_at + first_lasts).max(second_at + second_lasts);
    Scenario {
        name: "demo".to_owned(),
        about:
            "Clients increment a counter under one lock while one node is killed and another is \
             paused."
                .to_owned(),
        nodes: (0..nodes).map(local_node_name).collect(),
        durability: Durability::default(),
        duration: end + end / FAULT_FREE_DIVISOR,
        overtime: Duration::ZERO,
        clients: workers,
        instances: 0,
        recovery: None,
        has_finite_work: false,
        kept_locks: Vec::new(),
        allows_excuses: true,
        stamping: Stamping::default(),
        work: Workload {
            resources: 1,
            hold: WORK_MAX,
            rest: REST_MAX,
            long_one_in: 0,
            shared_one_in: 0,
            multi_one_in: 0,
            slot_one_in: 0,
            lead_one_in: 0,
            jobs: 0,
            ..Workload::default()
        },
        settings: SETTINGS.map(setting_assignment).to_vec(),
        faults: vec![
            scheduled_node_fault(one, first, first_at, first_lasts),
            scheduled_node_fault(other, (first + further) % nodes, second_at, second_lasts),
        ],
        random: None,
        without: Vec::new(),
    }
}

fn draw_duration(rng: &mut Random, (low, high): (f64, f64)) -> Duration {
    Duration::from_secs_f64(rng.f64_between(low, high))
}

fn setting_assignment((setting, value): (&str, &str)) -> SettingAssignment {
    SettingAssignment {
        setting: setting.to_owned(),
        value: value.to_owned(),
        position: Position::default(),
        is_binding: false,
    }
}

fn scheduled_node_fault(
    (name, nemesis): (&'static str, Nemesis),
    node: usize,
    at: Duration,
    lasts: Duration,
) -> Fault {
    Fault {
        name,
        position: Position::default(),
        kind: FaultKind::Node(nemesis),
        victims: Victims::Listed(vec![node]),
        duration: Some(DurationRange::exactly(lasts)),
        timing: Timing::Once { at },
        aim: None,
    }
}

#[cfg(test)]
mod tests {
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
}
