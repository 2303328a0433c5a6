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

#[test]
fn a_list_is_an_earlier_one_only_if_it_has_most_of_its_ids() {
    let change = done("3 of a b c d > 3 of a b e f", 2000);
    for (text, is_outdated) in [("3 of a c d x", true), ("3 of c d x y", false)] {
        let records = [vec![change.clone(), seen(text, 1)]];
        assert_eq!(!outdated(&records).is_empty(), is_outdated, "{text}");
    }
}

#[test]
fn the_current_list_is_deployed_once_a_client_has_had_it_alone_and_unmistakably() {
    for (change, text, is_deployed) in [
        (REPLACEMENT, "2 of a b d", true),
        // `b` has a new id.
        (REPLACEMENT, "2 of a d x", true),
        (REPLACEMENT, "2 of a b c", false),
        (REPLACEMENT, "1 of a", false),
        (REPLACEMENT, "2 of a b d > 2 of a b e", false),
        // The unseen node may be `c`.
        (REPLACEMENT, "2 of a b ~", false),
        ("2 of a b ~ > 2 of a b d", "2 of a b d", true),
    ] {
        let records = [vec![done(change, 2000), seen(text, 1)]];
        let nodes = on_a(&records);
        let history = ChangeHistory::of(&nodes).unwrap();
        assert_eq!(history.is_current_list_deployed(), is_deployed, "{text}");
    }
}

#[test]
fn neither_the_latest_change_nor_its_old_list_is_a_repeated_change() {
    let records = [vec![done(REPLACEMENT, 2000), seen("2 of a b c", 1)]];
    let nodes = on_a(&records);
    assert!(
        !ChangeHistory::of(&nodes)
            .unwrap()
            .are_later_changes_repeats()
    );
}

/// Clients announced the change from 100 to 60 minutes ago.
#[test]
fn the_old_list_is_not_reported_if_its_use_has_ended_during_the_change() {
    let change = ListInUse {
        in_use_for: Duration::from_mins(100),
        ..done(REPLACEMENT, 60)
    };
    for (text, first, last, may_hold_locks, is_reported) in [
        ("2 of a b c", 200, 80, false, false),
        ("2 of a b c", 200, 80, true, true),
        ("2 of a c x", 200, 80, false, true),
        // Its use has begun again.
        ("2 of a b c", 100, 80, false, true),
        // It has lasted as long as the change.
        ("2 of a b c", 200, 60, false, true),
    ] {
        let old = ListInUse {
            in_use_for: Duration::from_mins(first),
            may_hold_locks,
            ..seen(text, last)
        };
        let reported = outdated(&[vec![change.clone(), old.clone()]]);
        assert_eq!(reported.contains(&old.list), is_reported, "{old:?}");
    }
}
