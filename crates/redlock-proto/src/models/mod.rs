//! Models that are searched exhaustively for a counterexample.
//!
//! The models run the shipped state machines: `EligibilityState` and `LeaseState` decide in a model
//! as they do in the library. Only nodes, network and time are modelled. Each model also contains
//! rules that are known to be wrong, and the same search must find a counterexample to each.
//!
//! `make model` searches the full bounds in a release build, and prints the numbers of states. In a
//! debug build, the tests visit only the first states of each model, and search for some of the
//! counterexamples.

mod clock_guard;
mod fencing;
mod frozen_client;
mod liveness;
mod membership;
mod restart_guard;
mod side_connection;

use std::fmt::Debug;
use std::hash::Hash;

use stateright::{Checker, HasDiscoveries, Model, Path};

use crate::NodeRecord;

/// How far the searches go. A release build uses the full bounds, and a debug build uses bounds
/// that take only seconds.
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

/// The maximum number of states that a debug build visits per model: about one second of work.
const QUICK_STATES: usize = 2_000;
/// The maximum number of steps that a debug build takes. The checker compares the number of states
/// with its limit only now and then, so that limit alone would allow many times as much work.
const QUICK_DEPTH: usize = 4;

/// Returns the first `quick` cases in a debug build, and all cases in a release build.
fn cases_for_this_build<T>(quick: usize, all: &[T]) -> &[T] {
    match BOUNDS {
        Bounds::Quick => &all[..quick],
        Bounds::Full => all,
    }
}

/// The `limit` that lets [`assert_no_counterexample`] visit every reachable state.
const NO_STATE_LIMIT: usize = usize::MAX;

/// Searches the model breadth-first, and asserts that no state violates a property named in
/// `rules`. Visits at most `limit` states, or [`QUICK_STATES`] in a debug build.
///
/// If the search is exhaustive, it also asserts that every `sometimes` property is reached, because
/// a model in which nothing happens would pass trivially.
fn assert_no_counterexample<M>(name: &str, model: &M, rules: &[&'static str], limit: usize)
where
    M: Model + Clone + Debug + Send + Sync + 'static,
    M::State: Clone + Debug + Hash + PartialEq + Send + Sync,
    M::Action: Clone + Debug + PartialEq + Send + Sync,
{
    let (limit, depth) = match BOUNDS {
        Bounds::Quick => (QUICK_STATES, QUICK_DEPTH),
        Bounds::Full => (limit, usize::MAX),
    };
    // The checker stops early once it has found an example or a counterexample for every property.
    // That cannot happen here, because at least one property always holds.
    let checker = model.clone().checker().threads(2).target_max_depth(depth);
    let checker = checker.target_state_count(limit).spawn_bfs().join();
    let is_exhausted = BOUNDS == Bounds::Full && checker.state_count() < limit;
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

/// Asserts that the model has no state from which [votes do not return](liveness).
fn assert_votes_return<M>(name: &str, model: &M)
where
    M: Model + Clone + Debug + Send + Sync + 'static,
    M::State: Clone + Debug + Hash + PartialEq + Send + Sync,
    M::Action: Clone + Debug + PartialEq + Send + Sync,
{
    // The check of one state takes as long as hundreds of steps of the search.
    let depth = match BOUNDS {
        Bounds::Quick => 3,
        Bounds::Full => usize::MAX,
    };
    let checker = model.clone().checker().threads(2).target_max_depth(depth);
    let checker = checker.spawn_bfs().join();
    let found = (checker.discovery(liveness::VOTES_RETURN)).map(Path::into_actions);
    assert!(found.is_none(), "{name}: no votes after {found:?}");
    let states = checker.unique_state_count();
    println!("{name}: votes return from {states} states");
}

/// Resets the version numbers in a record. Only the detection of rollbacks needs them. A model
/// without rollbacks resets them after each step, so that equivalent states compare equal.
fn reset_versions(record: &mut NodeRecord) {
    record.sequence = 0;
    record
        .peers
        .values_mut()
        .for_each(|peer| peer.version.sequence = 0);
}

/// Asserts that each property named in `rules` has a counterexample, and prints the shortest.
fn assert_finds_counterexample<M>(name: &str, model: M, rules: &[&'static str])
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
