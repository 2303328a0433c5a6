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
    ClockReading, Eligibility, Membership, NodeRecord, NodeSet, NodeView, Observation, Quorum,
    RestartGuard, StateLoss, VotePurpose, is_announced_to_all, longest_lease, missing_versions,
    observation_interval, observation_validity, wall_clock_check,
};
use crate::types::{Env, Moment, NewNodeAssumption, NodeId, Ttl, Watched, log};
pub(crate) use clock_guard::ClockGuard;
pub use membership::{ListInUse, OtherClients};

/// Tracks which nodes may vote for one client. It stores the last observation of each node. It also
/// stores which server process may vote under each node's name, so that no server votes twice.
pub(crate) struct EligibilityTracker {
    names: Vec<Arc<str>>,
    quorum: Quorum,
    pub(crate) settings: AnnouncedSettings,
    pub(crate) restart_guard: RestartGuard,
    /// Whether the client has shut down and stopped announcing itself.
    is_shut_down: AtomicBool,
    /// Whether the votes of a quorum of nodes have ever counted for this client.
    had_votes: AtomicBool,
    /// When the client was created.
    created_at: Moment,
    members: Watched<Vec<TrackedNode>>,
    /// When the oldest observation of a connected node becomes stale, in nanoseconds on our clock.
    stale_at: AtomicU64,
    /// Our membership: the nodes and the quorum that we use. Empty until we have seen a quorum of
    /// nodes.
    pub(crate) membership: Watched<Membership>,
    /// The clock guard, which detects jumps of the nodes' clocks.
    pub(crate) clock_guard: ClockGuard,
}

/// The settings of this client that affect the node records, and therefore other clients.
#[derive(Clone, Copy, Debug)]
pub(crate) struct AnnouncedSettings {
    /// The retention time for fencing tokens, in seconds.
    pub(crate) retention: u64,
    pub(crate) is_read_only: bool,
    pub(crate) new_nodes: NewNodeAssumption,
}

#[derive(Clone, Debug, Default)]
struct TrackedNode {
    /// The `run_id` of the server process that may vote under this node's name. Empty if no process
    /// may.
    run_id: String,
    view: Option<NodeView>,
    other_clients: OtherClients,
    /// The node's eligibility for each [`VotePurpose`], computed from the observations of all
    /// nodes.
    eligibility: [Eligibility; 2],
}

fn nodes_where(members: &[TrackedNode], is_one: impl Fn(&TrackedNode) -> bool) -> NodeSet {
    let nodes = (0..members.len()).map(NodeId);
    nodes.filter(|node| is_one(&members[node.0])).collect()
}

fn wall_clocks(members: &[TrackedNode], now: Moment) -> impl Iterator<Item = (NodeId, u64)> {
    let members = members.iter().enumerate();
    members.filter_map(move |(i, member)| {
        Some((
            NodeId(i),
            member.view_if_connected()?.estimated_wall_micros(now),
        ))
    })
}

impl EligibilityTracker {
    pub(crate) fn new(
        names: Vec<Arc<str>>,
        quorum: Quorum,
        terms: AnnouncedSettings,
        guard: RestartGuard,
        now: Moment,
        clocks: ClockGuard,
    ) -> Self {
        let tracker = Self {
            members: Watched::new(vec![TrackedNode::default(); names.len()]),
            names,
            quorum,
            settings: terms,
            restart_guard: guard,
            is_shut_down: AtomicBool::new(false),
            had_votes: AtomicBool::new(false),
            created_at: now,
            stale_at: AtomicU64::new(u64::MAX),
            membership: Watched::new(Membership::default()),
            clock_guard: clocks,
        };
        // Compute the initial eligibility: without the restart guard, even unobserved nodes count.
        tracker.members.modify(|members| {
            tracker.recompute_eligibility(members);
        });
        tracker
    }

    /// Returns the time since the client was created.
    pub(crate) fn client_age(&self, now: Moment) -> Duration {
        self.created_at.until(now)
    }

    /// Stops all further announcements, because the client is shutting down.
    pub(crate) fn stop_announcing(&self) {
        self.is_shut_down.store(true, Ordering::SeqCst);
    }

    pub(crate) fn has_stopped_announcing(&self) -> bool {
        self.is_shut_down.load(Ordering::SeqCst)
    }

    /// Returns the longest lease that any client has announced to these nodes, or our own if that
    /// is longer.
    pub(crate) fn longest_announced_ttl(&self) -> Ttl {
        longest_lease(&self.node_views(), self.restart_guard.max_ttl)
    }

    /// Returns the last observation of each node, with `None` for a node that has not been
    /// observed.
    pub(crate) fn node_views(&self) -> Vec<Option<NodeView>> {
        self.members
            .read_with(|members| members.iter().map(|member| member.view.clone()).collect())
    }

    /// Calls `read` with the eligibility of `node` for `purpose`.
    pub(crate) fn with_eligibility<R>(
        &self,
        node: NodeId,
        purpose: VotePurpose,
        read: impl FnOnce(&Eligibility) -> R,
    ) -> R {
        self.members
            .read_with(|members| read(&members[node.0].eligibility[purpose as usize]))
    }

    /// Whether the reply of the server process `run_id` to a command sent at `sent_at` counts as a
    /// vote of `node`.
    ///
    /// Only the process that was last observed may vote, because the node's eligibility was derived
    /// from that observation. The check is needed because a client can have two connections to one
    /// node, and they can lead to different processes.
    pub(crate) fn reply_counts_as_vote(
        &self,
        node: NodeId,
        run_id: &str,
        purpose: VotePurpose,
        sent_at: Moment,
    ) -> bool {
        self.members.read_with(|members| {
            let member = &members[node.0];
            let eligibility = &member.eligibility[purpose as usize];
            member.is_current_process(run_id) && eligibility.counts_during.contains(&sent_at)
        })
    }

    /// Returns the nodes that have loaded older data since `at`, which is in microseconds since
    /// 1970. On these nodes, a key that was released may have reappeared.
    pub(crate) fn nodes_rolled_back_since(&self, at: u64) -> NodeSet {
        self.members.read_with(|members| {
            nodes_where(members, |member| {
                let record = member.view.as_ref().map(|known| &known.record);
                record.is_some_and(|record| {
                    record.state_loss == StateLoss::RolledBack && at <= record.intact_since
                })
            })
        })
    }

    /// Returns the random id from the record of `node`, or an empty string if the node has not been
    /// observed.
    pub(crate) fn record_id(&self, node: NodeId) -> String {
        self.with_record_id(node, str::to_owned)
    }

    /// Calls `read` with the node's [`record_id`](Self::record_id). The id may change during the
    /// life of a connection.
    pub(crate) fn with_record_id<R>(&self, node: NodeId, read: impl FnOnce(&str) -> R) -> R {
        self.members
            .read_with(|members| read(members[node.0].record_id()))
    }

    /// Waits until every connected node has been announced. A node is announced once our membership
    /// includes it and has been [sent to all connected nodes](is_announced_to_all). Returns earlier
    /// if `is_enough` accepts the nodes announced so far. Cancel safe.
    pub(crate) async fn wait_until_announced(&self, is_enough: impl Fn(NodeSet) -> bool) {
        let introduced = self.members.wait_for(|members| {
            let known: Vec<_> = members.iter().map(|member| member.view.clone()).collect();
            let nodes = NodeSet::first_n(known.len());
            let introduced = nodes
                .iter()
                .filter(|node| is_announced_to_all(node.0, &known));
            let introduced = introduced.collect();
            let mut others = nodes.without(introduced).iter();
            others.all(|node| members[node.0].view_if_connected().is_none())
                || is_enough(introduced)
        });
        introduced.await;
    }

    /// Whether a quorum is connected, but too few nodes are eligible at `now` because some
    /// observations are stale. This indicates that our process was paused.
    pub(crate) fn has_stale_observations(&self, now: Moment) -> bool {
        // Fast path: this check runs before every lock, and the result is usually false.
        if now.as_nanos() <= self.stale_at.load(Ordering::Relaxed) {
            return false;
        }
        self.members.read_with(|members| {
            let connected = nodes_where(members, |member| member.view_if_connected().is_some());
            let voting = nodes_where(members, |member| member.is_eligible(now));
            !self.quorum.is_met_by(voting)
                && self.quorum.is_met_by(connected)
                && self.earliest_observation_expiry(members) < now
        })
    }

    fn earliest_observation_expiry(&self, members: &[TrackedNode]) -> Moment {
        let looks = members.iter().filter_map(TrackedNode::view_if_connected);
        let first = looks.map(|known| self.observation_expiry(known)).min();
        first.unwrap_or(Moment::NEVER)
    }

    fn observation_expiry(&self, known: &NodeView) -> Moment {
        known.reading.sent + observation_validity(observation_interval(self.restart_guard.max_ttl))
    }

    /// Whether we are tracking the node's clock at `now`: the node is connected, and its last
    /// reading is recent. An old reading is not enough, because the allowed drift grows with time
    /// and could hide a jump.
    fn is_tracking_clock(&self, known: &NodeView, now: Moment) -> bool {
        known.is_up && now <= self.observation_expiry(known)
    }

    /// Returns a counter of the updates to the tracker, to pass to
    /// [`wait_for_change_since`](Self::wait_for_change_since).
    pub(crate) fn version(&self) -> u64 {
        self.members.version()
    }

    /// Waits until the tracker has been updated since `version`. Cancel safe.
    pub(crate) async fn wait_for_change_since(&self, version: u64) {
        self.members.wait_for_change_since(version).await;
    }

    /// Allows the server process `run_id` to vote under the name of `node`.
    ///
    /// # Errors
    ///
    /// Returns [`NodeFailure::Duplicate`] if the same server is already admitted as another node.
    pub(crate) fn admit_process(&self, node: NodeId, run_id: &str) -> Result<(), NodeFailure> {
        let mut admitted = Ok(());
        self.members.modify_if(|members| {
            let mut others = (0..members.len()).filter(|i| *i != node.0);
            match others.find(|i| members[*i].run_id == run_id) {
                Some(other) => {
                    // Revoke the node's vote, but keep its last observation. The next connection
                    // may reach yet another server, which must be compared with that observation.
                    members[node.0].run_id.clear();
                    members[node.0].other_clients = OtherClients::Unknown;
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
    pub(crate) fn handle_clock_reading(&self, node: NodeId, reading: ClockReading) {
        if let Some(gained) = self.clock_guard.handle_reading(node, reading) {
            let node = &self.names[node.0];
            log!(warn, %node, ?gained, "a clock ran ahead of ours, or ours stood still; locks end earlier by that");
        }
    }

    /// Waits until the wall clocks of a quorum agree with ours, and returns our wall clock in
    /// microseconds since 1970. Cancel safe.
    pub(crate) async fn wait_for_confirmed_wall_clock(
        &self,
        max_skew: Duration,
        env: &dyn Env,
    ) -> u64 {
        loop {
            let version = self.members.version();
            let ours = env.wall_micros();
            if self.quorum_confirms_clock(ours, env.now(), max_skew) {
                return ours;
            }
            self.members.wait_for_change_since(version).await;
        }
    }

    /// Whether the wall clocks of a quorum of connected nodes are within `max_skew` of `ours`,
    /// judging by their last observations.
    pub(crate) fn quorum_confirms_clock(&self, ours: u64, now: Moment, max_skew: Duration) -> bool {
        self.members.read_with(|members| {
            wall_clock_check::is_confirmed_by_quorum(
                self.quorum,
                wall_clocks(members, now),
                ours,
                max_skew,
            )
        })
    }

    /// Returns the estimated wall clock of each connected node at `now`, in microseconds since
    /// 1970.
    pub(crate) fn wall_clocks(&self, now: Moment) -> Vec<(NodeId, u64)> {
        self.members
            .read_with(|members| wall_clocks(members, now).collect())
    }

    /// Prepares the [`Observation`] with which the record of `node` is updated. The node must have
    /// been admitted, and `record` is its stored record, if it has one.
    ///
    /// This function fills in what the tracker knows: the settings and the membership that the
    /// client announces, and the client's knowledge of the other nodes. The caller adds the facts
    /// that the node has reported about itself.
    pub(crate) fn prepare_observation<'a>(
        &self,
        node: NodeId,
        record: Option<&NodeRecord>,
        reading: ClockReading,
        uptime: Duration,
    ) -> Observation<'a> {
        let ours = self.membership.read_with(Membership::clone);
        self.members.read_with(|members| {
            let own = &members[node.0];
            // Our membership does not yet include a node that we are observing for the first time.
            // Announce no membership to such a node, unless we have already announced one to
            // another node.
            let mut met = members.iter().filter_map(|member| member.view.as_ref());
            let is_before_first_announcement =
                own.view.is_none() && met.all(|known| known.announced_membership.is_empty());
            let list = if is_before_first_announcement {
                Membership::default()
            } else {
                ours
            };
            let others = members.iter().enumerate().filter(|(i, _)| *i != node.0);
            let known = others.clone();
            let known = known.filter_map(|(i, other)| Some((NodeId(i), other.view.as_ref()?)));
            // Record an offset only between two clocks that we have read recently. Any other clock
            // may have jumped unnoticed, and a new offset would overwrite the recorded one that
            // reveals the jump.
            let is_tracked = |known| self.is_tracking_clock(known, reading.sent);
            let is_own_tracked = own.view.as_ref().is_some_and(is_tracked);
            let compared = known
                .clone()
                .filter(|(_, other)| is_own_tracked && is_tracked(other));
            let mut lacks = Vec::new();
            if let Some(record) = record {
                lacks = missing_versions(record, known.clone().map(|(_, other)| other));
                let own = own.view.as_ref().filter(|own| own.record.id == record.id);
                let met = own.map(|own| own.record.version());
                lacks.extend(met.filter(|met| !record.includes_version(met)));
            }
            let read = record.map(|record| {
                (
                    node,
                    record,
                    record.memberships_known_until(reading.clock, uptime),
                )
            });
            Observation {
                is_excluded: self.update_superset_exclusion(members, &list, read, reading.received),
                membership_age: membership::membership_age(
                    &list,
                    // Include this node's previous view: if the client has only one node, no other
                    // view can show the membership's age.
                    members.iter().filter_map(|member| member.view.as_ref()),
                    reading.received,
                ),
                is_declared_new: self.settings.new_nodes == NewNodeAssumption::HoldNoLocks,
                is_copy: record.is_some_and(|record| {
                    let mut others = others.clone();
                    others.any(|(_, other)| other.has_copy_of_record(record, &own.run_id))
                }),
                missing_versions: lacks,
                is_read_only: self.settings.is_read_only || self.has_stopped_announcing(),
                max_ttl: self.restart_guard.max_ttl,
                client_age: self.client_age(reading.sent),
                retention: self.settings.retention,
                previous_membership: own.previous_membership(&list),
                is_present_closed: self.is_closed_on_current_quorum(members, &list),
                membership: list,
                peer_records: known
                    .clone()
                    .map(|(_, other)| Arc::clone(&other.record))
                    .collect(),
                peers: known
                    .map(|(_, other)| (other.record.id.clone(), other.record.version()))
                    .collect(),
                clock_offsets: self.clock_guard.peer_offsets(node, reading, compared),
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
        let others = self.classify_other_clients(&seen, &announced.membership);
        let now = seen.reading.received;
        if self.other_clients(node) != others && matches!(others, OtherClients::Different(_)) {
            log!(
                warn,
                node = %self.names[node.0],
                "another client uses other nodes or another quorum with this node, or did so before a node was replaced; if it \
                 still does, two quorums may not meet: see redlock members"
            );
        }
        self.members.modify(|members| {
            let member = &mut members[node.0];
            let is_newer = |known: &NodeView| seen.reading.sent < known.reading.sent;
            if member.view.as_ref().is_some_and(is_newer) {
                return;
            }
            let before = member.view.take();
            let is_same = before.as_ref().is_none_or(|before| {
                let [before, now] = [&before.record, &seen.record];
                // After a `FLUSHALL`, the same server process has a new record id. With
                // `NewNodeAssumption::HoldNoLocks`, the user vouches that no lock was lost. In that
                // case, do not treat the node as replaced.
                let is_vouched = self.settings.new_nodes == NewNodeAssumption::HoldNoLocks
                    && !now.run.is_empty();
                before.id == now.id || is_vouched && before.run == now.run
            });
            let replaced = before.and_then(|before| before.replaced_at);
            seen.replaced_at = if is_same { replaced } else { Some(now) };
            member.view = Some(seen);
            member.other_clients = others;
            let mut known = self.recompute_eligibility(members);
            // Another node may have a more recent observation, so use the latest time of all.
            let readings = known.iter().flatten().map(|known| known.reading.received);
            let now = readings.fold(now, Moment::max);
            for known in known.iter_mut().flatten() {
                known.is_up = self.is_tracking_clock(known, now);
            }
            // Update the clock guard while still holding the mutex of `members`. Nodes are observed
            // concurrently, so an older result could otherwise overwrite a newer one.
            let longest = longest_lease(&known, self.restart_guard.max_ttl);
            self.clock_guard
                .detect_jumps_from_offsets(&known, longest, now);
        });
        self.update_membership(now);
    }

    /// Marks a node as disconnected.
    pub(crate) fn handle_down(&self, node: NodeId) {
        self.members.modify_if(|members| {
            let known = members[node.0].view.as_mut();
            let is_news = known.is_some_and(|known| std::mem::replace(&mut known.is_up, false));
            if is_news {
                self.recompute_eligibility(members);
            }
            is_news
        });
    }

    /// Recomputes the eligibility of all nodes, and returns the last observation of each.
    fn recompute_eligibility(&self, members: &mut [TrackedNode]) -> Vec<Option<NodeView>> {
        let known: Vec<_> = members.iter().map(|member| member.view.clone()).collect();
        for (node, member) in members.iter_mut().enumerate() {
            member.eligibility = [VotePurpose::Grant, VotePurpose::Renewal]
                .map(|purpose| self.restart_guard.eligibility(node, &known, purpose));
        }
        let outdated_at = self.earliest_observation_expiry(members).as_nanos();
        self.stale_at.store(outdated_at, Ordering::Relaxed);
        known
    }
}

impl TrackedNode {
    /// Whether this node and the server process `run_id` have copies of the same data. `record` is
    /// that process's record. A copy shows as two different processes with the same record id.
    ///
    /// False if this node is not admitted to vote. Also false for a server that has only moved from
    /// one name to another, because it is still the same process.
    fn has_copy_of_record(&self, record: &NodeRecord, run_id: &str) -> bool {
        !self.run_id.is_empty() && self.record_id() == record.id && self.run_id != run_id
    }

    /// Returns the membership that we last announced to this node if it differs from `list`, and an
    /// empty membership otherwise.
    fn previous_membership(&self, list: &Membership) -> Membership {
        let told = self.view.as_ref().map(|known| &known.announced_membership);
        told.filter(|told| *told != list)
            .cloned()
            .unwrap_or_default()
    }

    fn record_id(&self) -> &str {
        self.view.as_ref().map_or("", |known| &known.record.id)
    }

    /// Whether the server process `run_id` is admitted, and is also the process that was last
    /// observed.
    fn is_current_process(&self, run_id: &str) -> bool {
        let is_observed = |known: &NodeView| known.record.run == run_id;
        self.run_id == run_id && self.view.as_ref().is_some_and(is_observed)
    }

    /// Whether the node's grants count at `now`.
    fn is_eligible(&self, now: Moment) -> bool {
        self.eligibility[VotePurpose::Grant as usize]
            .counts_during
            .contains(&now)
    }

    /// Returns the node's last observation if the node is connected.
    fn view_if_connected(&self) -> Option<&NodeView> {
        self.view.as_ref().filter(|known| known.is_up)
    }
}

#[cfg(all(test, redlock_shuttle))]
mod shuttle_tests;
