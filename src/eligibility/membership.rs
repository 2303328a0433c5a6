//! The node lists of a client and of others: what we announce, and what the records of nodes say that others
//! use.

use std::sync::atomic::Ordering;
use std::time::Duration;

use super::{Member, Roster, those};
use crate::protocol::{
    ChangeProgress, Holders, ListQuorum, ListUse, NamedNodes, NodeList, NodeSet, NodeView, Purpose,
    Record, span, taken_over, whole_of,
};
use crate::types::{Guarding, Moment, NodeId};

/// Whether other clients use one of our nodes together with other nodes or another quorum. Quorums of two
/// different lists need not intersect.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum OtherClients {
    /// Unknown, because we have not met all of our nodes yet, or this node has not answered.
    #[default]
    Unknown,
    /// Other clients use the same nodes and quorum.
    Same,
    /// Another client uses a different list: its quorum and the ids that its nodes gave themselves, as
    /// `2 of ID ID ID`.
    Different(String),
}

/// A list of nodes that clients use together with a node, as the node remembers it.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct ListInUse {
    /// The quorum and the ids that the nodes gave themselves, as `2 of ID ID ID`; `~` stands for a node that
    /// the clients had not met. A change of lists is `2 of ID ID ID > 2 of ID ID ID`, the present list and
    /// the next one.
    pub list: String,
    /// Whether this client uses the list.
    pub is_ours: bool,
    /// How long ago the clients began to use the list, without a long pause since then.
    pub begun: Duration,
    /// How long ago a client last announced the list.
    pub announced: Duration,
    /// Whether leases of its clients may still last.
    pub may_hold_locks: bool,
    /// Whether clients use the list, and one of them and this one may hold one lock: a quorum of the list may
    /// have no node in common with a quorum of ours.
    pub misses_ours: bool,
    /// Whether clients with our list get no votes, because ours is later and only a part of this list:
    /// [`NodeFailure::NodesLeftOut`](crate::NodeFailure::NodesLeftOut). Also a client that only looks is told.
    pub keeps_ours_out: bool,
    /// Whether this client changes lists, and that waits for the clients of this list to end.
    pub hinders_ours: bool,
    /// How far a change of lists has got on the node; `None` for a single list.
    pub progress: Option<ChangeProgress>,
}

impl Roster {
    /// Whether other clients of `node` use other nodes or another quorum.
    pub(crate) fn others(&self, node: NodeId) -> OtherClients {
        self.members.with(|members| members[node.0].others.clone())
    }

    /// The lists in the node's record at its last observation.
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

    /// Whether our list is [kept out](whole_of) in an observation. Notes first whether we
    /// have the votes of a quorum, which the observation may take away.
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

    /// The list that [keeps ours out](whole_of), by the records of the connected nodes. `read` is a node with the record
    /// and the clock that are being observed.
    fn whole<'a>(
        &self,
        members: &'a [Member],
        ours: &NamedNodes,
        read: Option<(NodeId, &'a Record, u64)>,
    ) -> Option<&'a NamedNodes> {
        // Without the restart guard all votes count, so that others have to know of us.
        // A client that had votes may hold locks, and keeps its votes.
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

    /// By which quorums clients may hold locks now; by ours, if the nodes know of no client.
    pub(crate) fn holders(&self) -> Holders {
        self.members.with(|members| {
            let ids: Vec<_> = members.iter().map(Member::id).collect();
            let connected = members.iter().filter_map(Member::up);
            let in_use = connected.flat_map(|known| known.record.in_use(known.reading.clock));
            Holders::by(in_use.map(|(list, _)| list), &ids)
                .unwrap_or_else(|| Holders::of(self.quorum))
        })
    }

    /// Returns when an observation has shown what other clients of `node` use; at once while not all nodes
    /// have been met. Cancel safe.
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

    /// The nodes among which waiting clients meet: all of them. While the node list changes, those of the
    /// present list, where the clients that do not change yet are, and once these are shut out, those of the
    /// next one.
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

    /// Whether a quorum of the present list, by their records, excludes clients that use it alone.
    pub(super) fn is_present_closed(&self, members: &[Member], list: &NamedNodes) -> bool {
        let closed = those(members, |member| {
            member
                .known
                .as_ref()
                .is_some_and(|known| known.has_closed(list))
        });
        self.quorum.present().is_met_by(closed)
    }

    /// Updates our list once a quorum has been met. Two nodes have the same id for a moment when a server has
    /// moved from one name to another; the list then stays as it is.
    pub(super) fn handle_members(&self, now: Moment) {
        // The nodes are read in the same step, because another one may be observed at the same time.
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

    /// The list by the nodes that we have met; `None` while these are too few, or two of them have the same id.
    fn met(&self, members: &[Member], now: Moment) -> Option<NamedNodes> {
        // No lease of ours is left that counts on a node that has been out of reach for as long.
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
            // A list that was given up has no votes, even if late clients use it.
            let lists = known.record.lists.iter();
            let lists = lists.filter(|(list, _)| !known.record.has_given_up(list));
            lists.map(move |(list, used)| (list, used.is_in_use(known.reading.clock, gap)))
        });
        let reachable = self.named(&ids, met.intersection(near));
        Some(taken_over(&ours, &reachable, remembered).unwrap_or(ours))
    }

    /// Our lists, if these are the nodes that we have met.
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
        // Only the clients of the later list are warned; the clients that were there before are not bothered.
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
    /// Whether the node's grants have counted at some time until `now`, by its last observation.
    fn has_voted(&self, now: Moment) -> bool {
        let counts = &self.standings[Purpose::Grant as usize].counts;
        !counts.is_empty() && counts.start <= now
    }
}

/// For how long `list` has been in use at `now`, by the node that has known it the longest.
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
    // A client announces a list without the node only before it knows the node's new id, as after a `FLUSHALL`.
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

/// In microseconds of a node's clock.
fn time_since(at: u64, now: u64) -> Duration {
    Duration::from_micros(now.saturating_sub(at))
}

#[cfg(test)]
pub(super) mod tests;
