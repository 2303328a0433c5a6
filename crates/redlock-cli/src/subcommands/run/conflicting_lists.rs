//! Detection of conflicting node lists: other clients that use our nodes together with different
//! nodes, or with a different quorum. Their locks may not exclude ours.

use std::collections::HashSet;
use std::time::Duration;

use redlock_console::Failure;
use redlock_quorum::{
    ListInUse, NodeFailure, NodeStatus, OtherClients, QuarantineCause, Redlock, Settings,
};
use tokio::time::{sleep, timeout};

use super::options::Client;
use crate::node_list_format::{OtherListClients, format_node_list};
use crate::node_report::form_quorum;

/// How often to check whether every node has reported the other clients' node lists.
const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// How often to check whether a conflicting node list denies us a quorum.
const CONFLICT_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Whether a command may run although other clients use a conflicting node list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ConflictPolicy {
    Refused,
    Allowed,
}

/// Checks for conflicting node lists. First waits for at most `node_timeout` until every node has
/// reported what other clients use. Nodes that are down are not waited for.
///
/// # Errors
///
/// [`Failure::OtherLists`] if other clients use a conflicting node list, and that is not allowed.
pub(super) async fn check_no_conflict(client: &Client) -> Result<(), Failure> {
    let Client {
        redlock, settings, ..
    } = client;
    let all_reported = async {
        while redlock
            .nodes()
            .iter()
            .any(|node| *node.other_clients() == OtherClients::Unknown)
            && redlock.nodes().iter().all(is_connected_or_connecting)
        {
            sleep(POLL_INTERVAL).await;
        }
    };
    // After the timeout, decide from the nodes that have replied.
    let _ = timeout(settings.node_timeout(), all_reported).await;
    check_not_subset(redlock)?;
    let different = conflicting_nodes(&redlock.nodes(), settings);
    if different.is_empty() {
        return Ok(());
    }
    match client.other_lists {
        ConflictPolicy::Refused => Err(conflict_failure(redlock, different).await),
        ConflictPolicy::Allowed => {
            client.report.notice(format_args!(
                "warning: other clients use {} with a different node list or quorum, so they \
                 could hold a lock at the same time as this client; run `redlock doctor` for \
                 details",
                different.join(", ")
            ));
            Ok(())
        }
    }
}

/// Checks that our node list is not a subset of a list that other clients use.
///
/// # Errors
///
/// [`Failure::NodesLeftOut`] if our nodes do not vote because our list is such a subset.
pub(super) fn check_not_subset(redlock: &Redlock) -> Result<(), Failure> {
    let nodes = redlock.nodes();
    let mut lists = nodes.iter().flat_map(NodeStatus::lists);
    match lists.find(|list| list.keeps_ours_out) {
        Some(whole) => Err(Failure::NodesLeftOut {
            list: format_node_list(&whole.list, &nodes),
        }),
        None => Ok(()),
    }
}

/// A conflicting node list: other clients use it, and their locks may not exclude ours.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ConflictingList {
    /// The list in the notation of [`ListInUse`], such as `2 of ID ID ID`.
    pub(crate) list: String,
    /// The names of our nodes whose records contain the list.
    pub(crate) nodes: Vec<String>,
    /// Whether this list has been in use for longer than ours.
    was_first: bool,
    /// Whether this list stops the nodes' votes from counting for our list. See [`ListInUse`].
    pub(crate) keeps_ours_out: bool,
}

impl ConflictingList {
    /// Returns advice on which side should correct its node list.
    pub(crate) fn advice(&self) -> &'static str {
        if self.keeps_ours_out {
            NodeFailure::NodesLeftOut.advice()
        } else if self.was_first {
            "Correct `nodes` and `quorum` in this host's settings, because the other clients' \
             list was in use first."
        } else {
            "Correct `nodes` and `quorum` in the other clients' settings and restart them, \
             because this host's list was in use first."
        }
    }
}

/// Returns the other clients' node lists that currently conflict with ours. Such a list allows two
/// holders of one lock, or stops the nodes' votes from counting for us.
pub(crate) fn active_conflicting_lists(
    nodes: &[NodeStatus],
    settings: &Settings,
) -> Vec<ConflictingList> {
    let mut found: Vec<ConflictingList> = Vec::new();
    for node in nodes {
        let lists = node.lists().iter();
        for list in lists.filter(|list| list.progress.is_none()) {
            let is_missed =
                list.misses_ours && !is_list_harmless(&list.list, nodes, settings, has_lost_state);
            if !is_missed && !list.keeps_ours_out {
                continue;
            }
            let name = node.name().to_owned();
            match found.iter_mut().find(|other| other.list == list.list) {
                Some(other) => other.nodes.push(name),
                None => found.push(ConflictingList {
                    list: list.list.clone(),
                    nodes: vec![name],
                    was_first: is_older_than_our_list(list, node),
                    keeps_ours_out: list.keeps_ours_out,
                }),
            }
        }
    }
    found
}

/// Whether `node` has had `list` in its record for longer than our list.
fn is_older_than_our_list(list: &ListInUse, node: &NodeStatus) -> bool {
    let ours = node.lists().iter().find(|known| known.is_ours);
    ours.is_none_or(|ours| ours.begun < list.begun)
}

/// Resolves with a failure once a conflicting node list denies us a quorum. Such a conflict does
/// not go away by itself, so the caller should stop waiting for the lock. Cancel safe.
pub(super) async fn wait_for_conflict(client: &Client) -> Failure {
    loop {
        sleep(CONFLICT_POLL_INTERVAL).await;
        if let Err(failure) = check_not_subset(&client.redlock) {
            return failure;
        }
        let nodes = client.redlock.nodes();
        let different = conflicting_nodes(&nodes, &client.settings);
        let is_possible = form_quorum(&nodes, &client.settings, |node| !is_in_dispute(node));
        let is_refused = client.other_lists == ConflictPolicy::Refused;
        if is_refused && !is_possible && !different.is_empty() {
            return conflict_failure(&client.redlock, different).await;
        }
    }
}

async fn conflict_failure(redlock: &Redlock, nodes: Vec<String>) -> Failure {
    let clients = OtherListClients::from_client_lists(&redlock.clients().await).describe();
    Failure::OtherLists { nodes, clients }
}

/// Returns the nodes that make `redlock run` refuse to start. Other clients were using these nodes
/// first, and have a different node list or quorum. Their locks may therefore not exclude ours.
pub(crate) fn conflicting_nodes(nodes: &[NodeStatus], settings: &Settings) -> Vec<String> {
    let differ = |node: &&NodeStatus| match node.other_clients() {
        OtherClients::Different(theirs) => {
            !is_list_harmless(theirs, nodes, settings, is_in_quarantine)
        }
        OtherClients::Unknown | OtherClients::Same | _ => false,
    };
    nodes
        .iter()
        .filter(differ)
        .map(|node| node.name().to_owned())
        .collect()
}

/// Whether the other clients' node list `theirs` is harmless, which means that each of its quorums
/// shares a node with each of ours. Our quorums exclude the nodes for which `has_no_vote` is true.
///
/// A node that was wiped or replaced gets a new id, so our own earlier node list looks like a
/// foreign one. The node's vote does not count during its quarantine, so each of our quorums still
/// shares a node with each of theirs.
fn is_list_harmless(
    theirs: &str,
    nodes: &[NodeStatus],
    settings: &Settings,
    has_no_vote: fn(&NodeStatus) -> bool,
) -> bool {
    let voting: HashSet<&str> = nodes
        .iter()
        .filter(|node| !has_no_vote(node))
        .filter_map(NodeStatus::id)
        .collect();
    nodes.iter().any(has_no_vote) && quorums_intersect(settings.quorum(), &voting, theirs)
}

fn is_connected_or_connecting(node: &NodeStatus) -> bool {
    node.is_connected() || matches!(node.failure(), Some(NodeFailure::Connecting))
}

fn is_in_quarantine(node: &NodeStatus) -> bool {
    node.is_connected() && node.failure().is_some() && !is_in_dispute(node)
}

fn is_in_dispute(node: &NodeStatus) -> bool {
    node.failure() == Some(&NodeFailure::NodesInDispute)
}

fn has_lost_state(node: &NodeStatus) -> bool {
    node.failure().is_some_and(is_state_loss)
}

/// Whether a node is quarantined for any cause other than a replaced server.
///
/// If the same server loses its state, no action is needed: all clients notice the loss before the
/// node votes again. A replacement is different, because some clients may keep using the old
/// server.
pub(crate) fn is_state_loss(failure: &NodeFailure) -> bool {
    matches!(
        failure,
        NodeFailure::Quarantined { cause, .. } if *cause != QuarantineCause::Replaced
    )
}

/// Whether every quorum of our `voting` nodes intersects every quorum of `theirs`, which is given
/// as `2 of ID ID ID`.
fn quorums_intersect(quorum: usize, voting: &HashSet<&str>, theirs: &str) -> bool {
    let Some((their_quorum, ids)) = theirs.split_once(" of ") else {
        return false;
    };
    let Ok(their_quorum) = their_quorum.parse::<usize>() else {
        return false;
    };
    let all: HashSet<&str> = voting.iter().copied().chain(ids.split(' ')).collect();
    quorum.saturating_add(their_quorum) > all.len()
}

#[cfg(test)]
mod tests;
