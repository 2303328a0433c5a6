//! The diagnosis of a missing quorum. Does no IO.

use std::time::Duration;

use redlock_quorum::Settings;

use crate::node_report::{SurveyedNode, VotingState, form_quorum};

/// Why the voting nodes form no quorum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outage {
    /// Enough quarantines end within this time.
    Quarantine(Duration),
    /// A majority of the nodes is usable, but the configured quorum is larger.
    RaisedQuorum,
    /// Too few nodes are reachable.
    UnreachableNodes,
}

impl Outage {
    /// Returns `None` if there is a quorum, or if only the nodes' own findings explain its absence.
    pub(super) fn of(nodes: &[SurveyedNode], settings: &Settings) -> Option<Self> {
        if form_quorum(nodes, settings, SurveyedNode::is_voting) {
            return None;
        }
        let waits: Vec<_> = nodes.iter().map(time_until_vote).collect();
        let is_enough = |time: &Duration| {
            form_quorum(&waits, settings, |wait| {
                wait.is_some_and(|wait| wait <= *time)
            })
        };
        let usable = waits.iter().flatten().copied();
        if let Some(left) = usable.clone().filter(is_enough).min() {
            return Some(Self::Quarantine(left));
        }
        if !settings.changes_nodes() && usable.count() > nodes.len() / 2 {
            return Some(Self::RaisedQuorum);
        }
        let is_reachable = |node: &SurveyedNode| node.state() != VotingState::Unreachable;
        (!form_quorum(nodes, settings, is_reachable)).then_some(Self::UnreachableNodes)
    }
}

/// Returns how long it takes until the node votes, or `None` if waiting does not help.
fn time_until_vote(node: &SurveyedNode) -> Option<Duration> {
    match node.state() {
        VotingState::Votes => Some(Duration::ZERO),
        VotingState::Quarantined(left) => Some(left),
        VotingState::Refused | VotingState::Late | VotingState::Unreachable => None,
    }
}

#[cfg(test)]
mod tests;
