//! Formatting and analysis of the node lists that clients have announced in the nodes' records.

use std::collections::BTreeSet;
use std::time::Duration;

use redlock_console::output::{Medium, Table, Tone, known, plain, short};
use redlock_quorum::internal::{Membership, membership_of};
use redlock_quorum::{ChangeProgress, ListInUse, NodeFailure, NodeResult, NodeStatus};

/// The label for a node that is not in our node list. Its id follows.
const UNKNOWN_NODE: &str = "a node that is not in your list, id";

/// Builds a table with one row for each node list in each node's record.
pub(crate) fn node_list_table(nodes: &[NodeStatus]) -> Table {
    table_of_lists(nodes, |_| true)
}

/// Renders [`node_list_table`]. On a terminal, one line stands for the other lists that are not in use,
/// of which each restart of an empty node leaves one more.
pub(crate) fn format_relevant_lists(nodes: &[NodeStatus], medium: Medium) -> String {
    let is_shown = |list: &ListInUse| medium == Medium::Pipe || !is_unused_other_list(list);
    let table = table_of_lists(nodes, is_shown).render(medium);
    let all = nodes.iter().flat_map(NodeStatus::lists);
    let hidden = Vec::from_iter(all.filter(|list| !is_shown(list)));
    let Some(seen) = hidden.iter().map(|list| list.since_announced).min() else {
        return table;
    };
    let seen = format_time_ago(seen);
    let summary = match BTreeSet::from_iter(hidden.into_iter().map(membership_of)).len() {
        1 => format!("1 other list, last seen {seen}; --json has it"),
        count => format!("{count} other lists, last seen {seen}; --json has them"),
    };
    table + &medium.paragraph("not in use", Tone::Faint, &summary) + "\n"
}

fn is_unused_other_list(list: &ListInUse) -> bool {
    list.progress.is_none() && !list.may_hold_locks && !list.is_ours
}

fn table_of_lists(nodes: &[NodeStatus], is_shown: impl Fn(&ListInUse) -> bool) -> Table {
    let mut table = Table::new(&["NODE", "LIST", "SINCE", "SEEN", "STATE"]);
    for node in nodes {
        let shown = Vec::from_iter(node.lists().iter().filter(|list| is_shown(list)));
        for list in &shown {
            let (state, tone) = list_state_label(list);
            table.row(vec![
                plain(&node.name()),
                plain(&format_node_list(membership_of(list), nodes)),
                plain(&format_time_ago(list.in_use_for)),
                plain(&format_time_ago(list.since_announced)),
                (state.to_owned(), tone),
            ]);
        }
        if shown.is_empty() {
            let why = match (node.failure(), node.lists()) {
                (Some(failure), _) => failure.to_string(),
                (None, []) => "no list yet".to_owned(),
                (None, [_, ..]) => "no list in use".to_owned(),
            };
            let [since, seen, state] = [(); 3].map(|()| known(None));
            let why = (why, Tone::Faint);
            table.row(vec![plain(&node.name()), why, since, seen, state]);
        }
    }
    table
}

pub(crate) fn format_time_ago(duration: Duration) -> String {
    format!("{} ago", short(duration))
}

pub(crate) fn list_state_label(list: &ListInUse) -> (&'static str, Tone) {
    match (list.progress, list.may_hold_locks) {
        (Some(ChangeProgress::Done), _) => ("change done", Tone::Good),
        (Some(ChangeProgress::Closed), _) => ("former list closed", Tone::Doubtful),
        (Some(ChangeProgress::Begun | _), true) => ("change begun", Tone::Doubtful),
        (Some(ChangeProgress::Begun | _), false) => ("change given up", Tone::Faint),
        (None, true) => ("in use", Tone::Plain),
        (None, false) => ("not in use", Tone::Faint),
    }
}

/// Servers with the same node id, because the data of one was copied to the others.
pub(crate) struct CopiedNodes {
    pub(crate) nodes: Vec<String>,
}

impl CopiedNodes {
    pub(crate) const DESCRIPTION: &str = "one of these servers has a copy of the other's data. A client that uses both puts one \
         of them in quarantine, and may choose the original";
    pub(crate) const ADVICE: &str = "The copy needs a node record of its own. Do not delete the \
         record on the original, which can stop locking; follow docs/change-nodes.md, \"A new \
         server has a copy of a node\".";

    /// Finds the first such group among the connected nodes.
    pub(crate) fn detect(nodes: &[NodeStatus]) -> Option<Self> {
        let connected = nodes.iter().filter(|node| node.is_connected());
        connected.clone().find_map(|node| {
            let id = node.id()?;
            let alike = connected.clone().filter(|other| other.id() == Some(id));
            let nodes: Vec<_> = alike.map(|node| node.name().to_owned()).collect();
            (nodes.len() > 1).then_some(Self { nodes })
        })
    }
}

/// Configured nodes that did not reply and may have been removed by a membership change.
///
/// Node records identify nodes by id, and this client cannot read the id of an unreachable node. So
/// only the operator can confirm that these are the removed nodes.
pub(crate) struct PossiblyMovedNodes {
    pub(crate) nodes: Vec<String>,
    /// How long ago a client last announced the membership change (the old and the new node list).
    ago: Duration,
}

impl PossiblyMovedNodes {
    pub(crate) const ADVICE: &str = "Compare `nodes` with the settings of the other clients. If \
         they have replaced this node with another server, copy both `nodes` and `next_nodes` \
         from them, and do not start the old server.";

    pub(crate) fn detect(nodes: &[NodeStatus]) -> Option<Self> {
        let lists = nodes.iter().flat_map(NodeStatus::lists);
        let done = lists.filter(|list| list.progress == Some(ChangeProgress::Done));
        let moves = done.filter(|change| membership_of(change).removes_a_node());
        let ago = moves.map(|change| change.since_announced).min()?;
        let unmet = nodes.iter().filter(|node| node.id().is_none());
        let nodes: Vec<_> = unmet.map(|node| node.name().to_owned()).collect();
        (!nodes.is_empty()).then_some(Self { nodes, ago })
    }

    /// Returns the message that follows the nodes' names in the output.
    pub(crate) fn description(&self) -> String {
        format!(
            "it may have been replaced: clients changed their node list {} and removed a node",
            format_time_ago(self.ago)
        )
    }
}

/// The clients that use a different node list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum OtherListClients {
    /// The program, process and host of each such client that is currently connected.
    Named(BTreeSet<String>),
    /// The Redis user may not run `CLIENT LIST`.
    Hidden,
}

impl OtherListClients {
    /// Finds the clients that use a different node list. `clients` holds each node's connected
    /// clients. A client with our node list connects to all our nodes. So if a client is missing
    /// from one of them, we assume that its list differs.
    pub(crate) fn from_client_lists(clients: &[NodeResult<BTreeSet<String>>]) -> Self {
        let answers: Vec<_> = clients
            .iter()
            .filter_map(|node| node.result().ok())
            .collect();
        let is_hidden =
            |node: &NodeResult<_>| matches!(node.result(), Err(NodeFailure::Permission { .. }));
        if answers.len() < 2 && clients.iter().any(is_hidden) {
            return Self::Hidden;
        }
        let is_everywhere =
            |client: &&String| answers.iter().all(|clients| clients.contains(*client));
        let all = answers.iter().copied().flatten();
        Self::Named(
            all.filter(|client| !is_everywhere(client))
                .cloned()
                .collect(),
        )
    }

    pub(crate) fn describe(&self) -> String {
        match self {
            Self::Named(clients) if clients.is_empty() => {
                "These clients cannot be identified: they use additional nodes or a different \
                 quorum, or they have exited."
                    .to_owned()
            }
            Self::Named(clients) => {
                format!(
                    "These clients are: {}.",
                    clients
                        .iter()
                        .map(String::as_str)
                        .collect::<Vec<_>>()
                        .join("; ")
                )
            }
            Self::Hidden => {
                "These clients cannot be identified, because this Redis user may not run `CLIENT \
                 LIST`. Add `+client|list` to its ACL rule to allow that."
                    .to_owned()
            }
        }
    }
}

pub(crate) fn format_node_list(list: &Membership, nodes: &[NodeStatus]) -> String {
    format_list_with_names(list, |id| {
        nodes
            .iter()
            .find(|node| node.id() == Some(id))
            .map(NodeStatus::name)
    })
}

/// Formats a node list for display: `2 of ID ID ID` becomes `2 of 3: NAME, NAME, NAME`, using our
/// names for the nodes that we know. The two sides of a change, `2 of ... > 2 of ...`, are joined
/// by `then`.
pub(crate) fn format_list_with_names<'a>(
    list: &Membership,
    name: impl Fn(&str) -> Option<&'a str>,
) -> String {
    let sides = list.voter_sets().map(|side| {
        let names = side.ids().map(|id| match id {
            Some(id) => name(id).map_or_else(|| format!("{UNKNOWN_NODE} {id}"), str::to_owned),
            None => "an unidentified node".to_owned(),
        });
        let names: Vec<_> = names.collect();
        let quorum = side.quorum_size();
        format!("{quorum} of {}: {}", names.len(), names.join(", "))
    });
    sides.collect::<Vec<_>>().join(", then ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_lists_are_displayed_with_node_names() {
        let name = |id: &str| {
            [("1", "a"), ("2", "b")]
                .into_iter()
                .find(|(known, _)| *known == id)
                .map(|(_, name)| name)
        };
        let format = |list| format_list_with_names(&Membership::parse(list).unwrap(), name);
        assert_eq!(format("2 of 1 2"), "2 of 2: a, b");
        assert_eq!(
            format("2 of 1 2 > 2 of 2 7 ~"),
            "2 of 2: a, b, then 2 of 3: b, a node that is not in your list, id 7, an unidentified node"
        );
    }
}
