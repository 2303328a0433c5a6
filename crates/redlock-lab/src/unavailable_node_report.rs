//! The nodes that are unavailable to a client, with the reasons.

use std::time::Duration;

use redlock_quorum::{NodeFailure, NodeStatus, QuarantineCause, Redlock, Votes};
use serde::{Deserialize, Serialize};

/// A node that is unavailable to a client, and the kind of its failure.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct UnavailableNode {
    pub(crate) node: usize,
    pub(crate) reason: String,
}

impl UnavailableNode {
    pub(crate) fn of_votes(votes: &Votes) -> Vec<Self> {
        let nodes = votes.iter().map(|(name, _)| name);
        nodes
            .enumerate()
            .filter_map(|(node, name)| {
                let failure = votes.failures().find(|(failed, _)| *failed == name);
                failure.map(|(_, failure)| Self::new(node, failure))
            })
            .collect()
    }

    /// Returns the nodes that are currently unavailable to the client, including quarantined nodes.
    pub(crate) fn of_client(redlock: &Redlock) -> Vec<Self> {
        let nodes = redlock.nodes();
        let failures = nodes.iter().map(NodeStatus::failure).enumerate();
        failures
            .filter_map(|(node, failure)| Some(Self::new(node, failure?)))
            .collect()
    }

    /// Polls [`of_client`](Self::of_client) until its result differs from `known`, and returns the
    /// new result. Cancel safe.
    pub(crate) async fn wait_for_change(
        redlock: &Redlock,
        known: &[Self],
        every: Duration,
    ) -> Vec<Self> {
        loop {
            let lost = Self::of_client(redlock);
            if lost != known {
                return lost;
            }
            tokio::time::sleep(every).await;
        }
    }

    /// Whether the node is in quarantine: it is connected, but its vote does not count yet.
    pub(crate) fn is_quarantined(&self) -> bool {
        let quarantined = NodeFailure::Quarantined {
            left: Duration::ZERO,
            cause: QuarantineCause::Promoted,
        };
        self.reason == quarantined.kind()
    }

    fn new(node: usize, failure: &NodeFailure) -> Self {
        Self {
            node,
            reason: failure.kind().to_owned(),
        }
    }
}
