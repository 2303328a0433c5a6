//! A lower bound for the refusals, which judges each closed change by itself. Such a change *plainly
//! retires* a list that intersects the former list, is not the new one, and does not reliably
//! intersect the new one.

use super::super::Membership;
use crate::NodeView;

/// Returns the recorded changes that plainly retire the client's list in `view`.
pub(super) fn retiring_changes(view: &NodeView) -> Vec<Membership> {
    let membership = &view.announced_membership;
    let retiring = view.record.memberships.iter().filter(|(change, used)| {
        let Some(next) = change.next.as_ref().filter(|_| used.is_closed()) else {
            return false;
        };
        let ours = &membership.present;
        let mut differing = ours.members.iter().filter(|id| !next.contains(id));
        let uses_next = change.is_complete()
            && ours.quorum_size >= next.quorum_size
            && ours.has_mostly_same_nodes(next)
            && differing.all(|id| !change.contains(id));
        membership.intersects_set(&change.present)
            && !uses_next
            && !membership.reliably_intersects(next, &change.present)
    });
    retiring.map(|(change, _)| change.clone()).collect()
}
