//! The two ends of an observation: what a client writes into a node's record after it has read the
//! node, and what the client keeps of the result.

use std::sync::Arc;
use std::time::Duration;

use super::clock_offsets::ClockOffset;
use super::membership::Membership;
use super::node_record::{NodeRecord, Observation, RecordVersion};
use super::quarantine::{NodeView, missing_versions};
use super::server::ServerReport;
use super::snapshot::Snapshot;
use crate::types::{Moment, NewNodeAssumption, NodeId, saturating_micros};

/// The placeholder that the node record stores instead of the `run_id` while a cluster migrates our
/// keys to another master. It makes an aborted migration look like a restart, because locks that
/// had already moved are then missing on this server.
const MIGRATING_RUN_ID: &str = "moving";

/// The placeholder for the `run_id` and the replication id in the first record of a server without
/// an identity. It is not empty, because clients replace a record in which these fields are empty.
const UNKNOWN_ID: &str = "unknown";

/// The inputs of an observation that are neither in the server's report nor in the snapshot.
pub(super) struct ClientInputs {
    /// The time since the client was created.
    pub(super) age: Duration,
    /// The offsets of the node's clock from its peers' clocks, by peer id.
    pub(super) clock_offsets: Vec<(String, ClockOffset)>,
    /// See [`NodeView::backdated_by`].
    pub(super) backdated_by: Duration,
    /// The id for a node that needs a new one.
    pub(super) random: u64,
}

impl Snapshot {
    /// Applies `report` and this client's announcements to the record of `node`. Returns the view
    /// that the client has of the node once that record is stored.
    pub(super) fn view_after(
        &self,
        node: NodeId,
        report: &ServerReport,
        client: ClientInputs,
    ) -> NodeView {
        let observation = self.observation(node, report, client);
        NodeView {
            record: NodeRecord::after_observation(report.record.as_deref(), &observation).into(),
            persistence: report.identity.as_ref().map(|_| report.storage.persistence),
            reading: report.reading,
            backdated_by: observation.backdated_by,
            uptime: report.uptime,
            is_up: true,
            is_excluded: observation.is_excluded,
            announced_membership: observation.membership,
            replaced_at: None,
            was_flushed: false,
            is_flush_harmless: false,
        }
    }

    fn observation<'a>(
        &'a self,
        node: NodeId,
        report: &'a ServerReport,
        client: ClientInputs,
    ) -> Observation<'a> {
        let identity = report.identity.as_ref();
        let run_id = identity.and_then(|identity| identity.process.run_id());
        let storage = &report.storage;
        let membership = self.membership_to_announce(node);
        let announced = self.views[node.0].as_ref();
        let announced = announced.map(|view| &view.announced_membership);
        let peers = self.peer_views(node).map(|view| &view.record);
        Observation {
            now: report.reading.clock,
            backdated_by: client.backdated_by,
            lacks_identity: identity.is_none(),
            is_migrating: report.is_migrating(),
            run_id: if report.is_migrating() {
                MIGRATING_RUN_ID
            } else {
                run_id.unwrap_or(UNKNOWN_ID)
            },
            replication_id: identity.map_or(UNKNOWN_ID, |identity| &identity.replication_id),
            was_replica: identity.is_some_and(|identity| identity.was_replica),
            durability: storage.durability,
            unused_for: report.unused_for(),
            uptime: report.uptime,
            // Keep the stored count if the server reports none. A reset would look like new
            // evictions to the clients that can read the count.
            evicted_keys: (storage.evicted_keys)
                .or(report.record.as_ref().map(|record| record.evicted_keys))
                .unwrap_or(0),
            is_declared_new: report.is_declared_new
                || self.settings.new_nodes == NewNodeAssumption::HoldNoLocks,
            new_id: format!("{:016x}", client.random),
            // The server that is observed second may be the original, so a client that only checks
            // the nodes must not replace its record.
            is_copy: !self.settings.is_read_only && self.has_copy_of_record(node, report),
            missing_versions: report
                .record
                .as_ref()
                .map(|record| self.missing_versions(node, record))
                .unwrap_or_default(),
            is_read_only: self.settings.is_read_only || self.is_shut_down,
            is_excluded: !self.settings.is_read_only
                && (self.excluding_superset(&membership, Some((node, report)))).is_some(),
            max_ttl: self.settings.restart_guard.max_ttl,
            client_age: client.age,
            retention: self.settings.retention,
            membership_age: self.membership_age(&membership, report.reading.received),
            previous_membership: announced
                .filter(|announced| **announced != membership)
                .cloned()
                .unwrap_or_default(),
            is_present_closed: self.is_closed_on_current_quorum(&membership),
            membership,
            peers: peers
                .clone()
                .map(|record| (record.id.clone(), record.version()))
                .collect(),
            peer_records: peers.map(Arc::clone).collect(),
            clock_offsets: client.clock_offsets,
            peer_clocks: self.peer_clocks(node, report.reading.received),
        }
    }

    /// Extrapolates the clocks of the peers that have been read recently to `now`. The result
    /// assumes that each clock was read as soon as the request was sent, and so is an upper bound.
    fn peer_clocks(&self, node: NodeId, now: Moment) -> Vec<(&str, u64)> {
        let recent =
            (self.peer_views(node)).filter(|view| view.is_up && now <= self.expiry_of(view));
        let clocks = recent.map(|view| {
            let elapsed = saturating_micros(view.reading.sent.until(now));
            (&*view.record.id, view.reading.clock.saturating_add(elapsed))
        });
        clocks.collect()
    }

    /// Our membership does not yet include a node that we are observing for the first time. Such a
    /// node gets no membership, unless we have already announced one to another node.
    fn membership_to_announce(&self, node: NodeId) -> Membership {
        let has_announced = self
            .observed_views()
            .any(|(_, view)| !view.announced_membership.is_empty());
        if has_announced || self.views[node.0].is_some() {
            self.membership.clone()
        } else {
            Membership::default()
        }
    }

    /// The views of the observed nodes other than `node`.
    fn peer_views(&self, node: NodeId) -> impl Iterator<Item = &NodeView> + Clone {
        let views = self.observed_views();
        views.filter_map(move |(other, view)| (other != node).then_some(view))
    }

    /// Whether the reporting server has a copy of the data of another admitted node. A copy shows
    /// as two processes with the same record id. A server that has only moved from one name to
    /// another is no copy: it is not admitted under the former name any more.
    fn has_copy_of_record(&self, node: NodeId, report: &ServerReport) -> bool {
        let Some(record) = &report.record else {
            return false;
        };
        self.nodes().any(|other| {
            other != node && self.admitted[other.0].is_some() && self.record_id(other) == record.id
        })
    }

    /// The versions of `record` that this client or the node's peers have seen, but that are
    /// missing from the record's history.
    fn missing_versions(&self, node: NodeId, record: &NodeRecord) -> Vec<RecordVersion> {
        let mut missing = missing_versions(record, self.peer_views(node));
        let own = self.views[node.0].as_ref().map(|view| &view.record);
        let seen = own.filter(|own| own.id == record.id);
        let seen = seen.map(|own| own.version());
        missing.extend(seen.filter(|version| !record.includes_version(version)));
        missing
    }

    /// Stores `view` as the last observation of `node`, and notes whether another server has
    /// replaced the previous one.
    pub(super) fn store_view(&mut self, node: NodeId, mut view: NodeView) {
        if let Some(previous) = &self.views[node.0] {
            let [before, now] = [&previous.record, &view.record];
            // After a `FLUSHALL`, the same server process has a new record id. That is no
            // replacement if the user vouches that new nodes hold no locks.
            let is_vouched_for =
                self.settings.new_nodes == NewNodeAssumption::HoldNoLocks && before.run == now.run;
            view.replaced_at = if before.id == now.id || is_vouched_for {
                previous.replaced_at
            } else {
                Some(view.reading.received)
            };
            view.was_flushed = if before.id == now.id {
                previous.was_flushed
            } else {
                // Without an identity, a flush cannot be told from a failover to a new server.
                before.run == now.run && now.run != UNKNOWN_ID
            };
        }
        // A client that has not seen the flush recognizes it too: the record is that of a new node,
        // but clients had used the server process before. A server without an identity does not
        // show that.
        view.is_flush_harmless = self.settings.new_nodes == NewNodeAssumption::HoldNoLocks
            && view.persistence.is_some()
            && view.record.is_declared_new
            && view.record.unused_since.is_none();
        self.views[node.0] = Some(view);
        self.left.remove(node);
        self.derive_eligibility();
    }
}
