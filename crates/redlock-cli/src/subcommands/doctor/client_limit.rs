//! Check for nodes that are close to their limit of connected clients. Does no IO.

use redlock_quorum::NodeFacts;

use super::findings::{Finding, note, problem};
use crate::node_report::SurveyedNode;
use crate::remedies::MOVED_LOCKS_WARNING;

/// The recommended maximum of clients on a node. If this many connect at once, they occupy its CPU
/// core for seconds. See docs/performance.md for the costs.
const RECOMMENDED_MAX_CLIENTS: u64 = 3000;

pub(super) fn findings(nodes: &[SurveyedNode]) -> impl Iterator<Item = Finding> {
    nodes.iter().filter_map(|node| {
        let allowed = node.facts.as_ref().and_then(NodeFacts::max_clients);
        check_client_count(&node.name, node.measured.as_ref()?.clients, allowed)
    })
}

fn check_client_count(node: &str, clients: u64, allowed: Option<u64>) -> Option<Finding> {
    let nodes = vec![node.to_owned()];
    if let Some(allowed) = allowed.filter(|allowed| is_near_limit(clients, *allowed)) {
        return Some(problem(
            nodes,
            format!("it has {clients} connections, close to its limit of {allowed} (maxclients)"),
            "Raise maxclients and the server's limit of open files. `CLIENT LIST` shows who is \
             connected.",
        ));
    }
    is_near_limit(clients, RECOMMENDED_MAX_CLIENTS).then(|| {
        note(
            nodes,
            format!(
                "it has {clients} connections; the recommended maximum is \
                 {RECOMMENDED_MAX_CLIENTS} clients per node"
            ),
            format!(
                "Use one shared client per process, or move some of your services to separate \
                 nodes. \
                 {MOVED_LOCKS_WARNING}"
            ),
        )
    })
}

/// Whether `clients` is at least 80 % of `limit`. The rest is headroom for a rollout, in which old
/// and new processes run side by side.
fn is_near_limit(clients: u64, limit: u64) -> bool {
    clients >= limit - limit / 5
}

#[cfg(test)]
mod tests {
    use super::super::findings::Severity;
    use super::*;

    #[test]
    fn a_high_client_count_is_a_note_and_80_percent_of_the_limit_is_a_problem() {
        let table = [
            (79, Some(100), None),
            (80, Some(100), Some(Severity::Problem)),
            (2399, None, None),
            (2400, None, Some(Severity::Note)),
            (2400, Some(10_000), Some(Severity::Note)),
            (8000, Some(10_000), Some(Severity::Problem)),
        ];
        for (clients, allowed, expected) in table {
            let severity =
                check_client_count("a", clients, allowed).map(|finding| finding.severity);
            assert_eq!(severity, expected, "{clients} of {allowed:?}");
        }
    }
}
