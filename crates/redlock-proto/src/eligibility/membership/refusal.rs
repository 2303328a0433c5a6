//! The rule by which the changes in a node record refuse a client.

use super::{ChangeProgress, Membership, VoterSet};
use crate::eligibility::node_record::NodeRecord;

/// The reason why a node's votes do not count for a client with a given membership.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum MembershipRefusal {
    /// Clients of the previous voter set may still be running, and our membership does not
    /// intersect theirs.
    ChangeNotDone,
    /// Clients have changed to a voter set that our membership does not intersect.
    Retired,
    /// Other clients keep using a membership that ours does not intersect, and neither has
    /// priority.
    Conflict,
    /// Our nodes are a proper subset of an older voter set that is in use, and a quorum of that set
    /// need not share a node with a quorum of ours. See
    /// [`find_excluding_superset`](super::find_excluding_superset).
    SubsetOfOlder,
}

/// Returns why the node may not vote at `now` for a client that has announced `membership`. Only
/// the membership changes in `record` are checked. Returns `None` if none of them denies the vote.
pub(crate) fn membership_refusal(
    membership: &Membership,
    record: &NodeRecord,
    now: u64,
) -> Option<MembershipRefusal> {
    record.memberships.iter().find_map(|(change, used)| {
        let present = &change.present;
        let next = change.next.as_ref()?;
        // A change that clients still announce concerns every client. An abandoned change concerns
        // only the clients that may be using its next voter set.
        let concerns = membership.may_use(next, change)
            || used.is_in_use(now, record.membership_in_use_period());
        let is_open = used.progress < ChangeProgress::Done;
        if is_open && concerns && !membership.reliably_intersects(present, next) {
            return Some(MembershipRefusal::ChangeNotDone);
        }
        let is_late = used.is_closed() && membership.is_left_behind_by(change);
        is_late.then_some(MembershipRefusal::Retired)
    })
}

impl NodeRecord {
    /// Whether `membership` is retired: a closed change has moved its clients on to a voter set
    /// that `membership` does not intersect.
    pub(crate) fn is_retired(&self, membership: &Membership) -> bool {
        self.memberships.iter().any(|(change, used)| {
            let next = change.next.as_ref().filter(|_| used.is_closed());
            next.is_some_and(|next| {
                membership.may_use(&change.present, change) && !membership.intersects_set(next)
            })
        })
    }
}

impl Membership {
    /// Whether clients of this membership count as clients of `list`, one of the two voter sets of
    /// `change`. They do if they intersect `list`, unless their current set is the other one.
    ///
    /// Example: after `2 of a b > 2 of a b c`, the node `c` restarts without its data and gets the
    /// id `x`. `2 of a b x` intersects the former set, but is the next set with a new id. The rules
    /// for replaced nodes keep it apart from `2 of a b c`, as they would without any change.
    ///
    /// The same holds if clients have raised their quorum since, because each of their quorums then
    /// contains a quorum of the original size.
    fn may_use(&self, list: &VoterSet, change: &Self) -> bool {
        let ours = &self.present;
        let mut others = change.voter_sets().filter(|other| *other != list);
        // In a change with unseen nodes, an unknown id may be that of a node of `list`.
        let uses_other = change.is_complete()
            && others.any(|other| {
                let mut differing = ours.members.iter().filter(|id| !other.contains(id));
                ours.quorum_size >= other.quorum_size
                    && ours.has_mostly_same_nodes(other)
                    && differing.all(|id| !change.contains(id))
            });
        self.intersects_set(list) && !uses_other
    }

    /// Whether `change` leaves the clients of this membership behind. That is so if this membership
    /// may be the voter set that `change` starts from, but does not reliably intersect the set that
    /// `change` leads to.
    pub(super) fn is_left_behind_by(&self, change: &Self) -> bool {
        let present = &change.present;
        let next = change.next.as_ref();
        next.is_some_and(|next| {
            self.may_use(present, change) && !self.reliably_intersects(next, present)
        })
    }
}
