//! The quorum rules that clients currently use. Monitoring applies them to the keys found on our
//! nodes, to decide whether any client holds a lock.

use super::super::votes::quorum::ListQuorum;
use super::membership::NamedNodes;
use crate::protocol::{NodeSet, Quorum};
use crate::types::NodeId;

/// The quorum rules under which clients may hold locks, one for each voter set in use.
///
/// The observing client may know only some nodes of a voter set, and one client may use a voter set
/// that others do not use, or not yet.
#[derive(Clone, Debug)]
pub(crate) struct Holders(Vec<(ListQuorum, Strangers)>);

/// The number of nodes in a voter set that are not among our configured nodes.
type Strangers = usize;

impl Holders {
    /// Builds the rules from our own configuration. During a membership change, other clients may
    /// use only the current or only the next voter set, so a quorum of either set holds a lock.
    pub(crate) fn of(quorum: Quorum) -> Self {
        Self(quorum.lists().map(|ours| (ours, 0)).collect())
    }

    /// Builds the rules from the memberships that clients have announced. `ids` are the ids of our
    /// nodes. Returns `None` if `named` is empty.
    pub(crate) fn by<'a>(
        named: impl Iterator<Item = &'a NamedNodes>,
        ids: &[&str],
    ) -> Option<Self> {
        let lists = named.flat_map(NamedNodes::lists).map(|list| {
            let ours = ids.iter().enumerate().filter(|(_, id)| list.has(id));
            let ours: NodeSet = ours.map(|(node, _)| NodeId(node)).collect();
            // Two of our nodes briefly have the same id when a server moves from one name to
            // another.
            let strangers = list.nodes().saturating_sub(ours.len());
            (ListQuorum::part(ours, list.needed), strangers)
        });
        let lists: Vec<_> = lists.collect();
        (!lists.is_empty()).then_some(Self(lists))
    }

    /// Whether a lock is held, given that its key exists on `nodes`.
    pub(crate) fn hold_on(&self, nodes: NodeSet) -> bool {
        self.hold_for(|node| nodes.contains(node).then_some(()))
            .is_some()
    }

    /// Whether a lock may be held, given that its key exists or may exist on `nodes`. Every node
    /// outside of our configuration is assumed to have the key.
    pub(crate) fn may_hold_on(&self, nodes: NodeSet) -> bool {
        self.0
            .iter()
            .any(|(ours, strangers)| ours.lacks(nodes) <= *strangers)
    }

    /// Returns how much longer a lock is held, given the remaining lifetime `left` of its key on
    /// each node. Returns `None` if the lock is not held.
    pub(crate) fn hold_for<T: Copy + Default + Ord>(
        &self,
        left: impl Fn(NodeId) -> Option<T>,
    ) -> Option<T> {
        self.0
            .iter()
            .filter_map(|(ours, _)| ours.highest_of_enough(&left))
            .max()
    }
}

#[cfg(test)]
mod tests;
