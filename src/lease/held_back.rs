//! What callers and operators learn when the attempt limiter holds a call back.

use super::Coordinator;
use crate::error::{LockError, NodeFailure, NodeVote};
use crate::protocol::RoundFailure;
use crate::types::Claim;

impl Coordinator {
    /// Counts and logs a call that is held back for the first time.
    pub(crate) fn record_held_back(&self) {
        self.nodes.counters.record_held_back();
        if self.overload_warning.should_log(self.nodes.now()) {
            let node_timeout = self.settings().node_timeout();
            tracing::warn!(
                ?node_timeout,
                "the nodes reply too slowly, so the client limits its attempts; check the nodes' load"
            );
        }
    }

    /// Builds the error of a call whose time has run out while it was held back.
    pub(crate) fn not_sent_error(&self, claim: &Claim) -> LockError {
        let nodes = &self.nodes;
        let vote = NodeVote::Unknown(NodeFailure::NotSent);
        let votes = vec![vote; nodes.settings.quorum.node_count()];
        nodes.round_error(claim, RoundFailure::NoQuorum, votes, Vec::new())
    }
}
