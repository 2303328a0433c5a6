use proptest::prelude::*;

use super::*;

#[test]
fn only_quorum_sizes_from_a_majority_to_all_nodes_are_accepted() {
    for nodes in 1..=NODES_MAX {
        let majority = Quorum::majority(nodes);
        assert!(
            2 * majority.smallest_quorum_size() > nodes,
            "two majorities of {nodes} meet"
        );
        assert!(
            2 * (majority.smallest_quorum_size() - 1) <= nodes,
            "and it is the smallest such"
        );
        for quorum in 0..=nodes + 1 {
            let result = Quorum::new(nodes, QuorumSize::Exactly(quorum));
            assert_eq!(
                result.is_ok(),
                2 * quorum > nodes && quorum <= nodes,
                "{quorum} of {nodes}"
            );
        }
    }
}

#[test]
fn a_majority_is_half_the_nodes_plus_one_and_0_or_32_nodes_are_rejected() {
    for (nodes, needed, spare) in [
        (1, 1, 0),
        (2, 2, 0),
        (3, 2, 1),
        (4, 3, 1),
        (5, 3, 2),
        (6, 4, 2),
        (7, 4, 3),
    ] {
        let quorum = Quorum::majority(nodes);
        assert_eq!(
            (quorum.smallest_quorum_size(), quorum.tolerated_failures()),
            (needed, spare),
            "{nodes} nodes"
        );
    }
    assert_eq!(
        Quorum::new(0, QuorumSize::Majority),
        Err(QuorumError::NoNodes)
    );
    assert_eq!(
        Quorum::new(32, QuorumSize::Majority),
        Err(QuorumError::TooManyNodes {
            nodes: 32,
            max: NODES_MAX
        })
    );
}

/// From the nodes 0, 1, 2 to 2, 3, 4.
#[test]
fn a_joint_quorum_is_a_quorum_of_each_list() {
    let quorum = joint(3, QuorumSize::Majority, [2, 3, 4], QuorumSize::Majority);
    for (nodes, is_met) in [
        (&[2, 0, 3][..], true),
        (&[0, 1, 3, 4], true),
        (&[0, 1, 2], false),
        (&[2, 3, 4], false),
        (&[0, 3, 4], false),
    ] {
        assert_eq!(quorum.is_met_by(set(nodes)), is_met, "{nodes:?}");
    }
    assert_eq!(
        (
            quorum.node_count(),
            quorum.smallest_quorum_size(),
            quorum.tolerated_failures()
        ),
        (5, 3, 1)
    );
}

fn joint(
    present: usize,
    size: QuorumSize,
    next: impl IntoIterator<Item = usize>,
    next_size: QuorumSize,
) -> Quorum {
    let present = Quorum::new(present, size).unwrap();
    let next = next.into_iter().map(NodeId).collect();
    present.with_next(next, next_size).unwrap()
}

fn set(nodes: &[usize]) -> NodeSet {
    nodes.iter().copied().map(NodeId).collect()
}

/// The present list is the first `n` nodes, the next one any set of up to 8 nodes; quorums from the
/// majority up.
fn joints() -> impl Strategy<Value = Quorum> {
    (1usize..=6, 1u32..256, 0usize..3, 0usize..3).prop_map(|(n, next, above, next_above)| {
        // Without a gap: every node is on one of the lists.
        let next: Vec<_> = (0..8).filter(|i| next >> i & 1 == 1).collect();
        let only_next = next.iter().filter(|i| **i >= n).count();
        let next: Vec<_> = next
            .iter()
            .copied()
            .filter(|i| *i < n)
            .chain(n..n + only_next)
            .collect();
        let size = |n: usize, above: usize| QuorumSize::Exactly((n / 2 + 1 + above).min(n));
        let next_size = size(next.len(), next_above);
        joint(n, size(n, above), next, next_size)
    })
}

fn subsets(quorum: Quorum) -> impl Iterator<Item = NodeSet> {
    let n = quorum.node_count();
    (0u32..1 << n).map(move |mask| (0..n).filter(|i| mask >> i & 1 == 1).map(NodeId).collect())
}

proptest! {
    /// Only a quorum of the current list and a quorum of the next list may be disjoint.
    #[test]
    fn a_joint_quorum_intersects_every_quorum_of_either_list(quorum in joints()) {
        for both in subsets(quorum).filter(|nodes| quorum.is_met_by(*nodes)) {
            for list in quorum.lists() {
                for one in subsets(quorum).filter(|nodes| list.is_met_by(*nodes)) {
                    prop_assert!(both.intersection(one) != NodeSet::EMPTY, "{both:?} {one:?}");
                }
            }
        }
    }

    #[test]
    fn smallest_quorum_size_and_tolerated_failures_match_brute_force(quorum in joints()) {
        let smallest = subsets(quorum).filter(|nodes| quorum.is_met_by(*nodes)).map(NodeSet::len).min();
        prop_assert_eq!(smallest, Some(quorum.smallest_quorum_size()));
        let fatal = subsets(quorum).filter(|nodes| !quorum.is_met_without(*nodes)).map(NodeSet::len).min();
        prop_assert_eq!(fatal, Some(quorum.tolerated_failures() + 1));
        for list in quorum.lists() {
            let fatal = subsets(quorum).filter(|nodes| !list.is_met_without(*nodes)).map(NodeSet::len).min();
            prop_assert_eq!(fatal, Some(list.tolerated_failures() + 1));
        }
    }

    #[test]
    fn highest_value_reached_by_a_quorum_matches_brute_force(
        quorum in joints(),
        values in prop::collection::vec(prop::option::of(0u64..20), 14),
    ) {
        let best = subsets(quorum)
            .filter(|nodes| quorum.is_met_by(*nodes))
            .filter_map(|nodes| nodes.iter().map(|node| values[node.0]).min().flatten())
            .max();
        prop_assert_eq!(quorum.highest_reached_by_quorum(|node| values[node.0]), best);
    }
}

#[test]
fn a_next_list_equals_the_current_one_only_with_the_same_nodes_and_quorum() {
    let majority = QuorumSize::Majority;
    assert!(joint(3, majority, 0..3, QuorumSize::Exactly(2)).next_equals_current());
    assert!(!joint(3, majority, 0..3, QuorumSize::Exactly(3)).next_equals_current());
    assert!(!joint(3, majority, 1..4, majority).next_equals_current());
    assert!(!Quorum::majority(3).next_equals_current());
}

#[test]
fn tolerated_undetected_data_losses_are_one_fewer_than_the_overlap_of_two_quorums() {
    let of = |needed, nodes| Quorum::new(nodes, QuorumSize::Exactly(needed)).unwrap();
    for (needed, nodes, tolerated) in [(1, 1, 0), (2, 3, 0), (3, 3, 2), (3, 4, 1), (4, 5, 2)] {
        let found = of(needed, nodes).tolerated_silent_losses();
        assert_eq!(found, tolerated, "{needed} of {nodes}");
    }
    let joint = of(4, 5).with_next(NodeSet::first_n(4), QuorumSize::Majority);
    assert_eq!(joint.unwrap().tolerated_silent_losses(), 1);
}

#[test]
fn a_quorum_is_displayed_with_the_sizes_of_each_list() {
    assert_eq!(Quorum::majority(3).to_string(), "2 of 3 nodes");
    let quorum = joint(3, QuorumSize::Majority, 0..5, QuorumSize::Majority);
    assert_eq!(
        quorum.to_string(),
        "2 of 3 nodes and 3 of 5 of the next list"
    );
}
