//! The eligibility tracker: a client's shared knowledge about all its nodes, and about whose votes
//! count.
//!
//! The supervisors report their observations to the tracker, and get from it what to announce to
//! each node about the other nodes. The rules themselves are in `protocol/eligibility/`.

mod clock_guard;
mod membership;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use crate::error::NodeFailure;
use crate::protocol::{
    ClockReading, MemoryBreak, NamedNodes, NodeSet, NodeView, Observation, Purpose, Quorum, Record,
    RestartGuard, Standing, is_introduced, lacking, longest_lease, observation_lasts,
    observe_every, wall_clock,
};
use crate::types::{Ambient, Moment, NewNodes, NodeId, Published, Ttl, log};
pub(crate) use clock_guard::Clocks;
pub use membership::{ListInUse, OtherClients};

/// Tracks the eligibility of one client's nodes. It stores the last observation of each node, and
/// which server process may vote under which name, so that no server votes twice.
pub(crate) struct Roster {
    names: Vec<Arc<str>>,
    quorum: Quorum,
    pub(crate) terms: Terms,
    pub(crate) guard: RestartGuard,
    /// Whether the client has shut down and stopped announcing itself.
    has_left: AtomicBool,
    /// Whether the votes of a quorum of nodes have ever counted for this client.
    had_votes: AtomicBool,
    /// When the client was created.
    since: Moment,
    members: Published<Vec<Member>>,
    /// When the oldest observation of a connected node becomes stale, in nanoseconds on our clock.
    outdated_at: AtomicU64,
    /// Our membership: the nodes and the quorum that we use. Empty until we have seen a quorum of
    /// nodes.
    pub(crate) list: Published<NamedNodes>,
    /// The clock guard, which detects jumps of the nodes' clocks.
    pub(crate) clocks: Clocks,
}

/// The settings of this client that affect the node records, and therefore other clients.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Terms {
    /// The retention time for fencing tokens, in seconds.
    pub(crate) retention: u64,
    pub(crate) only_looks: bool,
    pub(crate) new_nodes: NewNodes,
}

#[derive(Clone, Debug, Default)]
struct Member {
    /// The `run_id` of the server process that may vote under this node's name. Empty if no process
    /// may.
    run_id: String,
    known: Option<NodeView>,
    others: OtherClients,
    /// The node's eligibility for each [`Purpose`], computed from the observations of all nodes.
    standings: [Standing; 2],
}

fn those(members: &[Member], is_one: impl Fn(&Member) -> bool) -> NodeSet {
    let nodes = (0..members.len()).map(NodeId);
    nodes.filter(|node| is_one(&members[node.0])).collect()
}

fn wall_clocks(members: &[Member], now: Moment) -> impl Iterator<Item = (NodeId, u64)> {
    let members = members.iter().enumerate();
    members.filter_map(move |(i, member)| Some((NodeId(i), member.up()?.wall_micros(now))))
}

impl Roster {
    pub(crate) fn new(
        names: Vec<Arc<str>>,
        quorum: Quorum,
        terms: Terms,
        guard: RestartGuard,
        now: Moment,
        clocks: Clocks,
    ) -> Self {
        let roster = Self {
            members: Published::new(vec![Member::default(); names.len()]),
            names,
            quorum,
            terms,
            guard,
            has_left: AtomicBool::new(false),
            had_votes: AtomicBool::new(false),
            since: now,
            outdated_at: AtomicU64::new(u64::MAX),
            list: Published::new(NamedNodes::default()),
            clocks,
        };
        // Compute the initial eligibility: without the restart guard, even unobserved nodes count.
        roster.members.change(|members| {
            roster.judge(members);
        });
        roster
    }

    /// Returns the time since the client was created.
    pub(crate) fn age(&self, now: Moment) -> Duration {
        self.since.until(now)
    }

    /// Stops all further announcements, because the client is shutting down.
    pub(crate) fn leave(&self) {
        self.has_left.store(true, Ordering::SeqCst);
    }

    pub(crate) fn has_left(&self) -> bool {
        self.has_left.load(Ordering::SeqCst)
    }

    /// Returns the longest lease that any client has announced to these nodes, or our own if that
    /// is longer.
    pub(crate) fn max_ttl(&self) -> Ttl {
        longest_lease(&self.known(), self.guard.max_ttl)
    }

    /// Returns the last observation of each node, with `None` for a node that has not been
    /// observed.
    pub(crate) fn known(&self) -> Vec<Option<NodeView>> {
        self.members
            .with(|members| members.iter().map(|member| member.known.clone()).collect())
    }

    /// Calls `read` with the eligibility of `node` for `purpose`.
    pub(crate) fn with_standing<R>(
        &self,
        node: NodeId,
        purpose: Purpose,
        read: impl FnOnce(&Standing) -> R,
    ) -> R {
        self.members
            .with(|members| read(&members[node.0].standings[purpose as usize]))
    }

    /// Whether the reply of the server process `run_id` to a command sent at `sent_at` counts as a
    /// vote of `node`.
    ///
    /// Eligibility is derived from the last observation, so it says nothing about any other
    /// process. A client can have two connections to one node, and they can lead to different
    /// processes.
    pub(crate) fn counts(
        &self,
        node: NodeId,
        run_id: &str,
        purpose: Purpose,
        sent_at: Moment,
    ) -> bool {
        self.members.with(|members| {
            let member = &members[node.0];
            let standing = &member.standings[purpose as usize];
            member.is_process(run_id) && standing.counts.contains(&sent_at)
        })
    }

    /// Returns the nodes that have loaded older data since `at`, which is in microseconds since
    /// 1970. On these nodes, a key that was released may have reappeared.
    pub(crate) fn rolled_back_since(&self, at: u64) -> NodeSet {
        self.members.with(|members| {
            those(members, |member| {
                let record = member.known.as_ref().map(|known| &known.record);
                record.is_some_and(|record| {
                    record.broken_by == MemoryBreak::RolledBack && at <= record.memory_since
                })
            })
        })
    }

    /// Returns the random id from the record of `node`, or an empty string if the node has not been
    /// observed.
    pub(crate) fn id(&self, node: NodeId) -> String {
        self.with_id(node, str::to_owned)
    }

    /// Calls `read` with the node's [`id`](Self::id). The id may change during the life of a
    /// connection.
    pub(crate) fn with_id<R>(&self, node: NodeId, read: impl FnOnce(&str) -> R) -> R {
        self.members.with(|members| read(members[node.0].id()))
    }

    /// Waits until every connected node is [introduced](is_introduced), which means that all
    /// connected nodes know that we use it. Returns earlier if `is_enough` accepts the set of nodes
    /// introduced so far. Cancel safe.
    pub(crate) async fn introduced(&self, is_enough: impl Fn(NodeSet) -> bool) {
        let introduced = self.members.wait_for(|members| {
            let known: Vec<_> = members.iter().map(|member| member.known.clone()).collect();
            let nodes = NodeSet::first(known.len());
            let introduced = nodes.iter().filter(|node| is_introduced(node.0, &known));
            let introduced = introduced.collect();
            let mut others = nodes.without(introduced).iter();
            others.all(|node| members[node.0].up().is_none()) || is_enough(introduced)
        });
        introduced.await;
    }

    /// Whether a quorum is connected, but too few nodes are eligible at `now` because some
    /// observations are stale. This indicates that our process was paused.
    pub(crate) fn is_outdated(&self, now: Moment) -> bool {
        // Fast path: this check runs before every lock, and the result is usually false.
        if now.as_nanos() <= self.outdated_at.load(Ordering::Relaxed) {
            return false;
        }
        self.members.with(|members| {
            let connected = those(members, |member| member.up().is_some());
            let voting = those(members, |member| member.votes(now));
            !self.quorum.is_met_by(voting)
                && self.quorum.is_met_by(connected)
                && self.outdated_at(members) < now
        })
    }

    fn outdated_at(&self, members: &[Member]) -> Moment {
        let looks = members.iter().filter_map(Member::up);
        let first = looks.map(|known| self.lasts_until(known)).min();
        first.unwrap_or(Moment::NEVER)
    }

    fn lasts_until(&self, known: &NodeView) -> Moment {
        known.reading.sent + observation_lasts(observe_every(self.guard.max_ttl))
    }

    /// Whether we are tracking the node's clock at `now`: the node is connected, and its last
    /// reading is recent. The drift allowed between readings that are far apart could hide a jump.
    fn follows(&self, known: &NodeView, now: Moment) -> bool {
        known.is_up && now <= self.lasts_until(known)
    }

    /// Returns a counter of the updates to the tracker, to pass to
    /// [`changed_since`](Self::changed_since).
    pub(crate) fn version(&self) -> u64 {
        self.members.version()
    }

    /// Waits until the tracker has been updated since `version`. Cancel safe.
    pub(crate) async fn changed_since(&self, version: u64) {
        self.members.changed_since(version).await;
    }

    /// Allows the server process `run_id` to vote under the name of `node`.
    ///
    /// # Errors
    ///
    /// Returns [`NodeFailure::Duplicate`] if the same server is already admitted as another node.
    pub(crate) fn admit(&self, node: NodeId, run_id: &str) -> Result<(), NodeFailure> {
        let mut admitted = Ok(());
        self.members.change_if(|members| {
            let mut others = (0..members.len()).filter(|i| *i != node.0);
            match others.find(|i| members[*i].run_id == run_id) {
                Some(other) => {
                    // Keep the node's last observation, because its name may lead to yet another
                    // server next.
                    members[node.0].run_id.clear();
                    members[node.0].others = OtherClients::Unknown;
                    admitted = Err(NodeFailure::Duplicate {
                        other: self.names[other].to_string(),
                    });
                }
                None => run_id.clone_into(&mut members[node.0].run_id),
            }
            admitted.is_err()
        });
        admitted
    }

    /// Passes a reading of a node's clock to the clock guard, and logs a warning if it shows a
    /// large jump.
    pub(crate) fn handle_reading(&self, node: NodeId, reading: ClockReading) {
        if let Some(gained) = self.clocks.handle_reading(node, reading) {
            let node = &self.names[node.0];
            log!(warn, %node, ?gained, "a clock ran ahead of ours, or ours stood still; locks end earlier by that");
        }
    }

    /// Waits until the wall clocks of a quorum agree with ours, and returns our wall clock in
    /// microseconds since 1970. Cancel safe.
    pub(crate) async fn confirmed_wall_clock(
        &self,
        max_skew: Duration,
        ambient: &dyn Ambient,
    ) -> u64 {
        loop {
            let version = self.members.version();
            let ours = ambient.wall_micros();
            if self.confirms(ours, ambient.now(), max_skew) {
                return ours;
            }
            self.members.changed_since(version).await;
        }
    }

    /// Whether the wall clocks of a quorum of connected nodes are within `max_skew` of `ours`,
    /// judging by their last observations.
    pub(crate) fn confirms(&self, ours: u64, now: Moment, max_skew: Duration) -> bool {
        self.members.with(|members| {
            wall_clock::is_confirmed(self.quorum, wall_clocks(members, now), ours, max_skew)
        })
    }

    /// Returns the estimated wall clock of each connected node at `now`, in microseconds since
    /// 1970.
    pub(crate) fn wall_clocks(&self, now: Moment) -> Vec<(NodeId, u64)> {
        self.members
            .with(|members| wall_clocks(members, now).collect())
    }

    /// Builds the client's part of an observation: what to announce to an admitted node that has
    /// this `record`. The caller fills in the facts that the node reports about itself.
    pub(crate) fn announcement<'a>(
        &self,
        node: NodeId,
        record: Option<&Record>,
        reading: ClockReading,
    ) -> Observation<'a> {
        let ours = self.list.with(NamedNodes::clone);
        self.members.with(|members| {
            let own = &members[node.0];
            // Our membership does not yet include a node that we observe for the first time. That
            // node need not learn this membership as long as no other node has.
            let mut met = members.iter().filter_map(|member| member.known.as_ref());
            let is_early = own.known.is_none() && met.all(|known| known.told.is_empty());
            let list = if is_early {
                NamedNodes::default()
            } else {
                ours
            };
            let others = members.iter().enumerate().filter(|(i, _)| *i != node.0);
            let known = others.clone();
            let known = known.filter_map(|(i, other)| Some((NodeId(i), other.known.as_ref()?)));
            // Write offsets only for clocks that we have been tracking. Any other clock must first
            // be compared with the offsets that other clients recorded.
            let follows = |known| self.follows(known, reading.sent);
            let is_met = own.known.as_ref().is_some_and(follows);
            let compared = known.clone().filter(|(_, other)| is_met && follows(other));
            let mut lacks = Vec::new();
            if let Some(record) = record {
                lacks = lacking(record, known.clone().map(|(_, other)| other));
                let own = own.known.as_ref().filter(|own| own.record.id == record.id);
                let met = own.map(|own| own.record.change());
                lacks.extend(met.filter(|met| !record.knows(met)));
            }
            let read = record.map(|record| (node, record, reading.clock));
            Observation {
                is_kept_out: self.is_kept_out(members, &list, read, reading.received),
                list_age: membership::age_of(
                    &list,
                    known.clone().map(|(_, other)| other),
                    reading.received,
                ),
                is_declared: self.terms.new_nodes == NewNodes::Free,
                is_copy: record.is_some_and(|record| {
                    let mut others = others.clone();
                    others.any(|(_, other)| other.has_copy(record, &own.run_id))
                }),
                lacks,
                only_looks: self.terms.only_looks || self.has_left(),
                max_ttl: self.guard.max_ttl,
                age: self.age(reading.sent),
                retention: self.terms.retention,
                left: own.left_for(&list),
                is_present_closed: self.is_present_closed(members, &list),
                list,
                records: known
                    .clone()
                    .map(|(_, other)| Arc::clone(&other.record))
                    .collect(),
                met: known
                    .map(|(_, other)| (other.record.id.clone(), other.record.change()))
                    .collect(),
                clocks: self.clocks.distances(node, reading, compared),
                ..Observation::default()
            }
        })
    }

    /// Stores an observation of a node, with the record as it was written, and recomputes
    /// eligibility. An observation that is older than the stored one is dropped, because it is a
    /// late reply from another connection.
    pub(crate) fn handle_observed(
        &self,
        node: NodeId,
        mut seen: NodeView,
        announced: &Observation<'_>,
    ) {
        let others = self.others_of(&seen, &announced.list);
        let now = seen.reading.received;
        if self.others(node) != others && matches!(others, OtherClients::Different(_)) {
            log!(
                warn,
                node = %self.names[node.0],
                "another client uses other nodes or another quorum with this node, or did so before a node was replaced; if it \
                 still does, two quorums may not meet: see redlock members"
            );
        }
        self.members.change(|members| {
            let member = &mut members[node.0];
            let is_newer = |known: &NodeView| seen.reading.sent < known.reading.sent;
            if member.known.as_ref().is_some_and(is_newer) {
                return;
            }
            let before = member.known.take();
            let is_same = before.as_ref().is_none_or(|before| {
                let [before, now] = [&before.record, &seen.record];
                // After a `FLUSHALL`, the same server has a new record. With `NewNodes::Free`, the
                // user vouches that no lock was lost.
                let is_vouched = self.terms.new_nodes == NewNodes::Free && !now.run.is_empty();
                before.id == now.id || is_vouched && before.run == now.run
            });
            let replaced = before.and_then(|before| before.replaced);
            seen.replaced = if is_same { replaced } else { Some(now) };
            member.known = Some(seen);
            member.others = others;
            let mut known = self.judge(members);
            // Another node may have a more recent observation, so use the latest time of all.
            let readings = known.iter().flatten().map(|known| known.reading.received);
            let now = readings.fold(now, Moment::max);
            for known in known.iter_mut().flatten() {
                known.is_up = self.follows(known, now);
            }
            // Update the clock guard under the same lock. All nodes are observed concurrently, so
            // an older state could otherwise overwrite a newer one.
            let longest = longest_lease(&known, self.guard.max_ttl);
            self.clocks.handle_known(&known, longest, now);
        });
        self.handle_members(now);
    }

    /// Marks a node as disconnected.
    pub(crate) fn handle_down(&self, node: NodeId) {
        self.members.change_if(|members| {
            let known = members[node.0].known.as_mut();
            let is_news = known.is_some_and(|known| std::mem::replace(&mut known.is_up, false));
            if is_news {
                self.judge(members);
            }
            is_news
        });
    }

    /// Recomputes the eligibility of all nodes, and returns the last observation of each.
    fn judge(&self, members: &mut [Member]) -> Vec<Option<NodeView>> {
        let known: Vec<_> = members.iter().map(|member| member.known.clone()).collect();
        for (node, member) in members.iter_mut().enumerate() {
            member.standings = [Purpose::Grant, Purpose::Renewal]
                .map(|purpose| self.guard.standing(node, &known, purpose));
        }
        let outdated_at = self.outdated_at(members).as_nanos();
        self.outdated_at.store(outdated_at, Ordering::Relaxed);
        known
    }
}

impl Member {
    /// Whether this node is admitted and has the same record id as a different server process
    /// `run_id`, so that one has a copy of the other's data. A server that has moved from one name
    /// to another is not a copy, because its process is the same.
    fn has_copy(&self, record: &Record, run_id: &str) -> bool {
        !self.run_id.is_empty() && self.id() == record.id && self.run_id != run_id
    }

    /// Returns the membership that we last announced to this node if it differs from `list`, and an
    /// empty membership otherwise.
    fn left_for(&self, list: &NamedNodes) -> NamedNodes {
        let told = self.known.as_ref().map(|known| &known.told);
        told.filter(|told| *told != list)
            .cloned()
            .unwrap_or_default()
    }

    fn id(&self) -> &str {
        self.known.as_ref().map_or("", |known| &known.record.id)
    }

    /// Whether the server process `run_id` is admitted, and is also the process that was last
    /// observed.
    fn is_process(&self, run_id: &str) -> bool {
        let is_observed = |known: &NodeView| known.record.run == run_id;
        self.run_id == run_id && self.known.as_ref().is_some_and(is_observed)
    }

    /// Whether the node's grants count at `now`.
    fn votes(&self, now: Moment) -> bool {
        self.standings[Purpose::Grant as usize]
            .counts
            .contains(&now)
    }

    /// Returns the node's last observation if the node is connected.
    fn up(&self) -> Option<&NodeView> {
        self.known.as_ref().filter(|known| known.is_up)
    }
}

#[cfg(all(test, redlock_shuttle))]
mod shuttle_tests;
