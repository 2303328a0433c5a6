//! The entry points of the simulation, for `make test` and `make sim`.

use super::rig::membership::NodeLists;
use super::rig::outcome::Outcome;
use super::rig::shrink::{ShrunkFailure, shrink};
use super::rig::summary::run_seeds_until_failure;
use super::rig::workload::STRANDED_BURSTS;
use super::scenarios::fair_turns;
use super::scenarios::refusal_sweep;
use super::{FaultSelection, RunConfig, membership_rng, run_seed};
use crate::verification::planted::{self, Fault};
use crate::verification::search_size;

/// With the system allocator, a simulation spends a third of its time on allocation.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

#[test]
fn oracles_hold_under_random_faults() {
    let bug = std::env::var("SIM_BUG")
        .ok()
        .map(|name| planted_bug_by_name(&name));
    if let Some(seed) = number_from_env("SIM_SEED") {
        return replay_and_print(&RunConfig {
            seed,
            bug,
            faults: fault_selection_from_env(),
        });
    }
    let (from, seeds) = (
        number_from_env("SIM_FROM").unwrap_or(0),
        number_from_env("SIM_SEEDS").unwrap_or(search_size(20, 100)),
    );
    let mut sum = run_seeds_until_failure(from..from + seeds, bug);
    println!("{sum}");
    if let Some((seed, outcome)) = sum.first_failure.take() {
        shrink_and_panic(
            &RunConfig {
                seed,
                bug,
                faults: FaultSelection::All,
            },
            outcome,
        );
    }
    let leases = sum.total.leases;
    assert!(leases >= seeds, "{leases} leases");
}

/// The oracles check the long sleeps of stranded heads only in the seeds that reach them.
#[test]
fn an_early_seed_strands_many_heads() {
    let mut outcomes = (0..100).map(|seed| {
        run_seed(&RunConfig {
            seed,
            bug: None,
            faults: FaultSelection::All,
        })
    });
    assert!(outcomes.any(|outcome| outcome.counts.contains_key(STRANDED_BURSTS)));
}

/// Two runs of the same seed produce identical logs.
#[test]
fn a_seed_reproduces_its_run() {
    for seed in 0..number_from_env("SIM_SEEDS").unwrap_or(1) {
        let config = RunConfig {
            seed,
            bug: None,
            faults: FaultSelection::All,
        };
        assert_eq!(run_seed(&config).log, run_seed(&config).log, "seed {seed}");
    }
}

/// `make sim-bugs` searches for all planted bugs, and prints how many seeds each took. `make test`
/// searches for only one bug, which takes few seeds.
#[test]
fn planted_bugs_are_found() {
    let few = [Fault::NoQuarantine];
    let (bugs, limit) = match number_from_env("SIM_BUGS") {
        Some(limit) => (&Fault::ALL[..], limit),
        None => (&few[..], 200),
    };
    let mut missed = Vec::new();
    for bug in bugs {
        if let Some(sweep) = sweep_for(*bug) {
            missed.extend((!is_found_by_sweep(*bug, sweep)).then_some(*bug));
            continue;
        }
        let seeds = (0..limit).filter(|seed| can_trigger(*bug, *seed));
        let wrong = run_seeds_until_failure(seeds, Some(*bug)).first_failure;
        let name = format!("{bug:?}");
        match &wrong {
            Some((seed, outcome)) => {
                let seeds = seed + 1;
                println!("{name:<22} {seeds:>6} seeds: {}", outcome.violations[0]);
                assert!(
                    run_seeds_until_failure(*seed..seeds, None)
                        .first_failure
                        .is_none(),
                    "seed {seed} goes wrong without {name} as well"
                );
            }
            None => {
                println!("{name:<22} not found in {limit} seeds");
                missed.push(*bug);
            }
        }
    }
    assert!(missed.is_empty(), "not found in {limit} seeds: {missed:?}");
}

/// Runs the quick scenarios of a sweep, and returns their first violation.
type Sweep = fn() -> Option<String>;

/// Returns the sweep for a bug that no seed can show. The seeds have no distant zones, and do not time
/// their tries.
fn sweep_for(bug: Fault) -> Option<Sweep> {
    if bug == Fault::EndlessTurn {
        Some(|| {
            let mut scenarios = fair_turns::quick_scenarios().into_iter();
            scenarios.find_map(fair_turns::Scenario::find_starvation)
        })
    } else if bug == Fault::DealtOneAtATime {
        Some(|| {
            let mut scenarios = refusal_sweep::quick_scenarios().into_iter();
            scenarios.find_map(|scenario| scenario.violations().pop())
        })
    } else {
        None
    }
}

fn is_found_by_sweep(bug: Fault, sweep: Sweep) -> bool {
    planted::plant(Some(bug));
    let found = sweep();
    planted::plant(None);
    let Some(violation) = found else {
        return false;
    };
    println!("{:<22} {violation}", format!("{bug:?}"));
    assert_eq!(sweep(), None, "without {bug:?}");
    true
}

/// Whether `bug` can have an effect in `seed`. Some bugs are in the rules for a change of the node
/// list, which only 3 % of the seeds have.
fn can_trigger(bug: Fault, seed: u64) -> bool {
    let needs_change = matches!(
        bug,
        Fault::OneListAtATime | Fault::NewListVotesAtOnce | Fault::DeadNodeMatchesAll
    );
    // Whether a seed has a change does not depend on its number of nodes.
    !needs_change || NodeLists::draw(&mut membership_rng(seed), 3).has_change()
}

/// Runs one seed and prints its faults and its log. Panics if the run has a violation.
fn replay_and_print(config: &RunConfig) {
    let outcome = run_seed(config);
    for (i, fault) in outcome.planned_faults.iter().enumerate() {
        println!("fault {i}: {fault}");
    }
    println!("{}", outcome.log.join("\n"));
    assert!(outcome.violations.is_empty(), "{:#?}", outcome.violations);
}

/// Shrinks a failing seed to the fewest faults that still fail, and prints the log of that run.
/// Then panics with the command that replays it.
fn shrink_and_panic(config: &RunConfig, outcome: Outcome) {
    let (faults, violations) = (outcome.planned_faults.len(), outcome.violations.clone());
    println!("seed {} goes wrong: {violations:#?}", config.seed);
    let ShrunkFailure { kept, outcome } = shrink(config, outcome);
    println!("{}", outcome.log.join("\n"));
    let list: Vec<_> = kept.iter().map(ToString::to_string).collect();
    panic!(
        "{:#?}\nwith {} of {faults} faults; the whole seed said {violations:#?}\n\
         play it again with: make sim SEED={} FAULTS={}",
        outcome.violations,
        kept.len(),
        config.seed,
        if list.is_empty() {
            "none".to_owned()
        } else {
            list.join(",")
        }
    );
}

/// Returns the faults that `SIM_FAULTS` selects, as set by `make sim FAULTS=3,5`.
fn fault_selection_from_env() -> FaultSelection {
    match std::env::var("SIM_FAULTS") {
        Ok(list) if !list.is_empty() => FaultSelection::Only(
            list.split(',')
                .filter_map(|number| number.parse().ok())
                .collect(),
        ),
        Ok(_) | Err(_) => FaultSelection::All,
    }
}

fn planted_bug_by_name(name: &str) -> Fault {
    let bug = Fault::ALL
        .into_iter()
        .find(|bug| format!("{bug:?}") == name);
    bug.expect("SIM_BUG is the name of a planted bug")
}

pub(super) fn number_from_env(variable: &str) -> Option<u64> {
    std::env::var(variable)
        .ok()
        .and_then(|text| text.parse().ok())
}
