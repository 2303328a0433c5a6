//! Detects other clients that use our nodes together with other nodes, or with another quorum. Such clients'
//! locks may not exclude ours.

use std::collections::HashSet;
use std::time::Duration;

use redlock_console::Failure;
use redlock_quorum::{
    ListInUse, NodeFailure, NodeStatus, OtherClients, QuarantineCause, Redlock, Settings,
};
use tokio::time::{sleep, timeout};

use super::options::Client;
use crate::node_lists::{Others, named};
use crate::node_report::are_quorum;

/// How often to check whether all nodes have been asked.
const LOOK: Duration = Duration::from_millis(2);

/// How often to check whether other clients keep ours from a quorum.
const DISPUTE_LOOK: Duration = Duration::from_millis(100);

/// How to react to such clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum OtherLists {
    Refused,
    Allowed,
}

/// Waits until it is known from all nodes what other clients use. The wait takes at most `node_timeout`, and
/// skips nodes that are down.
///
/// # Errors
///
/// [`Failure::OtherLists`] if other clients use something else than we do, and that is not allowed.
pub(super) async fn check(client: &Client) -> Result<(), Failure> {
    let Client {
        redlock, settings, ..
    } = client;
    let told = async {
        while redlock
            .nodes()
            .iter()
            .any(|node| *node.other_clients() == OtherClients::Unknown)
            && redlock.nodes().iter().all(is_to_be_awaited)
        {
            sleep(LOOK).await;
        }
    };
    // After the timeout the nodes that have answered decide.
    let _ = timeout(settings.node_timeout(), told).await;
    check_whole(redlock)?;
    let different = differing(&redlock.nodes(), settings);
    if different.is_empty() {
        return Ok(());
    }
    match client.other_lists {
        OtherLists::Refused => Err(refusal(redlock, different).await),
        OtherLists::Allowed => {
            client.report.notice(format_args!(
                "warning: other clients use {} together with other nodes or another quorum, so their locks and ours may not \
                 exclude each other; `redlock doctor` shows more",
                different.join(", ")
            ));
            Ok(())
        }
    }
}

/// # Errors
///
/// [`Failure::NodesLeftOut`] if our nodes do not vote, because they are only a part of those that others use.
pub(super) fn check_whole(redlock: &Redlock) -> Result<(), Failure> {
    let nodes = redlock.nodes();
    let mut lists = nodes.iter().flat_map(NodeStatus::lists);
    match lists.find(|list| list.keeps_ours_out) {
        Some(whole) => Err(Failure::NodesLeftOut {
            list: named(&whole.list, &nodes),
        }),
        None => Ok(()),
    }
}

/// A list of nodes that other clients use, and whose locks and ours may not exclude each other.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct OtherList {
    /// As in [`ListInUse`].
    pub(crate) list: String,
    /// Our nodes that tell of it.
    pub(crate) nodes: Vec<String>,
    /// Whether its clients have used the nodes for longer than those of ours.
    was_first: bool,
    /// As in [`ListInUse`].
    pub(crate) keeps_ours_out: bool,
}

impl OtherList {
    /// Which list to correct.
    pub(crate) fn advice(&self) -> &'static str {
        if self.keeps_ours_out {
            NodeFailure::NodesLeftOut.advice()
        } else if self.was_first {
            "Correct `nodes` and `quorum` in this host's settings: the others were there first."
        } else {
            "Correct `nodes` and `quorum` in their settings, and restart them: clients with this host's list were there first."
        }
    }
}

/// The lists of others that make two holders of one lock possible now, or keep ours out.
pub(crate) fn in_use(nodes: &[NodeStatus], settings: &Settings) -> Vec<OtherList> {
    let mut found: Vec<OtherList> = Vec::new();
    for node in nodes {
        let lists = node.lists().iter();
        for list in lists.filter(|list| list.progress.is_none()) {
            let is_missed =
                list.misses_ours && !is_explained(&list.list, nodes, settings, has_forgotten);
            if !is_missed && !list.keeps_ours_out {
                continue;
            }
            let name = node.name().to_owned();
            match found.iter_mut().find(|other| other.list == list.list) {
                Some(other) => other.nodes.push(name),
                None => found.push(OtherList {
                    list: list.list.clone(),
                    nodes: vec![name],
                    was_first: began_first(list, node),
                    keeps_ours_out: list.keeps_ours_out,
                }),
            }
        }
    }
    found
}

/// Whether a node knows the clients of a list for longer than those with ours.
fn began_first(list: &ListInUse, node: &NodeStatus) -> bool {
    let ours = node.lists().iter().find(|known| known.is_ours);
    ours.is_none_or(|ours| ours.begun < list.begun)
}

/// Returns why waiting for a lock is useless: other clients keep ours from a quorum, and that does not end by itself.
/// Cancel safe.
pub(super) async fn in_dispute(client: &Client) -> Failure {
    loop {
        sleep(DISPUTE_LOOK).await;
        if let Err(failure) = check_whole(&client.redlock) {
            return failure;
        }
        let nodes = client.redlock.nodes();
        let different = differing(&nodes, &client.settings);
        let is_possible = are_quorum(&nodes, &client.settings, |node| !is_in_dispute(node));
        let is_refused = client.other_lists == OtherLists::Refused;
        if is_refused && !is_possible && !different.is_empty() {
            return refusal(&client.redlock, different).await;
        }
    }
}

async fn refusal(redlock: &Redlock, nodes: Vec<String>) -> Failure {
    let clients = Others::among(&redlock.clients().await).told();
    Failure::OtherLists { nodes, clients }
}

/// The nodes for which `redlock run` refuses to start: their other clients were there before this one, and use
/// them together with other nodes or another quorum, so that their locks may not exclude ours.
pub(crate) fn differing(nodes: &[NodeStatus], settings: &Settings) -> Vec<String> {
    let differ = |node: &&NodeStatus| match node.other_clients() {
        OtherClients::Different(theirs) => !is_explained(theirs, nodes, settings, is_in_quarantine),
        OtherClients::Unknown | OtherClients::Same | _ => false,
    };
    nodes
        .iter()
        .filter(differ)
        .map(|node| node.name().to_owned())
        .collect()
}

/// Whether the locks of a list and ours exclude each other while these nodes of ours have no vote.
///
/// A node that was wiped or replaced gets a new id, so that the earlier node list looks like another one.
/// During the node's quarantine its vote does not count, so each of our quorums still contains a node of
/// theirs.
fn is_explained(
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
    nodes.iter().any(has_no_vote) && is_excluded(settings.quorum(), &voting, theirs)
}

fn is_to_be_awaited(node: &NodeStatus) -> bool {
    node.is_connected() || matches!(node.failure(), Some(NodeFailure::Connecting))
}

fn is_in_quarantine(node: &NodeStatus) -> bool {
    node.is_connected() && node.failure().is_some() && !is_in_dispute(node)
}

fn is_in_dispute(node: &NodeStatus) -> bool {
    node.failure() == Some(&NodeFailure::NodesInDispute)
}

/// Whether a node has lost its data. Its clients notice that before it votes again, and nobody has to do anything.
/// Of a node that was replaced, clients may go on using the former server.
fn has_forgotten(node: &NodeStatus) -> bool {
    matches!(
        node.failure(),
        Some(NodeFailure::Quarantined { cause, .. }) if *cause != QuarantineCause::Replaced
    )
}

/// Whether each of our quorums of voting nodes shares a node with each of theirs, given as `2 of ID ID ID`.
fn is_excluded(quorum: usize, voting: &HashSet<&str>, theirs: &str) -> bool {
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
