//! The membership part of the eligibility tracker. It determines the membership that we announce,
//! and reads the memberships of other clients from the node records.

use std::sync::atomic::Ordering;
use std::time::Duration;

use super::{Member, Roster, those};
use crate::protocol::{
    ChangeProgress, Holders, ListQuorum, ListUse, NamedNodes, NodeList, NodeSet, NodeView, Purpose,
    Record, span, taken_over, whole_of,
};
use crate::types::{Guarding, Moment, NodeId};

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
    /// How long ago clients began to use the list, with no long pause since then.
    pub begun: Duration,
    /// How long ago a client last announced the list.
    pub announced: Duration,
    /// Whether clients that use the list may still hold valid leases.
    pub may_hold_locks: bool,
    /// Whether the list is in use and does not intersect ours: one of its quorums may have no node
    /// in common with one of our quorums. One of its clients and this client could then hold the
    /// same lock.
    pub misses_ours: bool,
    /// Whether clients with our list get no votes, because our list is newer than this list and
    /// only a subset of it. See [`NodeFailure::NodesLeftOut`](crate::NodeFailure::NodesLeftOut).
    /// This is also reported to a read-only client.
    pub keeps_ours_out: bool,
    /// Whether this client is changing its node list, and the change is waiting for the clients of
    /// this list to stop.
    pub hinders_ours: bool,
    /// The progress of the change on this node, or `None` if the list is not a change of lists.
    pub progress: Option<ChangeProgress>,
}

impl Roster {
    /// Returns whether other clients use `node` with a different node list or quorum.
    pub(crate) fn others(&self, node: NodeId) -> OtherClients {
        self.members.with(|members| members[node.0].others.clone())
    }

    /// Returns the memberships that were in the node's record at its last observation.
    pub(crate) fn lists(&self, node: NodeId) -> Vec<ListInUse> {
        let ours = self.list.with(NamedNodes::clone);
        self.members.with(|members| {
            let Some(known) = &members[node.0].known else {
                return Vec::new();
            };
            let whole = self.whole(members, &ours, None);
            let lists = known.record.lists.iter();
            lists
                .map(|(list, used)| ListInUse {
                    keeps_ours_out: whole == Some(list),
                    ..list_in_use(list, *used, &ours, known)
                })
                .collect()
        })
    }

    /// Whether our voter set is [excluded by an older superset](whole_of) in the current
    /// observation. First records whether we have the votes of a quorum, because the observation
    /// may take them away.
    pub(super) fn is_kept_out(
        &self,
        members: &[Member],
        ours: &NamedNodes,
        read: Option<(NodeId, &Record, u64)>,
        now: Moment,
    ) -> bool {
        if self.terms.only_looks {
            return false;
        }
        if self
            .quorum
            .is_met_by(those(members, |member| member.has_voted(now)))
        {
            self.had_votes.store(true, Ordering::Relaxed);
        }
        self.whole(members, ours, read).is_some()
    }

    /// Returns the [older superset](whole_of) that excludes our voter set, according to the records
    /// of the connected nodes. `read` is the node that is being observed, with its new record and
    /// clock reading.
    fn whole<'a>(
        &self,
        members: &'a [Member],
        ours: &NamedNodes,
        read: Option<(NodeId, &'a Record, u64)>,
    ) -> Option<&'a NamedNodes> {
        // Without the restart guard all votes count, so we must announce ourselves to other
        // clients. A client that has had votes may hold locks, and therefore keeps its votes.
        if self.guard.guarding == Guarding::Off || self.had_votes.load(Ordering::Relaxed) {
            return None;
        }
        let records = members
            .iter()
            .enumerate()
            .filter_map(|(i, member)| match read {
                Some((node, record, clock)) if node.0 == i => Some((record, clock)),
                Some(_) | None => member
                    .up()
                    .map(|known| (&*known.record, known.reading.clock)),
            });
        whole_of(ours, &records.collect::<Vec<_>>())
    }

    /// Returns the quorum rules under which clients may currently hold locks. Falls back to our own
    /// rules if the records show no membership in use.
    pub(crate) fn holders(&self) -> Holders {
        self.members.with(|members| {
            let ids: Vec<_> = members.iter().map(Member::id).collect();
            let connected = members.iter().filter_map(Member::up);
            let in_use = connected.flat_map(|known| known.record.in_use(known.reading.clock));
            Holders::by(in_use.map(|(list, _)| list), &ids)
                .unwrap_or_else(|| Holders::of(self.quorum))
        })
    }

    /// Waits until an observation has shown which memberships the other clients of `node` use.
    /// Returns immediately if we have not yet seen all of our nodes. Cancel safe.
    pub(crate) async fn heard(&self, node: NodeId) {
        if self
            .list
            .with(|list| list.is_empty() || !list.is_complete())
        {
            return;
        }
        self.members
            .wait_for(|members| members[node.0].others != OtherClients::Unknown)
            .await;
    }

    /// Returns the nodes that may host wait queues, which are normally all nodes.
    ///
    /// During a membership change they are the current voter set, where the clients that have not
    /// joined the change are waiting. Once those clients are excluded, they are the next voter set.
    pub(crate) fn waiting_nodes(&self) -> NodeSet {
        let Some(next) = self.quorum.next() else {
            return self.quorum.all();
        };
        let ours = self.list.with(NamedNodes::clone);
        let is_closed = self
            .members
            .with(|members| self.is_present_closed(members, &ours));
        if is_closed {
            next.nodes()
        } else {
            self.quorum.present().nodes()
        }
    }

    /// Whether the change `list` is closed on a quorum of the current voter set, according to their
    /// records. Clients that use only the current set are then excluded.
    pub(super) fn is_present_closed(&self, members: &[Member], list: &NamedNodes) -> bool {
        let closed = those(members, |member| {
            member
                .known
                .as_ref()
                .is_some_and(|known| known.has_closed(list))
        });
        self.quorum.present().is_met_by(closed)
    }

    /// Updates our membership once we have seen a quorum of nodes. The membership stays unchanged
    /// while two nodes have the same id, which happens briefly when a server moves from one name to
    /// another.
    pub(super) fn handle_members(&self, now: Moment) {
        // Read the nodes while the membership is locked, because another node may be observed
        // concurrently.
        self.list.change_if(|list| {
            let met = self.members.with(|members| self.met(members, now));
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
    fn met(&self, members: &[Member], now: Moment) -> Option<NamedNodes> {
        // None of our leases can still rely on a node that has been unreachable since this time.
        let lost_before = now.ago(span(self.guard.max_ttl, 0.1));
        let ids: Vec<_> = members.iter().map(Member::id).collect();
        let met = those(members, |member| !member.id().is_empty());
        let is_any_twice = met.iter().any(|node| ids[..node.0].contains(&ids[node.0]));
        if is_any_twice || !self.quorum.is_met_by(met) {
            return None;
        }
        let near = those(members, |member| {
            let known = member.known.as_ref();
            let last = known.map_or(self.since, |known| known.reading.received);
            lost_before < last || member.up().is_some()
        });
        let ours = self.named(&ids, met);
        if near.len() == ids.len() {
            return Some(ours);
        }
        let remembered = members.iter().filter_map(Member::up).flat_map(|known| {
            let gap = known.record.gap();
            // Skip retired memberships: they get no votes, even if late clients still use them.
            let lists = known.record.lists.iter();
            let lists = lists.filter(|(list, _)| !known.record.has_given_up(list));
            lists.map(move |(list, used)| (list, used.is_in_use(known.reading.clock, gap)))
        });
        let reachable = self.named(&ids, met.intersection(near));
        Some(taken_over(&ours, &reachable, remembered).unwrap_or(ours))
    }

    /// Builds our membership from the ids of the nodes in `met`. All other nodes count as unseen.
    fn named(&self, ids: &[&str], met: NodeSet) -> NamedNodes {
        NamedNodes {
            present: named_list(self.quorum.present(), ids, met),
            next: self.quorum.next().map(|next| named_list(next, ids, met)),
        }
    }

    pub(super) fn others_of(&self, seen: &NodeView, ours: &NamedNodes) -> OtherClients {
        if ours.is_empty() || !ours.is_complete() {
            return OtherClients::Unknown;
        }
        let clock = seen.reading.clock;
        let recent = span(self.max_ttl(), 0.0);
        let lists = &seen.record.lists;
        // Warn only the clients of the newer membership, not the clients that were there first.
        let since = lists.get(ours).map_or(clock, |ours| ours.first);
        let different = lists.iter().find(|(theirs, used)| {
            theirs.has(&seen.record.id)
                && !theirs.meets(ours)
                && theirs.is_complete()
                && !used.is_left
                && used.first <= since
                && time_since(used.last, clock) <= recent
        });
        different.map_or(OtherClients::Same, |(theirs, _)| {
            OtherClients::Different(theirs.to_string())
        })
    }
}

impl Member {
    /// Whether the node's grants have counted at some time up to `now`, according to its last
    /// observation.
    fn has_voted(&self, now: Moment) -> bool {
        let counts = &self.standings[Purpose::Grant as usize].counts;
        !counts.is_empty() && counts.start <= now
    }
}

/// Returns how long the membership `list` has been in use at `now`, according to the node that has
/// known it the longest.
pub(super) fn age_of<'a>(
    list: &NamedNodes,
    nodes: impl Iterator<Item = &'a NodeView>,
    now: Moment,
) -> Duration {
    let ages = nodes.filter_map(|known| {
        let clock = known.wall_micros(now);
        let used = known.record.lists.get(list)?;
        let is_in_use = used.is_in_use(clock, known.record.gap());
        is_in_use.then(|| time_since(used.first, clock))
    });
    ages.max().unwrap_or_default()
}

fn named_list(list: ListQuorum, ids: &[&str], met: NodeSet) -> NodeList {
    let met = list.nodes().intersection(met);
    let mut members: Vec<_> = met.iter().map(|node| ids[node.0].to_owned()).collect();
    members.sort_unstable();
    NodeList {
        needed: list.needed(),
        unmet: list.nodes().len() - members.len(),
        members: members.into(),
    }
}

fn list_in_use(list: &NamedNodes, used: ListUse, ours: &NamedNodes, known: &NodeView) -> ListInUse {
    let now = known.reading.clock;
    let may_hold_locks = used.is_in_use(now, known.record.lately());
    // A client announces a membership without this node only until it learns the node's new id, for
    // example after a `FLUSHALL`.
    let is_used_here = list.has(&known.record.id);
    let may_miss_ours = may_hold_locks && is_used_here && !used.is_left && !ours.is_empty();
    ListInUse {
        list: list.to_string(),
        is_ours: list == ours,
        begun: time_since(used.first, now),
        announced: time_since(used.last, now),
        may_hold_locks,
        misses_ours: may_miss_ours && !list.meets(ours),
        keeps_ours_out: false,
        hinders_ours: may_hold_locks && list.hinders(ours),
        progress: list.next.is_some().then_some(used.progress),
    }
}

/// Returns the time from `at` to `now`, which are both in microseconds on a node's clock.
fn time_since(at: u64, now: u64) -> Duration {
    Duration::from_micros(now.saturating_sub(at))
}

#[cfg(test)]
pub(super) mod tests;
