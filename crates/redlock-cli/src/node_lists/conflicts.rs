//! Detection of conflicting node lists: other clients that use our nodes together with different
//! nodes, or with a different quorum. Their locks may not exclude ours.

use std::collections::HashSet;

use redlock_quorum::internal::{Membership, VoterSet, different_membership, membership_of};
use redlock_quorum::{ListInUse, NodeFailure, NodeStatus, QuarantineCause, Settings};

use super::our_list;
use super::outdated::OutdatedClients;
use crate::node_list_format::format_node_list;
use crate::remedies::MOVED_LOCKS_WARNING;

/// A conflicting node list: other clients use it, and their locks may not exclude ours.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ConflictingList {
    pub(crate) list: Membership,
    /// The names of our nodes whose records contain the list.
    pub(crate) nodes: Vec<String>,
    /// Whether this list has been in use for longer than ours.
    was_first: bool,
    /// Whether a membership change has replaced this list.
    pub(crate) is_outdated: bool,
    /// Whether a membership change has replaced our list, whose age then says nothing.
    is_ours_outdated: bool,
    /// Whether this list stops the nodes' votes from counting for our list. See [`ListInUse`].
    pub(crate) keeps_ours_out: bool,
}

impl ConflictingList {
    /// Returns advice on which side should correct its node list.
    pub(crate) fn advice(&self) -> String {
        if self.is_outdated {
            return "Their list is from before a membership change. Stop these clients, or redeploy \
                    them with the settings of the current clients."
                .to_owned();
        }
        if self.is_ours_outdated {
            return NodeFailure::NodesGivenUp.advice().to_owned();
        }
        if self.keeps_ours_out {
            return NodeFailure::NodesLeftOut.advice().to_owned();
        }
        let (later, earlier) = if self.was_first {
            ("this host's", "the other clients'")
        } else {
            ("the other clients'", "this host's")
        };
        format!(
            "The mistake is probably in {later} settings, because {earlier} list was in use \
             first. The nodes do not see cron jobs between their runs, however, so find out whose \
             `nodes` or `quorum` were deployed last, and correct only those clients. \
             {MOVED_LOCKS_WARNING}"
        )
    }
}

/// Returns the other clients' node lists that currently conflict with ours. Such a list allows two
/// holders of one lock, or stops the nodes' votes from counting for us.
pub(crate) fn active_conflicting_lists(
    nodes: &[NodeStatus],
    settings: &Settings,
) -> Vec<ConflictingList> {
    collect_lists(nodes, settings, is_conflicting)
}

/// Returns the lists that would conflict with ours if the nodes forgot their membership changes.
pub(crate) fn lists_conflicting_after_forget(
    nodes: &[NodeStatus],
    settings: &Settings,
) -> Vec<ConflictingList> {
    let ours = our_list(nodes, settings);
    collect_lists(nodes, settings, |list| {
        let may_be_ours = membership_of(list).present().may_have_same_nodes(&ours);
        is_conflicting(list) || list.is_shut_out && !may_be_ours
    })
}

/// Returns the longer list because of which the nodes refuse ours, with our names of the nodes.
pub(crate) fn excluding_list(nodes: &[NodeStatus]) -> Option<String> {
    let mut lists = nodes.iter().flat_map(NodeStatus::lists);
    let whole = lists.find(|list| list.keeps_ours_out)?;
    Some(format_node_list(membership_of(whole), nodes))
}

fn is_conflicting(list: &ListInUse) -> bool {
    list.misses_ours || list.keeps_ours_out
}

fn collect_lists(
    nodes: &[NodeStatus],
    settings: &Settings,
    conflicts: impl Fn(&ListInUse) -> bool,
) -> Vec<ConflictingList> {
    let outdated = OutdatedClients::detect(nodes, settings);
    let is_ours_outdated = nodes.iter().any(|node| {
        let mut ours = node.lists().iter().filter(|list| list.is_ours);
        node.failure() == Some(&NodeFailure::NodesGivenUp)
            || ours.any(|list| outdated.contains(list))
    });
    let mut found: Vec<ConflictingList> = Vec::new();
    for node in nodes {
        let lists = node.lists().iter();
        for list in lists.filter(|list| list.progress.is_none() && conflicts(list)) {
            let name = node.name().to_owned();
            match found
                .iter_mut()
                .find(|other| other.list == *membership_of(list))
            {
                Some(other) => other.nodes.push(name),
                None => found.push(ConflictingList {
                    list: membership_of(list).clone(),
                    nodes: vec![name],
                    was_first: is_older_than_our_list(membership_of(list), nodes),
                    is_outdated: outdated.contains(list),
                    is_ours_outdated,
                    keeps_ours_out: list.keeps_ours_out,
                }),
            }
        }
    }
    found
}

/// Whether `theirs` has been in use for longer than our list. Each list has the greatest age that
/// any node records, because a node that was down or has lost its data knows only a part of it.
fn is_older_than_our_list(theirs: &Membership, nodes: &[NodeStatus]) -> bool {
    let age = |is_meant: &dyn Fn(&&ListInUse) -> bool| {
        let lists = nodes.iter().flat_map(NodeStatus::lists);
        lists.filter(is_meant).map(|list| list.in_use_for).max()
    };
    age(&|list| list.is_ours) < age(&|list| membership_of(list) == theirs)
}

/// Returns the nodes that make `redlock run` refuse to start. Other clients were using these nodes
/// first, and have a different node list or quorum. Their locks may therefore not exclude ours.
pub(crate) fn conflicting_nodes(nodes: &[NodeStatus], settings: &Settings) -> Vec<String> {
    let differ = |node: &&NodeStatus| {
        let theirs = different_membership(node);
        theirs.is_some_and(|theirs| !is_list_harmless(theirs, nodes, settings))
    };
    nodes
        .iter()
        .filter(differ)
        .map(|node| node.name().to_owned())
        .collect()
}

/// Whether the other clients' node list `theirs` is harmless, which means that each of its quorums
/// shares a node with each of ours. Our quorums exclude the nodes that are in quarantine.
///
/// A node that was wiped or replaced gets a new id, so our own earlier node list looks like a
/// foreign one. The node's vote does not count during its quarantine, so each of our quorums still
/// shares a node with each of theirs.
fn is_list_harmless(theirs: &Membership, nodes: &[NodeStatus], settings: &Settings) -> bool {
    let voting: HashSet<&str> = nodes
        .iter()
        .filter(|node| !is_in_quarantine(node))
        .filter_map(NodeStatus::id)
        .collect();
    let ours = VoterSet::new(settings.quorum(), voting.into_iter().map(Some));
    nodes.iter().any(is_in_quarantine) && theirs.always_meets(&ours)
}

fn is_in_quarantine(node: &NodeStatus) -> bool {
    node.is_connected() && node.failure().is_some() && !is_in_dispute(node)
}

pub(crate) fn is_in_dispute(node: &NodeStatus) -> bool {
    node.failure() == Some(&NodeFailure::NodesInDispute)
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
