//! The advice on a quorum that tolerates fewer failures than the service requires.

use super::format_range;
use crate::config::Settings;
use crate::protocol::ListQuorum;

/// Says how each node list can tolerate `required` failures.
pub(super) fn advice(settings: &Settings, required: usize) -> String {
    let names = [("nodes", "quorum"), ("next_nodes", "next_quorum")];
    let lists = settings.quorum.lists().zip(names);
    let too_strict = lists.filter(|(list, _)| list.tolerated_failures() < required);
    let mut steps: Vec<_> = too_strict
        .map(
            |(list, (nodes, quorum))| match valid_quorums(list, required) {
                None => too_few_nodes(settings, nodes, required),
                // The new quorum could make the two lists equal, which is refused.
                Some(range) if changes_only_the_quorum(settings) => {
                    format!(
                        "complete the change that is in progress, and then use a quorum of {range}"
                    )
                }
                Some(range) => format!("set {quorum} to {range}"),
            },
        )
        .collect();
    steps.dedup();
    if settings.nodes_allowing_lost_writes().next().is_some() {
        let risk = "with dangerous_allow_lost_writes, a smaller quorum can give a lock two holders";
        steps.push(risk.to_owned());
    }
    steps.join("; ")
}

/// Formats the quorums of `list` that tolerate `required` failures, if there are any.
fn valid_quorums(list: ListQuorum, required: usize) -> Option<String> {
    let nodes = list.nodes().len();
    let range = nodes / 2 + 1..=nodes.saturating_sub(required);
    (!range.is_empty()).then(|| format_range(&range))
}

fn changes_only_the_quorum(settings: &Settings) -> bool {
    let next = settings.quorum.next_list();
    next.is_some_and(|next| next.nodes() == settings.quorum.current_list().nodes())
}

/// `list` is the name of the list that is too short.
fn too_few_nodes(settings: &Settings, list: &str, required: usize) -> String {
    let needed = required.saturating_mul(2).saturating_add(1);
    let step = if list == "nodes" && settings.changes_nodes() {
        "so lower the requirement until the change is complete"
    } else {
        "but do not simply replace a list that is in use; see docs/change-nodes.md, \"Change the \
         nodes\""
    };
    format!("`{list}` needs at least {needed} entries, {step}")
}
