//! Whether nodes have nearly as many clients as they serve. Pure.

use redlock_quorum::NodeFacts;

use super::findings::{Finding, note, problem};
use crate::node_report::SurveyedNode;

/// How many clients a node serves: they take its core for a second when all connect at once. docs/nodes.md has the costs.
const SERVED: u64 = 3000;

pub(super) fn findings(nodes: &[SurveyedNode]) -> impl Iterator<Item = Finding> {
    nodes.iter().filter_map(|node| {
        let allowed = node.facts.as_ref().and_then(NodeFacts::max_clients);
        finding(&node.name, node.measured.as_ref()?.clients, allowed)
    })
}

fn finding(node: &str, clients: u64, allowed: Option<u64>) -> Option<Finding> {
    let nodes = vec![node.to_owned()];
    if let Some(allowed) = allowed.filter(|allowed| is_near(clients, *allowed)) {
        return Some(problem(
            nodes,
            format!("it has {clients} connections, and refuses more than {allowed} (maxclients)"),
            "Raise maxclients, and with it the limit of open files. CLIENT LIST shows who is connected.",
        ));
    }
    is_near(clients, SERVED).then(|| {
        note(
            nodes,
            format!(
                "it has {clients} connections, and a node should have {SERVED} clients at most"
            ),
            "Share one client in each process, or give a part of your services their own nodes.",
        )
    })
}

/// A fifth is left for a rollout, in which old and new processes run together.
fn is_near(clients: u64, limit: u64) -> bool {
    clients >= limit - limit / 5
}

#[cfg(test)]
mod tests;
