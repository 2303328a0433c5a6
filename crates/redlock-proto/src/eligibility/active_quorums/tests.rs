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
