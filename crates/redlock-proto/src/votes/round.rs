//! The state machine of a round: one command is sent to all nodes, and their votes decide the
//! outcome.

use crate::types::NodeId;
use crate::{NodeSet, Quorum};

/// A node's reply to one command of one attempt. `Unknown` means that the command may or may not
/// have been executed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Vote {
    Granted,
    Denied,
    Unknown,
}

/// The state of a round, given the votes so far. `Won` and `Failed` are final, because no later
/// vote can change them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Decision {
    Pending,
    Won,
    Failed,
}

/// Why a round failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RoundFailure {
    /// Enough nodes for a quorum replied, but too many of them denied.
    Contended,
    /// Too few nodes replied to form a quorum, even if all of them had granted.
    NoQuorum,
}

/// The tally of the votes on one command, which decides the round as early as possible.
///
/// A node that is in none of `granted`, `denied` and `outstanding` has no vote: the command was not
/// sent to it, or its vote is unknown.
#[derive(Clone, Copy, Debug)]
pub struct Round {
    pub quorum: Quorum,
    /// The nodes that the command applies to. All other nodes are known not to have our keys.
    pub asked: NodeSet,
    pub granted: NodeSet,
    pub denied: NodeSet,
    /// The nodes whose votes are still outstanding.
    pub outstanding: NodeSet,
}

impl Round {
    /// Starts a round in which the votes of all nodes are outstanding.
    pub fn new(quorum: Quorum) -> Self {
        Self {
            quorum,
            asked: quorum.all_nodes(),
            granted: NodeSet::EMPTY,
            denied: NodeSet::EMPTY,
            outstanding: quorum.all_nodes(),
        }
    }

    /// Records the vote of `node`. Later votes of the same node are ignored, so a node never counts
    /// twice.
    pub fn handle_vote(&mut self, node: NodeId, vote: Vote) {
        if !self.outstanding.contains(node) {
            return;
        }
        self.outstanding.remove(node);
        match vote {
            Vote::Granted => self.granted.insert(node),
            Vote::Denied => self.denied.insert(node),
            Vote::Unknown => {}
        }
    }

    /// Returns the earliest possible decision: won once a quorum has granted, and failed as soon as
    /// the outstanding votes cannot complete a quorum.
    pub fn decision(&self) -> Decision {
        if self.quorum.is_met_by(self.granted) {
            Decision::Won
        } else if self.quorum.is_met_by(self.granted.union(self.outstanding)) {
            Decision::Pending
        } else {
            Decision::Failed
        }
    }

    pub fn is_pending(&self) -> bool {
        self.decision() == Decision::Pending
    }

    /// Whether it is still uncertain if we hold the lock: the round is not won, and the lock is not
    /// [denied](Self::is_denied) either.
    pub fn is_in_doubt(&self) -> bool {
        self.decision() != Decision::Won && !self.is_denied()
    }

    /// Whether a quorum of nodes has replied, counting both grants and denials.
    pub fn has_quorum_of_replies(&self) -> bool {
        self.quorum.is_met_by(self.granted.union(self.denied))
    }

    /// Whether competing attempts have split the nodes between them, so that the lock may have no
    /// holder. `rival` is the number of denials that name the most frequent other owner.
    pub fn is_split_vote(&self, rival: usize) -> bool {
        self.outcome() == Err(RoundFailure::Contended)
            && !self.granted.is_empty()
            && !self.is_rival_the_holder(rival)
    }

    /// Whether an owner that `rival` denials name has enough nodes for a quorum.
    pub fn is_rival_the_holder(&self, rival: usize) -> bool {
        self.quorum.smallest_quorum_size() <= rival
    }

    /// Whether the lock is certainly lost: so many nodes lack our keys that the remaining nodes are
    /// not a quorum. A round may fail before this is certain.
    pub fn is_denied(&self) -> bool {
        !self.quorum.is_met_by(self.asked.without(self.denied))
    }

    /// Returns the result of the round if no further votes are awaited. A round that is still
    /// pending is treated as timed out.
    pub fn outcome(&self) -> Result<(), RoundFailure> {
        let alive = self.granted.union(self.denied).union(self.outstanding);
        match self.decision() {
            Decision::Won => Ok(()),
            Decision::Failed if self.quorum.is_met_by(alive) => Err(RoundFailure::Contended),
            Decision::Pending if self.has_quorum_of_replies() => Err(RoundFailure::Contended),
            Decision::Failed | Decision::Pending => Err(RoundFailure::NoQuorum),
        }
    }
}

#[cfg(test)]
mod tests;
