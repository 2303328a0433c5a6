//! Detection of outdated clients, whose configuration is from before the end of the latest
//! membership change.

use std::time::Duration;

use crate::eligibility::membership::{ChangeProgress, Membership, VoterSet};
use crate::eligibility::other_clients::ListInUse;

/// How long a configuration is reported after its last use: until a daily job has run again.
const REPORTED_FOR: Duration = Duration::from_hours(25);

/// The memberships that one node has recorded.
#[derive(Clone, Copy, Debug)]
pub struct RecordedLists<'a> {
    /// The node's id.
    pub id: &'a str,
    pub lists: &'a [ListInUse],
}

/// The memberships that the nodes have recorded, and the change that has led to the current one.
#[derive(Debug)]
pub struct ChangeHistory<'a> {
    nodes: &'a [RecordedLists<'a>],
    latest: &'a ListInUse,
}

impl<'a> ChangeHistory<'a> {
    /// Returns `None` unless the last change that some node has closed is done, and still applies.
    pub fn of(nodes: &'a [RecordedLists<'a>]) -> Option<Self> {
        let last_closed = nodes.iter().filter_map(|node| {
            let closed = node.lists.iter().filter(|list| is_closed(list));
            closed.min_by_key(|list| list.in_use_for)
        });
        let done = last_closed.filter(|list| list.progress == Some(ChangeProgress::Done));
        // A repeated change is the youngest, but other nodes know the change that followed it.
        let latest = done.clone().min_by_key(|list| {
            let goal = list.membership.goal();
            let has_successor = done.clone().any(|other| other.membership.may_leave(goal));
            (has_successor, list.in_use_for)
        })?;
        // After `redlock nodes forget` on the old nodes, only the new ones still have the change.
        let former = &latest.membership.present;
        let serving = nodes.iter().filter(|node| {
            former.contains(node.id) && !node.lists.is_empty() && !node.lists.iter().any(is_closed)
        });
        (serving.count() < former.quorum_size).then_some(Self { nodes, latest })
    }

    /// Returns the most recent entry of each outdated membership, the most recently seen one first.
    pub fn outdated(&self) -> Vec<&'a ListInUse> {
        let mut lists: Vec<_> = self.seen_since_latest_change().collect();
        lists.retain(|list| list.since_announced <= REPORTED_FOR && self.is_outdated(list));
        lists.retain(|list| !self.ended_with_first_deploy(list));
        lists.sort_by_key(|list| (&list.list, list.since_announced));
        lists.dedup_by_key(|list| &list.membership);
        lists.sort_by_key(|list| list.since_announced);
        lists
    }

    /// Whether `set` may be the current voter set with new ids: it is as long, and has no removed node.
    pub fn may_be_current(&self, set: &VoterSet) -> bool {
        let current = self.latest.membership.goal();
        let mut others = set.members.iter().filter(|id| !current.contains(id));
        set.node_count() == current.node_count()
            && !others.any(|id| self.closed_changes().any(|change| change.removes(id)))
    }

    /// Whether a client has had the current voter set alone. With an unseen node, the old set can
    /// look the same.
    pub fn is_current_list_deployed(&self) -> bool {
        let change = &self.latest.membership;
        self.seen_since_latest_change().any(|list| {
            let set = &list.membership.present;
            list.progress.is_none()
                && self.may_be_current(set)
                && (set == change.goal() || !set.may_have_same_nodes(&change.present))
        })
    }

    /// Whether further changes have begun after the latest one, and all of them are outdated.
    pub fn are_later_changes_repeats(&self) -> bool {
        let mut later = self
            .seen_since_latest_change()
            .filter(|list| list.progress.is_some() && list.membership != self.latest.membership);
        later.clone().count() > 0 && later.all(|list| self.is_outdated(list))
    }

    /// Whether `list` is the old one, whose use ended during the change and has not begun again.
    fn ended_with_first_deploy(&self, list: &ListInUse) -> bool {
        list.progress.is_none()
            && list.membership.present == self.latest.membership.present
            && list.in_use_for > self.latest.in_use_for
            && list.since_announced > self.latest.since_announced
            && !list.may_hold_locks
    }

    /// Whether the current voter set of `list` is an earlier one. A set that the nodes never had is a
    /// mistake of another kind.
    fn is_outdated(&self, list: &ListInUse) -> bool {
        let theirs = &list.membership;
        let current = self.latest.membership.goal();
        let differs = !self.may_be_current(&theirs.present) || theirs.adds_any_of(current);
        let mut earlier = self.closed_changes().map(|change| &change.present);
        differs && (list.is_shut_out || earlier.any(|set| theirs.present.resembles(set)))
    }

    fn seen_since_latest_change(&self) -> impl Iterator<Item = &'a ListInUse> + Clone {
        let lists = self.nodes.iter().flat_map(|node| node.lists);
        lists.filter(|list| list.since_announced <= self.latest.in_use_for)
    }

    fn closed_changes(&self) -> impl Iterator<Item = &'a Membership> {
        let lists = self.nodes.iter().flat_map(|node| node.lists);
        let closed = lists.filter(|list| is_closed(list));
        closed.map(|list| &list.membership)
    }
}

fn is_closed(list: &ListInUse) -> bool {
    list.progress >= Some(ChangeProgress::Closed)
}

#[cfg(test)]
mod tests {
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
}
