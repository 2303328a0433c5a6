//! The quorum rules that clients currently use. Monitoring applies them to the keys found on our
//! nodes, to decide whether any client holds a lock.

use super::super::votes::quorum::ListQuorum;
use super::membership::Membership;
use crate::types::NodeId;
use crate::{NodeSet, Quorum};

/// The quorum rules under which clients may hold locks, one for each voter set in use.
///
/// Clients may use different voter sets at the same time. Our client may know only some of the
/// nodes in another client's set.
#[derive(Clone, Debug)]
pub struct ActiveQuorums(Vec<(ListQuorum, ForeignNodeCount)>);

/// The number of nodes in a voter set that are not among our configured nodes.
type ForeignNodeCount = usize;

impl ActiveQuorums {
    /// Builds the rules from our own configuration. During a membership change, other clients may
    /// use only the current or only the next voter set, so a quorum of either set holds a lock.
    pub fn from_own_quorum(quorum: Quorum) -> Self {
        Self(quorum.lists().map(|ours| (ours, 0)).collect())
    }

    /// Builds the rules from the memberships that clients have announced. `ids` are the ids of our
    /// nodes. Returns `None` if `memberships` is empty.
    pub(crate) fn from_memberships<'a>(
        memberships: impl Iterator<Item = &'a Membership>,
        ids: &[&str],
    ) -> Option<Self> {
        // Each node's record repeats the same voter sets, usually a single one.
        let mut voter_sets: Vec<_> = memberships.flat_map(Membership::voter_sets).collect();
        voter_sets.dedup();
        let lists = voter_sets.into_iter().map(|list| {
            let ours = ids.iter().enumerate().filter(|(_, id)| list.contains(id));
            let ours: NodeSet = ours.map(|(node, _)| NodeId(node)).collect();
            // Saturate, because `ours` can outnumber the voter set: two of our nodes briefly have
            // the same id when a server moves from one name to another.
            let foreign_count = list.node_count().saturating_sub(ours.len());
            (
                ListQuorum::from_known_nodes(ours, list.quorum_size),
                foreign_count,
            )
        });
        let lists: Vec<_> = lists.collect();
        (!lists.is_empty()).then_some(Self(lists))
    }

    /// Whether a lock is held, given that its key exists on `nodes`.
    pub fn is_held_on(&self, nodes: NodeSet) -> bool {
        self.remaining_hold_time(|node| nodes.contains(node).then_some(()))
            .is_some()
    }

    /// Whether a lock may be held, given that its key exists or may exist on `nodes`. Every node
    /// outside of our configuration is assumed to have the key.
    pub fn may_be_held_on(&self, nodes: NodeSet) -> bool {
        self.0
            .iter()
            .any(|(ours, foreign_count)| ours.missing_votes(nodes) <= *foreign_count)
    }

    /// Returns how much longer a lock is held, given the remaining lifetime `left` of its key on
    /// each node. Returns `None` if the lock is not held.
    pub fn remaining_hold_time<T: Copy + Default + Ord>(
        &self,
        left: impl Fn(NodeId) -> Option<T>,
    ) -> Option<T> {
        self.0
            .iter()
            .filter_map(|(ours, _)| ours.highest_reached_by_quorum(&left))
            .max()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nodes(nodes: &[usize]) -> NodeSet {
        nodes.iter().copied().map(NodeId).collect()
    }

    /// The bugs: a client with the former list, the next list or a subset of the nodes saw a held lock
    /// as free.
    #[test]
    fn a_lock_is_reported_as_held_if_a_quorum_of_any_list_in_use_has_its_key() {
        // Columns: the lists in use, the ids of our nodes, the nodes with the key, and whether the lock
        // is or may be held.
        type Row = (
            &'static [&'static str],
            &'static [&'static str],
            &'static [usize],
            [bool; 2],
        );
        let table: [Row; 11] = [
            (&["2 of a b c"], &["a", "b", "c"], &[0, 2], [true, true]),
            (&["2 of a b c"], &["a", "b", "c"], &[1], [false, false]),
            (&["2 of a b c"], &["a", "b"], &[1], [false, true]),
            (&["2 of a b c"], &["a", "b"], &[], [false, false]),
            (&["2 of a b c"], &["a"], &[], [false, true]),
            (&["2 of d e f"], &["a", "b", "c"], &[], [false, true]),
            (
                &["2 of a b c > 2 of c d e"],
                &["a", "b", "c", "d", "e"],
                &[3, 4],
                [true, true],
            ),
            (
                &["2 of a b c > 2 of c d e"],
                &["a", "b", "c", "d", "e"],
                &[0, 4],
                [false, false],
            ),
            (
                &["3 of a b c", "2 of a b c"],
                &["a", "b", "c"],
                &[0, 1],
                [true, true],
            ),
            (&["2 of a b ~"], &["a", "b", ""], &[], [false, false]),
            (&["2 of a b c"], &["a", "b", "c", "c"], &[], [false, false]),
        ];
        for (lists, ids, on, expected) in table {
            let named: Vec<_> = lists.iter().copied().map(Membership::from).collect();
            let active_quorums = ActiveQuorums::from_memberships(named.iter(), ids).unwrap();
            let found = [
                active_quorums.is_held_on(nodes(on)),
                active_quorums.may_be_held_on(nodes(on)),
            ];
            assert_eq!(found, expected, "{lists:?} {ids:?} {on:?}");
        }
        assert!(ActiveQuorums::from_memberships([].into_iter(), &["a"]).is_none());
    }
}
