//! The error of a wait that the nodes have stalled before it could make an attempt of its own.

use super::Queues;
use crate::error::{LockError, NodeFailure, NodeVote};
use crate::protocol::{RoundFailure, WaitTerms};
use crate::types::{Claim, NodeId};

impl Queues {
    /// Returns an outage, if the nodes that have neither failed nor stalled during a wait are no quorum.
    pub(crate) fn stall_error(&self, claim: &Claim, terms: &WaitTerms) -> Option<LockError> {
        let nodes = &self.nodes;
        let failures = nodes
            .node_ids()
            .map(|node| self.failure_during(node, terms));
        let votes = failures.map(|it| it.map_or(NodeVote::NotAwaited, NodeVote::Unknown));
        let votes: Vec<_> = votes.collect();
        let has_failed = |node: &NodeId| votes[node.0] != NodeVote::NotAwaited;
        let failed = nodes.node_ids().filter(has_failed).collect();
        let is_outage = !nodes.settings.quorum.is_met_without(failed);
        is_outage.then(|| nodes.round_error(claim, RoundFailure::NoQuorum, votes, Vec::new()))
    }

    fn failure_during(&self, node: NodeId, terms: &WaitTerms) -> Option<NodeFailure> {
        let nodes = &self.nodes;
        let now = nodes.now();
        if let Err(failure) = nodes.node(node).link() {
            return Some(failure);
        }
        if let Some(refusal) = nodes.tracker.read(|it| it.default_grant_refusal(node, now)) {
            return Some(NodeFailure::from_refusal(refusal));
        }
        let after = terms.longest_round_trip();
        if nodes.node(node).mean_round_trip() > after {
            return Some(NodeFailure::NoAnswer { after });
        }
        let after = terms.shortest_stall(self.late_threshold());
        let delay = nodes.node(node).delay_since(terms.began, now);
        (delay > after).then_some(NodeFailure::NoAnswer { after })
    }
}
