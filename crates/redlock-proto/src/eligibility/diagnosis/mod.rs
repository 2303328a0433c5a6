//! The comparisons of recorded memberships behind the messages of the `redlock` tool. They affect no
//! vote, but `redlock run` starts beside another node list only if [`Membership::always_meets`] holds.
//! A node that loses its data gets a new id, so the other results are probable causes, and no proofs.

mod change_history;

pub use change_history::{ChangeHistory, RecordedLists};

use super::membership::{Membership, VoterSet};

impl Membership {
    /// Whether this is a change that removes a node. An unseen node counts as removed unless the
    /// next voter set has one too.
    pub fn removes_a_node(&self) -> bool {
        let goal = self.goal();
        self.present.count_missing_from(goal) > 0
            || !self.present.is_complete() && goal.is_complete()
    }

    /// Whether this membership has a single voter set, each of whose quorums shares a node with each
    /// quorum among the seen nodes of `ours`.
    pub fn always_meets(&self, ours: &VoterSet) -> bool {
        self.next.is_none() && ours.intersects_with_any_unseen(&self.present)
    }

    /// Whether this may be a change from `set` to another voter set.
    fn may_leave(&self, set: &VoterSet) -> bool {
        self.present.may_have_same_nodes(set) && self.goal() != set && !self.adds_any_of(set)
    }

    fn removes(&self, id: &str) -> bool {
        self.present.contains(id) && !self.goal().contains(id)
    }

    fn adds_any_of(&self, set: &VoterSet) -> bool {
        let mut ids = set.members.iter();
        ids.any(|id| !self.present.contains(id) && self.goal().contains(id))
    }
}

impl VoterSet {
    /// Whether the unseen nodes of both voter sets can explain every difference between their nodes,
    /// as for `2 of a b ~` and `3 of a c ~`.
    pub fn may_have_same_nodes(&self, other: &Self) -> bool {
        self.node_count() == other.node_count() && self.count_missing_from(other) <= other.unseen
    }

    /// Whether this voter set may be `other` with new ids on a minority of the nodes.
    fn resembles(&self, other: &Self) -> bool {
        self.node_count() == other.node_count()
            && self.count_missing_from(other) * 2 < self.node_count()
    }

    /// The number of our seen nodes that `other` lacks.
    fn count_missing_from(&self, other: &Self) -> usize {
        self.members.len() - self.shared_node_count(other)
    }
}

#[cfg(test)]
mod tests;
