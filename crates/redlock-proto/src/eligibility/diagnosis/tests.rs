use std::collections::BTreeSet;

use super::*;

fn membership(text: &str) -> Membership {
    Membership::parse(text).unwrap()
}

fn set(text: &str) -> VoterSet {
    membership(text).present
}

/// Returns the subsets of `ids` with `size` elements.
fn subsets<'a>(ids: &[&'a str], size: usize) -> Vec<BTreeSet<&'a str>> {
    let masks = (0_u32..1 << ids.len()).filter(|mask| mask.count_ones() as usize == size);
    let subset = |mask: u32| {
        let chosen = (0..ids.len()).filter(|index| mask >> index & 1 == 1);
        chosen.map(|index| ids[index]).collect()
    };
    masks.map(subset).collect()
}

#[test]
fn a_quarantined_wiped_node_causes_no_node_list_conflict() {
    for (voting, theirs, is_harmless) in [
        // `a` was wiped, and is in quarantine. In the second row, `b` is too.
        ("2 of b c", "2 of a b c", true),
        ("3 of c d e", "3 of a b c d e", true),
        // The wiped node votes again, under a new id.
        ("2 of b c x", "2 of a b c", false),
        // The others have more nodes, a lower quorum, or two lists.
        ("2 of b c", "2 of a b c d", false),
        ("2 of b c", "2 of a b c ~", false),
        ("2 of b c", "1 of a b c", false),
        ("2 of b c", "2 of a b c > 2 of d e f", false),
    ] {
        let meets = membership(theirs).always_meets(&set(voting));
        assert_eq!(meets, is_harmless, "{voting}, {theirs}");
    }
}

#[test]
fn voter_sets_may_have_the_same_nodes_if_one_list_contains_the_seen_nodes_of_both() {
    let ids = ["a", "b", "c", "d", "e"];
    let seen: Vec<_> = (0..=3).flat_map(|size| subsets(&ids, size)).collect();
    let of_three = |quorum_size, seen: &BTreeSet<&str>| {
        let ids = seen.iter().copied().map(Some).chain([None; 3]);
        VoterSet::new(quorum_size, ids.take(3))
    };
    for ours in &seen {
        for theirs in &seen {
            let may_be_same = of_three(2, ours).may_have_same_nodes(&of_three(3, theirs));
            let is_possible = ours.union(theirs).count() <= 3;
            assert_eq!(may_be_same, is_possible, "{ours:?}, {theirs:?}");
        }
    }
    assert!(!set("2 of a b ~").may_have_same_nodes(&set("2 of a b")));
}

#[test]
fn a_change_removes_a_node_if_its_next_set_cannot_contain_it() {
    for (change, removes) in [
        ("2 of a b ~", false),
        ("1 of a > 2 of a b c", false),
        ("2 of a b c > 2 of a b ~", true),
        ("2 of a b ~ > 2 of a b d", true),
        ("2 of a b ~ > 3 of a b d e ~", false),
    ] {
        assert_eq!(membership(change).removes_a_node(), removes, "{change}");
    }
}
