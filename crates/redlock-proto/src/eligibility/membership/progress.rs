//! The rules by which a change advances on one node, from `Begun` to `Done`.

use super::{Membership, VoterSet};
use crate::eligibility::node_record::{NodeRecord, Observation};
use crate::types::saturating_micros;

/// How far a membership change, from the present node list to the next one, has progressed on one
/// node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
#[non_exhaustive]
pub enum ChangeProgress {
    /// The node votes for clients that use only the present list, but not for clients that use only
    /// the next list.
    #[default]
    Begun,
    /// The node votes only for clients that use both lists.
    Closed,
    /// The node votes for clients that use only the next list, but not for clients that use only
    /// the old list.
    Done,
}

impl NodeRecord {
    /// Advances the state of the membership change that the client announces, if it announces one.
    pub(super) fn advance_change(&mut self, observation: &Observation<'_>) {
        let Some(next) = &observation.membership.next else {
            return;
        };
        let now = observation.now;
        let horizon = self.membership_in_use_period();
        let is_alone = !self
            .memberships_in_use(now)
            .any(|(list, _)| list.blocks_change(&observation.membership));
        let Some(change) = self.memberships.get_mut(&observation.membership) else {
            return;
        };
        // The record shows the absence of other clients only for the time in which the node has
        // known the change, and has been running: no client could announce while it was down.
        let is_absence_proven = saturating_micros(horizon) < now - change.first_announced
            && observation.uptime.is_none_or(|uptime| horizon < uptime);
        match change.progress {
            ChangeProgress::Begun if is_alone && is_absence_proven => {
                change.progress = ChangeProgress::Closed;
                // Our change may reverse earlier changes. Remove those only once, when ours becomes
                // closed. Otherwise a client that still announces our change could later remove a
                // newer change.
                self.remove_reverted_changes(&observation.membership, next, now);
            }
            ChangeProgress::Closed if is_alone && observation.is_present_closed => {
                change.progress = ChangeProgress::Done;
            }
            ChangeProgress::Begun | ChangeProgress::Closed | ChangeProgress::Done => {}
        }
        // Finish other changes to the same voter set only if all ids in `next` are known. An unseen
        // node could be any node, so unrelated changes would appear to lead to `next`.
        let is_done = self.memberships[&observation.membership].progress == ChangeProgress::Done;
        if is_done && next.is_complete() && !self.is_retired(&next.clone().into()) {
            self.finish_equivalent_changes(next, now);
        }
    }

    /// Returns the state of the client's change on this node. Clients that have seen more or fewer
    /// nodes announce the same change in a different form. A form that is new to the record
    /// inherits the state of the recorded forms.
    ///
    /// Two different changes look the same if they differ only in unseen nodes, so inheriting is
    /// not always safe. A new change starts at `Begun` in either of these cases:
    ///
    /// - Clients that do not intersect its next voter set may hold leases.
    /// - Its next voter set has been retired in the meantime.
    pub(super) fn known_change_progress(&self, observation: &Observation<'_>) -> ChangeProgress {
        let ours = &observation.membership;
        if let Some(known) = self.memberships.get(ours) {
            return known.progress;
        }
        let is_next_retired = ours
            .next
            .as_ref()
            .is_some_and(|next| self.is_retired(&next.clone().into()));
        if is_next_retired {
            return ChangeProgress::Begun;
        }
        let equivalent = self.memberships.iter().filter(|(form, _)| {
            if form.is_incomplete_form_of(ours) {
                return !self.is_blocked(ours, observation.now);
            }
            // Two clients of one list may have seen different nodes. Only the more complete form
            // shows that they intersect.
            ours.is_incomplete_form_of(form)
                && !(self.is_blocked(ours, observation.now)
                    && self.is_blocked(form, observation.now))
        });
        equivalent
            .map(|(_, used)| used.progress)
            .max()
            .unwrap_or_default()
    }

    /// Whether clients that block `change` may hold leases at `now`.
    fn is_blocked(&self, change: &Membership, now: u64) -> bool {
        self.memberships_in_use(now)
            .any(|(list, _)| list.blocks_change(change) && !self.is_retired(list))
    }

    /// Removes the earlier changes that retired the voter set `next`. Called when the client's own
    /// change back to `next` becomes closed.
    ///
    /// Removing them only when our change is done would miss a node that is down at that time. That
    /// node would keep an earlier change as `Done`. If operators repeated that change, the node
    /// would skip the wait for the clients of the old voter set.
    fn remove_reverted_changes(&mut self, closed: &Membership, next: &VoterSet, now: u64) {
        let horizon = self.membership_in_use_period();
        self.memberships.retain(|list, used| {
            let given_up = &list.present;
            let is_over = used.is_abandoned(now, horizon);
            let is_used_again = *given_up == *next || is_over && given_up.intersects(next);
            list == closed || list.next.is_none() || !is_used_again
        });
    }

    /// Marks the other, unused changes that lead to `next` as done. Called when the client's own
    /// change to `next` is done.
    ///
    /// A node may have had a different id for a while, or may have been unseen at first. The record
    /// then has other changes to the same nodes, whose clients have since switched to our change.
    /// No client is left to advance those changes, so they would exclude the clients of `next`
    /// forever.
    fn finish_equivalent_changes(&mut self, next: &VoterSet, now: u64) {
        let horizon = self.membership_in_use_period();
        for (list, used) in &mut self.memberships {
            let leads_to_it = list.next.as_ref().is_some_and(|goal| goal.intersects(next));
            if leads_to_it && used.is_abandoned(now, horizon) {
                used.progress = ChangeProgress::Done;
            }
        }
    }
}

impl Membership {
    /// Whether the clients of this membership block `change` from advancing. They do if one of
    /// their quorums could be disjoint from a quorum of the voter set that `change` leads to. If
    /// this membership is itself a change, only its next voter set is compared.
    pub(crate) fn blocks_change(&self, change: &Self) -> bool {
        let Some(next) = &change.next else {
            return false;
        };
        !self.goal().reliably_intersects(next, &change.present)
    }
}
