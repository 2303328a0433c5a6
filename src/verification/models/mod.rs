//! Models that are searched exhaustively for a counterexample.
//!
//! The models are in the library, not in `tests/`, because they use the shipped rules: `LeaseState`
//! and `Round` decide in a model as they do in the library. Only nodes, network and time are
//! modelled. Each model also contains rules that are known to be wrong, and the same search must
//! find a counterexample to each.
//!
//! `make model` searches the full bounds in a release build, and prints the numbers of states. In a
//! debug build, the tests visit only the first states of each model, and search for some of the
//! counterexamples.

mod clock_guard;
mod fencing;
mod frozen_client;
mod membership;
mod restart_guard;

use std::fmt::Debug;
use std::hash::Hash;

use stateright::{Checker, HasDiscoveries, Model, Path};

/// The bounds of the searches: all in a release build, those that take seconds in a debug build.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Bounds {
    Quick,
    Full,
}

const BOUNDS: Bounds = if cfg!(debug_assertions) {
    Bounds::Quick
} else {
    Bounds::Full
};

/// How many states a debug build visits of a model at most: the work of a second.
const QUICK_STATES: usize = 2_000;

/// The searches that a debug build makes: the first ones.
fn these<T>(quick: usize, all: &[T]) -> &[T] {
    match BOUNDS {
        Bounds::Quick => &all[..quick],
        Bounds::Full => all,
    }
}

/// For [`search`]: as many states as there are.
const ALL: usize = usize::MAX;

/// Visits the states that the model can reach, those with the fewest steps first: `limit` at most,
/// and in a debug build [`QUICK_STATES`]. No state may break one of `rules`. If these are all
/// states, some must reach each goal, because a model in which nothing happens breaks no rule.
fn search<M>(name: &str, model: &M, rules: &[&'static str], limit: usize)
where
    M: Model + Clone + Debug + Send + Sync + 'static,
    M::State: Clone + Debug + Hash + PartialEq + Send + Sync,
    M::Action: Clone + Debug + PartialEq + Send + Sync,
{
    let limit = match BOUNDS {
        Bounds::Quick => QUICK_STATES,
        Bounds::Full => limit,
    };
    // At least one rule holds, so the search does not end early.
    let checker = model.clone().checker().threads(2);
    let checker = checker.target_state_count(limit).spawn_bfs().join();
    let is_exhausted = checker.state_count() < limit;
    for property in model.properties() {
        let found = checker.discovery(property.name).map(Path::into_actions);
        let is_good = if property.expectation.discovery_is_failure() {
            found.is_none() || !rules.contains(&property.name)
        } else {
            found.is_some() || !is_exhausted
        };
        assert!(
            is_good,
            "{name}: \"{}\" in {model:?}: {found:?}",
            property.name
        );
    }
    let states = checker.unique_state_count();
    let all = if is_exhausted { "all" } else { "the first" };
    println!("{name}: no counter-example in {all} {states} states");
}

/// Searches until each of `rules` is found broken, by the fewest steps possible.
fn find<M>(name: &str, model: M, rules: &[&'static str])
where
    M: Model + Send + Sync + 'static,
    M::State: Clone + Debug + Hash + PartialEq + Send + Sync,
    M::Action: Clone + Debug + PartialEq + Send + Sync,
{
    let wanted = HasDiscoveries::AllOf(rules.iter().copied().collect());
    let checker = model.checker().finish_when(wanted).spawn_bfs().join();
    let states = checker.unique_state_count();
    for rule in rules {
        let steps = checker.discovery(rule).map(Path::into_actions);
        assert!(
            steps.is_some(),
            "{name}: \"{rule}\" holds in {states} states"
        );
        println!("{name}: \"{rule}\" broken by {steps:?}");
    }
}
