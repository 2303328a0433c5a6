//! The membership part of the eligibility tracker. It determines the membership that we announce,
//! and reads the memberships of other clients from the node records.

use std::sync::atomic::Ordering;
use std::time::Duration;

use super::{EligibilityTracker, TrackedNode, nodes_where};
use crate::protocol::{
    ActiveQuorums, ChangeProgress, ListQuorum, Membership, MembershipUsage, NodeRecord, NodeSet,
    NodeView, VotePurpose, VoterSet, find_excluding_superset, membership_to_adopt,
    quarantine_length,
};
use crate::types::{GuardMode, Moment, NodeId};

/// Whether other clients use one of our nodes with a different node list or a different quorum. The
/// quorums of two different lists need not intersect.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum OtherClients {
    /// The comparison is not possible yet, because this client has not reached all of its nodes, or
    /// this node has not replied.
    #[default]
    Unknown,
    /// Other clients use the same nodes and quorum.
    Same,
    /// Another client uses a different node list. The string has that list's quorum and node ids,
    /// in the form `2 of ID ID ID`.
    Different(String),
}

/// A node list that clients use with a node, as stored in that node's record.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ListInUse {
    /// The quorum and the ids of the nodes, in the form `2 of ID ID ID`. A `~` stands for a node
    /// that the clients had not reached. A change of lists has the form `2 of ID ID ID > 2 of ID ID
    /// ID`, with the present list first and the next list second.
    pub list: String,
    /// Whether this client uses the list.
    pub is_ours: bool,
    /// How long clients have been using the list without a long pause.
    pub begun: Duration,
    /// How long ago a client last announced the list.
    pub announced: Duration,
    /// Whether clients that use the list may still hold valid leases.
    pub may_hold_locks: bool,
    /// Whether a client with this list could hold a lock at the same time as this client. That is
    /// the case if the list is in use, and one of its quorums may share no node with one of ours.
    pub misses_ours: bool,
    /// Whether this list prevents clients with our list from getting votes. That happens when our
    /// list is newer and has only some of this list's nodes. See
    /// [`NodeFailure::NodesLeftOut`](crate::NodeFailure::NodesLeftOut). The field is also set for a
    /// read-only client.
    pub keeps_ours_out: bool,
    /// Whether this client is changing its node list, and the change is waiting for the clients of
    /// this list to stop.
    pub hinders_ours: bool,
    /// The progress of the change on this node, or `None` if the list is not a change of lists.
    pub progress: Option<ChangeProgress>,
}

impl EligibilityTracker {
    /// Returns whether other clients use `node` with a different node list or quorum.
    pub(crate) fn other_clients(&self, node: NodeId) -> OtherClients {
        self.members
            .read_with(|members| members[node.0].other_clients.clone())
    }

    /// Returns the memberships that were in the node's record at its last observation.
    pub(crate) fn recorded_memberships(&self, node: NodeId) -> Vec<ListInUse> {
        let ours = self.membership.read_with(Membership::clone);
        self.members.read_with(|members| {
            let Some(known) = &members[node.0].view else {
                return Vec::new();
            };
            let whole = self.excluding_superset(members, &ours, None);
            let lists = known.record.memberships.iter();
            lists
                .map(|(list, used)| ListInUse {
                    keeps_ours_out: whole == Some(list),
                    ..describe_membership(list, *used, &ours, known)
                })
                .collect()
        })
    }

    /// Whether this client must get no votes because earlier clients use our nodes plus others.
    /// Their node list is called an [older superset](find_excluding_superset).
    ///
    /// A client whose votes have ever counted is exempt, because it may hold locks. This function
    /// therefore first sets `had_votes` if a quorum of nodes has been eligible.
    pub(super) fn update_superset_exclusion(
        &self,
        members: &[TrackedNode],
        ours: &Membership,
        read: Option<(NodeId, &NodeRecord, u64)>,
        now: Moment,
    ) -> bool {
        if self.settings.is_read_only {
            return false;
        }
        if self
            .quorum
            .is_met_by(nodes_where(members, |member| member.has_been_eligible(now)))
        {
            self.had_votes.store(true, Ordering::Relaxed);
        }
        self.excluding_superset(members, ours, read).is_some()
    }

    /// Searches the records of the connected nodes for an [older
    /// superset](find_excluding_superset): an earlier, larger node list that keeps this client from
    /// getting votes.
    ///
    /// While a node is being observed, `read` replaces its stored record. The tuple holds the node,
    /// its new record, and that record's `memberships_known_until` time.
    fn excluding_superset<'a>(
        &self,
        members: &'a [TrackedNode],
        ours: &Membership,
        read: Option<(NodeId, &'a NodeRecord, u64)>,
    ) -> Option<&'a Membership> {
        // Two kinds of client are never excluded. A client without the restart guard counts all
        // votes, so it must announce itself to other clients. A client whose votes have counted
        // before may hold locks.
        if self.restart_guard.guarding == GuardMode::Off || self.had_votes.load(Ordering::Relaxed) {
            return None;
        }
        let records = members
            .iter()
            .enumerate()
            .filter_map(|(i, member)| match read {
                Some((node, record, clock)) if node.0 == i => Some((record, clock)),
                Some(_) | None => member.view_if_connected().map(|known| {
                    (
                        &*known.record,
                        known
                            .record
                            .memberships_known_until(known.reading.clock, known.uptime),
                    )
                }),
            });
        find_excluding_superset(ours, &records.collect::<Vec<_>>())
    }

    /// Returns the quorum rules under which clients may currently hold locks. Falls back to our own
    /// rules if the records show no membership in use.
    pub(crate) fn active_quorums(&self) -> ActiveQuorums {
        self.members.read_with(|members| {
            let ids: Vec<_> = members.iter().map(TrackedNode::record_id).collect();
            let connected = members.iter().filter_map(TrackedNode::view_if_connected);
            let in_use =
                connected.flat_map(|known| known.record.memberships_in_use(known.reading.clock));
            ActiveQuorums::from_memberships(in_use.map(|(list, _)| list), &ids)
                .unwrap_or_else(|| ActiveQuorums::from_own_quorum(self.quorum))
        })
    }

    /// Waits until an observation has shown which memberships the other clients of `node` use.
    /// Returns immediately if we have not yet seen all of our nodes. Cancel safe.
    pub(crate) async fn wait_for_other_clients_check(&self, node: NodeId) {
        if self
            .membership
            .read_with(|list| list.is_empty() || !list.is_complete())
        {
            return;
        }
        self.members
            .wait_for(|members| members[node.0].other_clients != OtherClients::Unknown)
            .await;
    }

    /// Returns the nodes that may host wait queues, which are normally all nodes.
    ///
    /// During a membership change, the result is the current voter set, because clients that have
    /// not joined the change wait on those nodes. Once those clients get no more votes, the result
    /// is the next voter set.
    pub(crate) fn queue_node_candidates(&self) -> NodeSet {
        let Some(next) = self.quorum.next_list() else {
            return self.quorum.all_nodes();
        };
        let ours = self.membership.read_with(Membership::clone);
        let is_closed = self
            .members
            .read_with(|members| self.is_closed_on_current_quorum(members, &ours));
        if is_closed {
            next.nodes()
        } else {
            self.quorum.current_list().nodes()
        }
    }

    /// Whether the membership change `list` has shut out the clients that use only the current
    /// voter set. They can no longer get a quorum once a quorum of that set has recorded the change
    /// as `Closed`.
    pub(super) fn is_closed_on_current_quorum(
        &self,
        members: &[TrackedNode],
        list: &Membership,
    ) -> bool {
        let closed = nodes_where(members, |member| {
            member
                .view
                .as_ref()
                .is_some_and(|known| known.is_change_closed(list))
        });
        self.quorum.current_list().is_met_by(closed)
    }

    /// Updates our membership once we have seen a quorum of nodes. The membership stays unchanged
    /// while two nodes have the same id, which happens briefly when a server moves from one name to
    /// another.
    pub(super) fn update_membership(&self, now: Moment) {
        // Read `members` while holding the mutex of `membership`. Otherwise a concurrent
        // observation could store a newer membership, which we would overwrite with an older one.
        self.membership.modify_if(|list| {
            let met = self
                .members
                .read_with(|members| self.compute_membership(members, now));
            let met = met.filter(|met| list != met);
            let is_news = met.is_some();
            if let Some(met) = met {
                *list = met;
            }
            is_news
        });
    }

    /// Computes our membership from the nodes that we have seen. Returns `None` if they are not a
    /// quorum, or if two of them have the same id.
    fn compute_membership(&self, members: &[TrackedNode], now: Moment) -> Option<Membership> {
        // None of our leases can still rely on a node that has been unreachable since this time.
        let lost_before = now.saturating_sub(quarantine_length(self.restart_guard.max_ttl, 0.1));
        let ids: Vec<_> = members.iter().map(TrackedNode::record_id).collect();
        let met = nodes_where(members, |member| !member.record_id().is_empty());
        let is_any_twice = met.iter().any(|node| ids[..node.0].contains(&ids[node.0]));
        if is_any_twice || !self.quorum.is_met_by(met) {
            return None;
        }
        let near = nodes_where(members, |member| {
            let known = member.view.as_ref();
            let last = known.map_or(self.created_at, |known| known.reading.received);
            lost_before < last || member.view_if_connected().is_some()
        });
        let ours = self.membership_from_ids(&ids, met);
        if near.len() == ids.len() {
            return Some(ours);
        }
        let remembered = members
            .iter()
            .filter_map(TrackedNode::view_if_connected)
            .flat_map(|known| {
                let gap = known.record.max_announcement_gap();
                // Skip retired memberships: they get no votes, even if late clients still use them.
                let lists = known.record.memberships.iter();
                let lists = lists.filter(|(list, _)| !known.record.is_retired(list));
                lists.map(move |(list, used)| (list, used.is_in_use(known.reading.clock, gap)))
            });
        let reachable = self.membership_from_ids(&ids, met.intersection(near));
        Some(membership_to_adopt(&ours, &reachable, remembered).unwrap_or(ours))
    }

    /// Builds our membership from the ids of the nodes in `met`. All other nodes count as unseen.
    fn membership_from_ids(&self, ids: &[&str], met: NodeSet) -> Membership {
        Membership {
            present: voter_set_from_ids(self.quorum.current_list(), ids, met),
            next: self
                .quorum
                .next_list()
                .map(|next| voter_set_from_ids(next, ids, met)),
        }
    }

    pub(super) fn classify_other_clients(
        &self,
        seen: &NodeView,
        ours: &Membership,
    ) -> OtherClients {
        if ours.is_empty() || !ours.is_complete() {
            return OtherClients::Unknown;
        }
        let clock = seen.reading.clock;
        let recent = quarantine_length(self.longest_announced_ttl(), 0.0);
        let lists = &seen.record.memberships;
        // Warn only the clients of the newer membership, not the clients that were there first.
        let since = lists.get(ours).map_or(clock, |ours| ours.first_announced);
        let different = lists.iter().find(|(theirs, used)| {
            theirs.contains(&seen.record.id)
                && !theirs.intersects(ours)
                && theirs.is_complete()
                && !used.was_left_by_client
                && used.first_announced <= since
                && time_since(used.last_announced, clock) <= recent
        });
        different.map_or(OtherClients::Same, |(theirs, _)| {
            OtherClients::Different(theirs.to_string())
        })
    }
}

impl TrackedNode {
    /// Whether the node's grants have counted at some time up to `now`, according to its last
    /// observation.
    fn has_been_eligible(&self, now: Moment) -> bool {
        let counts = &self.eligibility[VotePurpose::Grant as usize].counts_during;
        !counts.is_empty() && counts.start <= now
    }
}

/// Returns how long the membership `list` has been in use at `now`, according to the node that has
/// known it the longest.
pub(super) fn membership_age<'a>(
    list: &Membership,
    nodes: impl Iterator<Item = &'a NodeView>,
    now: Moment,
) -> Duration {
    let ages = nodes.filter_map(|known| {
        let clock = known.estimated_wall_micros(now);
        let used = known.record.memberships.get(list)?;
        let is_in_use = used.is_in_use(clock, known.record.max_announcement_gap());
        is_in_use.then(|| time_since(used.first_announced, clock))
    });
    ages.max().unwrap_or_default()
}

fn voter_set_from_ids(list: ListQuorum, ids: &[&str], met: NodeSet) -> VoterSet {
    let met = list.nodes().intersection(met);
    let mut members: Vec<_> = met.iter().map(|node| ids[node.0].to_owned()).collect();
    members.sort_unstable();
    VoterSet {
        quorum_size: list.needed(),
        unseen: list.nodes().len() - members.len(),
        members: members.into(),
    }
}

fn describe_membership(
    list: &Membership,
    used: MembershipUsage,
    ours: &Membership,
    known: &NodeView,
) -> ListInUse {
    let now = known.reading.clock;
    let may_hold_locks = used.is_in_use(now, known.record.membership_in_use_period());
    // Ignore a membership that lacks this node's id, because it is transient. A client announces
    // one only until it learns the node's new id, for example after a `FLUSHALL`.
    let is_used_here = list.contains(&known.record.id);
    let may_miss_ours =
        may_hold_locks && is_used_here && !used.was_left_by_client && !ours.is_empty();
    ListInUse {
        list: list.to_string(),
        is_ours: list == ours,
        begun: time_since(used.first_announced, now),
        announced: time_since(used.last_announced, now),
        may_hold_locks,
        misses_ours: may_miss_ours && !list.intersects(ours),
        keeps_ours_out: false,
        hinders_ours: may_hold_locks && list.blocks_change(ours),
        progress: list.next.is_some().then_some(used.progress),
    }
}

/// Returns the time from `at` to `now`, which are both in microseconds on a node's clock.
fn time_since(at: u64, now: u64) -> Duration {
    Duration::from_micros(now.saturating_sub(at))
}

#[cfg(test)]
pub(super) mod tests;
