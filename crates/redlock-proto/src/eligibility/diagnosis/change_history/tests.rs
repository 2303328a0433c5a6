use super::*;

const REPLACEMENT: &str = "2 of a b c > 2 of a b d";

/// A configuration that a node has seen once, `minutes` ago.
fn seen(text: &str, minutes: u64) -> ListInUse {
    let membership = Membership::parse(text).unwrap();
    ListInUse {
        list: text.to_owned(),
        is_ours: false,
        in_use_for: Duration::from_mins(minutes),
        since_announced: Duration::from_mins(minutes),
        may_hold_locks: minutes == 0,
        misses_ours: false,
        is_shut_out: false,
        keeps_ours_out: false,
        hinders_ours: false,
        progress: membership.next.as_ref().map(|_| ChangeProgress::Begun),
        membership,
    }
}

fn done(text: &str, minutes: u64) -> ListInUse {
    ListInUse {
        progress: Some(ChangeProgress::Done),
        ..seen(text, minutes)
    }
}

/// Gives each record the id `a`.
fn on_a(records: &[Vec<ListInUse>]) -> Vec<RecordedLists<'_>> {
    let nodes = records.iter().map(|lists| RecordedLists { id: "a", lists });
    nodes.collect()
}

fn outdated(records: &[Vec<ListInUse>]) -> Vec<String> {
    let nodes = on_a(records);
    let lists = ChangeHistory::of(&nodes).unwrap().outdated();
    lists.iter().map(|list| list.list.clone()).collect()
}

#[test]
fn earlier_configurations_are_outdated_with_new_ids_too() {
    for text in [
        "2 of a b c",
        "2 of a x c",
        "2 of a x ~ > 2 of a x d",
        "2 of a b c > 2 of a b x",
    ] {
        let records = [vec![done(REPLACEMENT, 2000), seen(text, 1)]];
        assert_eq!(outdated(&records), [text]);
    }
}

#[test]
fn the_current_list_its_changes_and_unrelated_lists_are_not_outdated() {
    for text in [
        "2 of a b d",
        "2 of a x d",
        "2 of a b ~",
        "2 of a b d > 2 of a b c",
        "2 of a b ~ > 2 of a b e",
        "1 of a",
        "2 of c x y",
    ] {
        let records = [vec![done(REPLACEMENT, 2000), seen(text, 1)]];
        assert!(outdated(&records).is_empty(), "{text}");
        assert!(
            !ChangeHistory::of(&on_a(&records))
                .unwrap()
                .are_later_changes_repeats()
        );
    }
}

#[test]
fn a_repeated_change_is_outdated_even_if_it_has_erased_its_successor_on_some_nodes() {
    for (repeat, successor) in [
        ("2 of b c ~ > 2 of d e f", "2 of d e f > 2 of g h i"),
        (
            "3 of c d e ~ ~ > 3 of c d e f ~",
            "3 of b c d e f > 3 of c d e f g",
        ),
    ] {
        let records = [vec![done(repeat, 5)], vec![done(successor, 2000)]];
        assert_eq!(outdated(&records), [repeat]);
        assert!(
            ChangeHistory::of(&on_a(&records))
                .unwrap()
                .are_later_changes_repeats()
        );
    }
}

#[test]
fn a_change_that_its_old_nodes_have_forgotten_makes_nothing_outdated() {
    let change = "1 of a > 1 of b";
    let records = [
        vec![seen("1 of a", 0), seen(change, 0)],
        vec![done(change, 60)],
    ];
    assert!(ChangeHistory::of(&on_a(&records)).is_none());
}

#[test]
fn a_node_that_missed_a_rollback_does_not_make_the_restored_list_outdated() {
    let records = [
        vec![done(REPLACEMENT, 3000)],
        vec![done("2 of a b d > 2 of a b c", 2000), seen("2 of a b c", 0)],
    ];
    assert!(outdated(&records).is_empty());
}
