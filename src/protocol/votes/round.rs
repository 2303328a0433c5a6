//! A round: one command to all nodes, and the decision from their votes, as a state machine.

use crate::protocol::{NodeSet, Quorum};
use crate::types::NodeId;

/// A node's answer to one command of one attempt. `Unknown` means that the command may or may not have run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Vote {
    Granted,
    Denied,
    Unknown,
}

/// The decision from the votes so far. `Won` and `Failed` are final, because no later vote can change them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Decision {
    Pending,
    Won,
    Failed,
}

/// Why a round failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RoundFailure {
    /// Enough nodes answered, but too many of them denied.
    Contended,
    /// Too few nodes answered for a quorum, whatever the answers were.
    NoQuorum,
}

/// The votes on one question, which decide it as early as possible. A node that is in none of the last three sets has no
/// vote: it was not asked, or its answer is unknown.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Round {
    pub(crate) quorum: Quorum,
    /// The nodes that the question concerns. The others are known to lack what is asked for.
    pub(crate) asked: NodeSet,
    pub(crate) granted: NodeSet,
    pub(crate) denied: NodeSet,
    /// The nodes whose votes are awaited.
    pub(crate) open: NodeSet,
}

impl Round {
    /// A round in which the votes of all nodes are awaited.
    pub(crate) fn new(quorum: Quorum) -> Self {
        Self {
            quorum,
            asked: quorum.all(),
            granted: NodeSet::EMPTY,
            denied: NodeSet::EMPTY,
            open: quorum.all(),
        }
    }

    /// Counts the vote of `node`. Only its first vote counts, so that a node can never count twice.
    pub(crate) fn handle_vote(&mut self, node: NodeId, vote: Vote) {
        if !self.open.contains(node) {
            return;
        }
        self.open.remove(node);
        match vote {
            Vote::Granted => self.granted.insert(node),
            Vote::Denied => self.denied.insert(node),
            Vote::Unknown => {}
        }
    }

    /// The earliest possible decision: won when enough nodes have granted, failed as soon as they cannot any
    /// more.
    pub(crate) fn decision(&self) -> Decision {
        if self.quorum.is_met_by(self.granted) {
            Decision::Won
        } else if self.quorum.is_met_by(self.granted.union(self.open)) {
            Decision::Pending
        } else {
            Decision::Failed
        }
    }

    pub(crate) fn is_pending(&self) -> bool {
        self.decision() == Decision::Pending
    }

    /// Whether neither a quorum has our keys, nor the lock is [denied](Self::is_denied).
    pub(crate) fn is_in_doubt(&self) -> bool {
        self.decision() != Decision::Won && !self.is_denied()
    }

    /// Whether enough nodes for a quorum have answered, whatever they say.
    pub(crate) fn is_answered(&self) -> bool {
        self.quorum.is_met_by(self.granted.union(self.denied))
    }

    /// Whether so many nodes lack our keys that the others are no quorum: the lock is lost. A round may fail before that is
    /// certain.
    pub(crate) fn is_denied(&self) -> bool {
        !self.quorum.is_met_by(self.asked.without(self.denied))
    }

    /// How the round ends if nobody waits for further votes. One that is still pending has run out of time.
    pub(crate) fn outcome(&self) -> Result<(), RoundFailure> {
        let alive = self.granted.union(self.denied).union(self.open);
        match self.decision() {
            Decision::Won => Ok(()),
            Decision::Failed if self.quorum.is_met_by(alive) => Err(RoundFailure::Contended),
            Decision::Pending if self.is_answered() => Err(RoundFailure::Contended),
            Decision::Failed | Decision::Pending => Err(RoundFailure::NoQuorum),
        }
    }
}

#[cfg(test)]
mod tests;
