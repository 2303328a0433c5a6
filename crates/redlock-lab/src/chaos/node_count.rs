//! The number of nodes that a run starts if `REDLOCK_NODES` is set. Those nodes are never contacted.
//!
//! A CI job may set the variable for its other tests, so a number that does not fit is no error.

use std::collections::BTreeSet;
use std::time::Duration;

use redlock_console::{Failure, Report};
use redlock_quorum::internal::builder_without_secrets;

use super::plan::plan_faults;
use super::quarantine::Quarantine;
use super::scenario::{NODES_DEFAULT, Overrides, Scenario, VictimCount};
use super::target_nodes::NodeSource;
use super::{Args, settings};

const VARIABLE: &str = "REDLOCK_NODES";
/// The fewest nodes that tolerate a failure.
const NODES_MIN: usize = 3;

/// Loads the scenario, for as many nodes as the variable lists if it fits that number. Prints a
/// notice if the variable has changed the number, or could not.
pub(super) fn load_scenario(
    args: &Args,
    source: &NodeSource,
    given: Overrides,
    seed: u64,
    report: Report,
) -> Result<Scenario, Failure> {
    let text = Scenario::read_text(&args.scenario)?;
    let usual = Scenario::parse(&args.scenario, &text, &given);
    let Some(count) = of_environment().filter(|_| source.node_names().is_none()) else {
        return usual;
    };
    if usual.as_ref().is_ok_and(|usual| usual.nodes.len() == count) {
        return usual;
    }
    let given = Overrides {
        nodes: None,
        default_node_count: Some(count),
        ..given
    };
    let intended = usual.as_ref().ok().map(|usual| Effects::of(usual, seed));
    let why = match Scenario::parse(&args.scenario, &text, &given) {
        _ if count < NODES_MIN => "so few nodes tolerate no failure",
        Ok(resized) if resized.nodes.len() != count => "the scenario sets `nodes`",
        Ok(resized)
            if intended
                .as_ref()
                .is_none_or(|one| *one == Effects::of(&resized, seed)) =>
        {
            let builder = settings::combine(args, source, &mut resized.clone());
            if builder.settings().is_ok() {
                report.notice(format_args!(
                    "testing {count} nodes, as many as {VARIABLE} lists"
                ));
                return Ok(resized);
            }
            "the settings are invalid with that number"
        }
        Ok(_) | Err(_) => "the scenario's faults do not fit that number",
    };
    let usual = usual?;
    report.notice(format_args!(
        "the number of nodes is {}, although {VARIABLE} lists {count}: {why}",
        usual.nodes.len()
    ));
    Ok(usual)
}

/// Returns the number of nodes in the variable, if it is set and valid.
fn of_environment() -> Option<usize> {
    let urls = std::env::var(VARIABLE).ok()?;
    let builder = builder_without_secrets().flag(VARIABLE, "nodes", &urls);
    Some(builder.settings().ok()?.nodes())
}

/// Returns the shell assignment that repeats a run on `count` nodes, if the variable has chosen
/// that number. Its URLs are placeholders.
pub(super) fn assignment_to_repeat(
    args: &Args,
    source: &NodeSource,
    count: usize,
) -> Option<String> {
    if source.node_names().is_some() || count < NODES_MIN || of_environment() != Some(count) {
        return None;
    }
    let usual = settings::node_names_from_config(args).map_or(NODES_DEFAULT, |names| names.len());
    let urls = Vec::from_iter((0..count).map(|node| format!("redis://node-{node}")));
    (count != usual).then(|| format!("{VARIABLE}={}", urls.join(",")))
}

/// What a scenario tests. It fits another number of nodes only if this stays the same: two nodes
/// are a minority of five, but a majority of three.
#[derive(Debug, Default, PartialEq, Eq)]
struct Effects {
    /// The indexes of the scheduled faults that find all their victims at least once.
    complete: BTreeSet<usize>,
    /// The indexes of the scheduled faults that leave no healthy majority at least once.
    outages: BTreeSet<usize>,
    allows_random_outage: bool,
}

impl Effects {
    fn of(scenario: &Scenario, seed: u64) -> Self {
        let nodes = scenario.nodes.len();
        let clients = scenario.exposed_clients().len();
        let minority = VictimCount::Minority.resolve(nodes);
        let random = scenario.random.as_ref();
        let mut effects = Self {
            allows_random_outage: random.is_some_and(|one| one.nodes.resolve(nodes) > minority),
            ..Self::default()
        };
        let mut healthy_from = vec![Duration::ZERO; nodes];
        let plan = plan_faults(scenario, &Quarantine::default(), seed);
        for victims in plan.chunk_by(|one, next| one.origin == next.origin) {
            let fault = &victims[0];
            let Some(index) = fault.origin.scheduled_fault() else {
                continue;
            };
            if victims.len() >= scenario.faults[index].action_count(nodes, clients) {
                effects.complete.insert(index);
            }
            for node in victims.iter().filter_map(|one| one.action.node()) {
                healthy_from[node] = fault.until.unwrap_or(fault.at + Duration::from_nanos(1));
            }
            if healthy_from.iter().filter(|from| **from > fault.at).count() > minority {
                effects.outages.insert(index);
            }
        }
        effects
    }
}
