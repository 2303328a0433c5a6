//! What a client knows of all of its nodes, and what each node has yet to learn of the others. The
//! supervisors write into the roster what they observe. The rules are in `protocol/`.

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

/// The nodes of one client: which server may vote under which name, so that no server votes twice, and the
/// last observation of each.
pub(crate) struct Roster {
    names: Vec<Arc<str>>,
    quorum: Quorum,
    pub(crate) terms: Terms,
    pub(crate) guard: RestartGuard,
    /// Whether the client is shut down and announces nothing any more.
    has_left: AtomicBool,
    /// Whether a quorum of nodes has had votes for the client at any time.
    had_votes: AtomicBool,
    /// When the client was made.
    since: Moment,
    members: Published<Vec<Member>>,
    /// When the last look at a connected node will be too long ago, in nanoseconds of our clock.
    outdated_at: AtomicU64,
    /// The nodes and the quorum that we use; empty until we have met a quorum.
    pub(crate) list: Published<NamedNodes>,
    /// The clock guard.
    pub(crate) clocks: Clocks,
}

/// The settings of this client that others rely on.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Terms {
    /// In seconds.
    pub(crate) retention: u64,
    pub(crate) only_looks: bool,
    pub(crate) new_nodes: NewNodes,
}

#[derive(Clone, Debug, Default)]
struct Member {
    /// The server process that may vote under this name; empty where none may.
    run_id: String,
    known: Option<NodeView>,
    others: OtherClients,
    /// Whether the node's answers count, for each [`Purpose`], by what is known of all nodes.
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
        // Without the restart guard, also nodes count that nobody has met.
        roster.members.change(|members| {
            roster.judge(members);
        });
        roster
    }

    /// How long ago the client was made.
    pub(crate) fn age(&self, now: Moment) -> Duration {
        self.since.until(now)
    }

    /// Announces nothing any more.
    pub(crate) fn leave(&self) {
        self.has_left.store(true, Ordering::SeqCst);
    }

    pub(crate) fn has_left(&self) -> bool {
        self.has_left.load(Ordering::SeqCst)
    }

    /// The longest lease that any client of these nodes may hold, as far as they have announced it; at least
    /// ours.
    pub(crate) fn max_ttl(&self) -> Ttl {
        longest_lease(&self.known(), self.guard.max_ttl)
    }

    /// The last observation of each node; `None` for a node that has not been met.
    pub(crate) fn known(&self) -> Vec<Option<NodeView>> {
        self.members
            .with(|members| members.iter().map(|member| member.known.clone()).collect())
    }

    /// Reads whether answers of `node` count.
    pub(crate) fn with_standing<R>(
        &self,
        node: NodeId,
        purpose: Purpose,
        read: impl FnOnce(&Standing) -> R,
    ) -> R {
        self.members
            .with(|members| read(&members[node.0].standings[purpose as usize]))
    }

    /// Whether a reply counts that the server process `run_id` gave to a command sent at `sent_at`.
    ///
    /// A standing is derived from the last observation, so it says nothing about another process.
    /// A client can have two connections to one node, and they can lead to different processes.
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

    /// The nodes that have loaded older data since `at`, in microseconds since 1970. A key from before may have been
    /// released since, and be back.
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

    /// The random id that `node` gave itself; empty until the node has been met.
    pub(crate) fn id(&self, node: NodeId) -> String {
        self.with_id(node, str::to_owned)
    }

    /// Calls `read` with the [`id`](Self::id), which may change while a connection lives.
    pub(crate) fn with_id<R>(&self, node: NodeId, read: impl FnOnce(&str) -> R) -> R {
        self.members.with(|members| read(members[node.0].id()))
    }

    /// Returns when every connected node knows that we use the others, or `is_enough` says so of those that
    /// do. Cancel safe.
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

    /// Whether too few nodes have a vote at `now`, although a quorum is connected, because the last look at some is too long
    /// ago: this process has stood still.
    pub(crate) fn is_outdated(&self, now: Moment) -> bool {
        // Asked before every lock, and mostly no.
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

    /// Whether we follow the clock of a node at `now`. Readings that are far apart hide a step in their drift.
    fn follows(&self, known: &NodeView, now: Moment) -> bool {
        known.is_up && now <= self.lasts_until(known)
    }

    /// The number of changes of what is known so far, for [`changed_since`](Self::changed_since).
    pub(crate) fn version(&self) -> u64 {
        self.members.version()
    }

    /// Returns when more is known of a node. Cancel safe.
    pub(crate) async fn changed_since(&self, version: u64) {
        self.members.changed_since(version).await;
    }

    /// Lets the server process `run_id` vote under the name of `node`.
    ///
    /// # Errors
    ///
    /// [`NodeFailure::Duplicate`] if another of the nodes is the same server.
    pub(crate) fn admit(&self, node: NodeId, run_id: &str) -> Result<(), NodeFailure> {
        let mut admitted = Ok(());
        self.members.change_if(|members| {
            let mut others = (0..members.len()).filter(|i| *i != node.0);
            match others.find(|i| members[*i].run_id == run_id) {
                Some(other) => {
                    // The member's last observation stays, because the name may lead to yet another server
                    // next.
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

    /// Handles a reading of a node's clock.
    pub(crate) fn handle_reading(&self, node: NodeId, reading: ClockReading) {
        if let Some(gained) = self.clocks.handle_reading(node, reading) {
            let node = &self.names[node.0];
            log!(warn, %node, ?gained, "a clock ran ahead of ours, or ours stood still; locks end earlier by that");
        }
    }

    /// Returns our wall clock, in microseconds since 1970, once those of a quorum agree with it. Cancel safe.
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

    /// Whether the wall clocks of a quorum of connected nodes agree with ours, by their last observations.
    pub(crate) fn confirms(&self, ours: u64, now: Moment, max_skew: Duration) -> bool {
        self.members.with(|members| {
            wall_clock::is_confirmed(self.quorum, wall_clocks(members, now), ours, max_skew)
        })
    }

    /// The wall clocks of the connected nodes.
    pub(crate) fn wall_clocks(&self, now: Moment) -> Vec<(NodeId, u64)> {
        self.members
            .with(|members| wall_clocks(members, now).collect())
    }

    /// Returns what to tell a node that was admitted and has this record. What the node says of itself is not
    /// filled in.
    pub(crate) fn announcement<'a>(
        &self,
        node: NodeId,
        record: Option<&Record>,
        reading: ClockReading,
    ) -> Observation<'a> {
        let ours = self.list.with(NamedNodes::clone);
        self.members.with(|members| {
            let own = &members[node.0];
            // Our list lacks a node that we only meet now. It need not know that list while no other node does.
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
            // A clock that we have not followed is compared with what others wrote before we write.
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

    /// Handles an observation of a node, with the record as it was written. An observation that is
    /// older than the known one is dropped: its reply was late on another connection.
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
                // After a `FLUSHALL` the same server has a new record. The user vouches that no lock was lost.
                let is_vouched = self.terms.new_nodes == NewNodes::Free && !now.run.is_empty();
                before.id == now.id || is_vouched && before.run == now.run
            });
            let replaced = before.and_then(|before| before.replaced);
            seen.replaced = if is_same { replaced } else { Some(now) };
            member.known = Some(seen);
            member.others = others;
            let mut known = self.judge(members);
            // Another node may have been observed since.
            let readings = known.iter().flatten().map(|known| known.reading.received);
            let now = readings.fold(now, Moment::max);
            for known in known.iter_mut().flatten() {
                known.is_up = self.follows(known, now);
            }
            // In the same step, because all nodes are observed at once: what was known a moment ago would replace
            // what is known now.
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

    /// Returns what is known of all nodes.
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
    /// Whether this server votes and has the same record as another process. A server that has moved from one name
    /// to another is no copy, because its process is the same.
    fn has_copy(&self, record: &Record, run_id: &str) -> bool {
        !self.run_id.is_empty() && self.id() == record.id && self.run_id != run_id
    }

    /// The list that we announced to this node last, if we have left it for `list`; otherwise an empty one.
    fn left_for(&self, list: &NamedNodes) -> NamedNodes {
        let told = self.known.as_ref().map(|known| &known.told);
        told.filter(|told| *told != list)
            .cloned()
            .unwrap_or_default()
    }

    fn id(&self) -> &str {
        self.known.as_ref().map_or("", |known| &known.record.id)
    }

    /// Whether the server process `run_id` is both admitted and the subject of the last observation.
    fn is_process(&self, run_id: &str) -> bool {
        let is_observed = |known: &NodeView| known.record.run == run_id;
        self.run_id == run_id && self.known.as_ref().is_some_and(is_observed)
    }

    /// Whether the node's grants count.
    fn votes(&self, now: Moment) -> bool {
        self.standings[Purpose::Grant as usize]
            .counts
            .contains(&now)
    }

    /// The last observation of a connected node.
    fn up(&self) -> Option<&NodeView> {
        self.known.as_ref().filter(|known| known.is_up)
    }
}

#[cfg(all(test, redlock_shuttle))]
mod shuttle_tests;
