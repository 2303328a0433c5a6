//! Models that are searched exhaustively for a counterexample.
//!
//! The models run the shipped state machines: `EligibilityState` and `LeaseState` decide in a model
//! as they do in the library. Only nodes, network and time are modelled. Each model also contains
//! rules that are known to be wrong. A search that finds no counterexample proves something only if
//! it finds one for a wrong rule, so [`assert_safe`] does both, within the same bounds.
//!
//! A debug build searches only the smallest scenarios of each test, but searches them completely.
//! `make model` searches all scenarios in a release build, and prints the numbers of states.

mod clock_guard;
mod fencing;
mod frozen_client;
mod liveness;
mod membership;
mod restart_guard;
mod side_connection;
mod token_lock;

use std::fmt::Debug;
use std::hash::Hash;

use stateright::{Checker, HasDiscoveries, Model};

use crate::NodeRecord;

/// What the checker requires of a model, and of its states and steps.
trait Searchable: Model<State: Part + Hash, Action: Part> + Clone + Send + Sync + 'static {}
impl<M: Model<State: Part + Hash, Action: Part> + Clone + Send + Sync + 'static> Searchable for M {}

trait Part: Clone + Debug + PartialEq + Send + Sync + 'static {}
impl<T: Clone + Debug + PartialEq + Send + Sync + 'static> Part for T {}

/// Returns the first `small` cases in a debug build, and all cases in a release build. The search
/// of a small case takes a few seconds at most.
fn cases_for_this_build<T>(small: usize, all: &[T]) -> &[T] {
    assert!(small > 0, "the test would check nothing in a debug build");
    if cfg!(debug_assertions) {
        &all[..small]
    } else {
        all
    }
}

/// The `limit` that lets [`assert_safe`] visit every reachable state.
const NO_STATE_LIMIT: usize = usize::MAX;

/// Asserts that none of `properties` has a counterexample in `scenario` under the `shipped` rule,
/// and that one of them has a counterexample under each of the `wrong` rules. Each search is
/// breadth-first, and stops after `limit` transitions.
fn assert_safe<M: Searchable, R: Copy + Debug>(
    name: &str,
    scenario: impl Fn(R) -> M,
    shipped: R,
    wrong: &[R],
    properties: &[&'static str],
    limit: usize,
) {
    assert!(!wrong.is_empty(), "{name}: the search has no control");
    for rule in wrong {
        let checker = search(scenario(*rule), properties, limit);
        let states = checker.unique_state_count();
        let Some(found) = counterexample(&checker, properties) else {
            panic!("{name}: {rule:?} has no counterexample in {states} states");
        };
        println!("{name}: under {rule:?}, {found}");
    }
    assert_no_counterexample(name, scenario(shipped), properties, limit);
}

/// Asserts that [votes return](liveness) from every reachable state of the model.
fn assert_votes_return<M: Searchable>(name: &str, model: M) {
    let name = format!("{name}, liveness");
    assert_no_counterexample(&name, model, &[liveness::VOTES_RETURN], NO_STATE_LIMIT);
}

/// Asserts that none of `properties` has a counterexample. If the search is complete, it also
/// asserts that every `sometimes` property is reached, because a model in which nothing happens
/// would pass trivially.
fn assert_no_counterexample<M: Searchable>(
    name: &str,
    model: M,
    properties: &[&'static str],
    limit: usize,
) {
    let checker = search(model, properties, limit);
    if let Some(found) = counterexample(&checker, properties) {
        panic!("{name}: {found}");
    }
    let is_complete = checker.state_count() < limit;
    for property in checker.model().properties() {
        let is_required = is_complete && !property.expectation.discovery_is_failure();
        assert!(
            !is_required || checker.discovery(property.name).is_some(),
            "{name}: \"{}\" never happens",
            property.name
        );
    }
    let states = checker.unique_state_count();
    let all = if is_complete { "all" } else { "the first" };
    println!("{name}: no counterexample in {all} {states} states");
}

/// Searches until one of `properties` is violated, or for `limit` transitions.
fn search<M: Searchable>(
    model: M,
    properties: &[&'static str],
    limit: usize,
) -> impl Checker<M> + use<M> {
    let any = HasDiscoveries::AnyOf(properties.iter().copied().collect());
    let checker = model.checker().threads(2).finish_when(any);
    checker.target_state_count(limit).spawn_bfs().join()
}

/// Describes the steps that violate one of `properties`, if the search has found any.
fn counterexample<M: Searchable>(
    checker: &impl Checker<M>,
    properties: &[&'static str],
) -> Option<String> {
    properties.iter().find_map(|property| {
        let steps = checker.discovery(property)?.into_actions();
        Some(format!("\"{property}\" is broken by {steps:?}"))
    })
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

/// Asserts that each of `properties` has a counterexample, and prints it.
fn assert_finds_counterexample<M: Searchable>(name: &str, model: &M, properties: &[&'static str]) {
    for property in properties {
        let checker = search(model.clone(), &[property], NO_STATE_LIMIT);
        let states = checker.unique_state_count();
        let Some(found) = counterexample(&checker, &[property]) else {
            panic!("{name}: \"{property}\" holds in {states} states");
        };
        println!("{name}: {found}");
    }
}
