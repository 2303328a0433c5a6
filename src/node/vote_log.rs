//! The decision when to log that a connected node has lost or regained its vote. It affects no vote.

use std::time::Duration;

use super::reconnect::{ConnectionLogLimiter, LogDecision, STEADY_AFTER};
use crate::error::NodeFailure;
use crate::protocol::{Snapshot, VoteRefusal};
use crate::types::{Moment, NodeId, QuarantineCause};

/// What an observation shows about the vote of a connected node.
#[derive(Debug)]
pub(super) enum VoteStatus {
    Voting,
    NotVoting(NodeFailure),
    /// The client is still announcing itself, or the observation is already stale.
    Unknown,
}

impl VoteStatus {
    pub(super) fn from_snapshot(snapshot: &Snapshot, node: NodeId, now: Moment) -> Self {
        match snapshot.default_grant_refusal(node, now) {
            None => Self::Voting,
            Some(VoteRefusal::NotObserved) => Self::Unknown,
            // These compare other node lists with ours, which may not be complete yet.
            Some(
                VoteRefusal::Membership(_)
                | VoteRefusal::Quarantined {
                    cause: QuarantineCause::Replaced,
                    ..
                },
            ) if !snapshot.announced_nodes().contains(node) => Self::Unknown,
            Some(refusal) => Self::NotVoting(NodeFailure::from_refusal(refusal)),
        }
    }
}

/// The rate limiter for the lines about a node's vote, with the rules of those about its connection.
#[derive(Debug, Default)]
pub(super) struct VoteLogLimiter {
    limiter: ConnectionLogLimiter,
    phase: Phase,
    /// Whether the last line about the vote says that it is lost.
    is_loss_logged: bool,
}

#[derive(Clone, Copy, Debug, Default)]
enum Phase {
    #[default]
    Steady,
    NotVoting,
    VotingSince(Moment),
}

impl VoteLogLimiter {
    /// Decides whether to log that the node has no vote.
    pub(super) fn handle_not_voting(&mut self, reason: &NodeFailure, now: Moment) -> LogDecision {
        self.phase = Phase::NotVoting;
        let mut reason = reason.clone();
        // A quarantine that has become shorter is a repetition.
        if let NodeFailure::Quarantined { left, .. } = &mut reason {
            *left = Duration::ZERO;
        }
        let decision = self.limiter.handle_failure(&reason, now);
        self.is_loss_logged |= decision != LogDecision::Skip;
        decision
    }

    /// Handles the line `node is up`. It must not remain the last line about a node without a vote,
    /// and does not replace the line that says that a lost vote is back.
    pub(super) fn handle_up_logged(&mut self) {
        self.phase = if self.is_loss_logged {
            Phase::NotVoting
        } else {
            Phase::Steady
        };
        self.limiter = ConnectionLogLimiter::default();
    }

    /// Decides whether to log that the node votes again.
    pub(super) fn handle_voting(&mut self, now: Moment) -> LogDecision {
        let decision = match self.phase {
            Phase::NotVoting => {
                self.phase = Phase::VotingSince(now);
                self.limiter.handle_up()
            }
            Phase::VotingSince(since) if STEADY_AFTER <= since.until(now) => {
                self.phase = Phase::Steady;
                self.limiter.handle_steady()
            }
            Phase::VotingSince(_) | Phase::Steady => LogDecision::Skip,
        };
        self.is_loss_logged &= decision == LogDecision::Skip;
        decision
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Observes a node in each second of a minute, and returns the seconds that get a line.
    fn logged_seconds(is_in_quarantine: fn(u64) -> bool) -> Vec<u64> {
        let mut limiter = VoteLogLimiter::default();
        let logged = (0..60).filter(|second| {
            let now = Moment::default() + Duration::from_secs(*second);
            let reason = NodeFailure::Quarantined {
                left: Duration::from_secs(60 - second),
                cause: QuarantineCause::Flushed,
            };
            let line = match is_in_quarantine(*second) {
                true => limiter.handle_not_voting(&reason, now),
                false => limiter.handle_voting(now),
            };
            line != LogDecision::Skip
        });
        logged.collect()
    }

    #[test]
    fn each_loss_of_the_vote_is_logged_with_few_repetitions() {
        assert!(logged_seconds(|_| false).is_empty());
        let twice = logged_seconds(|second| second % 30 < 22);
        assert_eq!(twice, [0, 10, 22, 30, 40, 52]);
        let flapping = logged_seconds(|second| second < 40 && second % 2 == 0);
        assert_eq!(flapping, [0, 1, 10, 30, 44]);
    }

    #[test]
    fn a_vote_that_returns_with_a_new_connection_is_logged_once() {
        let mut limiter = VoteLogLimiter::default();
        let now = Moment::default();
        let reason = NodeFailure::Quarantined {
            left: Duration::ZERO,
            cause: QuarantineCause::Flushed,
        };
        for _ in 0..2 {
            assert_ne!(limiter.handle_not_voting(&reason, now), LogDecision::Skip);
            limiter.handle_up_logged();
        }
        limiter.handle_up_logged();
        assert_ne!(limiter.handle_voting(now), LogDecision::Skip);
        limiter.handle_up_logged();
        assert_eq!(limiter.handle_voting(now), LogDecision::Skip);
    }
}
