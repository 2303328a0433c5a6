//! Whether somebody holds a lock: the keys on our nodes, counted by the lists of nodes that clients use.

use super::super::votes::quorum::ListQuorum;
use super::membership::NamedNodes;
use crate::protocol::{NodeSet, Quorum};
use crate::types::NodeId;

/// By which quorums clients hold locks. An observer may know some of their nodes only, and a client may have
/// a list that others do not use, or not yet.
#[derive(Clone, Debug)]
pub(crate) struct Holders(Vec<(ListQuorum, Strangers)>);

/// The number of nodes on a list that are not ours.
type Strangers = usize;

impl Holders {
    /// By our own lists. While the node list changes, others may go by the present list alone or by the next
    /// one, so that a quorum of either holds.
    pub(crate) fn of(quorum: Quorum) -> Self {
        Self(quorum.lists().map(|ours| (ours, 0)).collect())
    }

    /// By the lists that clients name; `ids` are those of our nodes. `None` if there are no lists.
    pub(crate) fn by<'a>(
        named: impl Iterator<Item = &'a NamedNodes>,
        ids: &[&str],
    ) -> Option<Self> {
        let lists = named.flat_map(NamedNodes::lists).map(|list| {
            let ours = ids.iter().enumerate().filter(|(_, id)| list.has(id));
            let ours: NodeSet = ours.map(|(node, _)| NodeId(node)).collect();
            // Two of our nodes have one id for a moment when a server has moved from one name to another.
            let strangers = list.nodes().saturating_sub(ours.len());
            (ListQuorum::part(ours, list.needed), strangers)
        });
        let lists: Vec<_> = lists.collect();
        (!lists.is_empty()).then_some(Self(lists))
    }

    /// Whether somebody holds a lock whose key is on these nodes.
    pub(crate) fn hold_on(&self, nodes: NodeSet) -> bool {
        self.hold_for(|node| nodes.contains(node).then_some(()))
            .is_some()
    }

    /// Whether somebody may hold a lock whose key is on these nodes, or may be: each node that is not ours
    /// may have it.
    pub(crate) fn may_hold_on(&self, nodes: NodeSet) -> bool {
        self.0
            .iter()
            .any(|(ours, strangers)| ours.lacks(nodes) <= *strangers)
    }

    /// For how long somebody holds a lock, whose key is on these nodes for these times; `None` for nobody.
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
