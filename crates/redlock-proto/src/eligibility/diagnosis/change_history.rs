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
mod tests;
