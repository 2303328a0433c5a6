//! The clock guard: one client's readings of all node clocks, and the detection of jumps in them.

use std::time::Duration;

use super::clock_history::{ClockHistory, ClockReading, DriftAllowance};
use super::clock_jumps::ClockJumps;
use super::clock_offsets::{ClockOffset, jump_against_peers};
use super::intervals::{membership_in_use_period, observation_interval, quarantine_length};
use super::quarantine::NodeView;
use super::snapshot::{EligibilitySettings, Snapshot};
use crate::types::{GuardMode, Moment, NodeId};

/// The history of each node's clock. It changes with every grant, so it is not a part of the
/// snapshot. Only the jumps that it reveals are.
#[derive(Clone, Debug)]
#[cfg_attr(test, derive(PartialEq, Hash))]
pub(super) struct ClockGuard {
    mode: GuardMode,
    allowance: DriftAllowance,
    histories: Box<[ClockHistory]>,
}

impl ClockGuard {
    /// Creates the guard, and the empty log of its jumps.
    pub(super) fn new(settings: &EligibilitySettings) -> (Self, ClockJumps) {
        let allowance = DriftAllowance::new(settings.drift);
        let max_ttl = settings.restart_guard.max_ttl;
        let guard = Self {
            mode: settings.clock_guard,
            allowance,
            histories: vec![ClockHistory::default(); settings.quorum.node_count()].into(),
        };
        let jumps = ClockJumps::new(
            settings.quorum,
            allowance.allowed_drift(observation_interval(max_ttl)),
            quarantine_length(max_ttl, settings.drift.factor),
        );
        (guard, jumps)
    }

    /// Adds a reading of a node's clock, and returns the jump that it reveals, which is usually
    /// zero. Only the first reading after a jump reveals it.
    pub(super) fn handle_reading(&mut self, node: NodeId, reading: ClockReading) -> Duration {
        match self.mode {
            GuardMode::On => self.histories[node.0].handle_reading(reading, self.allowance),
            GuardMode::Off => Duration::ZERO,
        }
    }

    pub(super) fn last_reading(&self, node: NodeId) -> Option<ClockReading> {
        self.histories[node.0].last_reading()
    }

    /// Returns how far the clock of `node`, which has just been read, is ahead of the other nodes'
    /// clocks, by peer id. These offsets go into the node's record.
    ///
    /// Only two clocks that are tracked and have no recent jump get an offset. Any other offset
    /// might overwrite the recorded one from before a jump, which clients that start later need to
    /// detect that jump.
    pub(super) fn offsets_to_record(
        &self,
        snapshot: &Snapshot,
        node: NodeId,
        reading: ClockReading,
    ) -> Vec<(String, ClockOffset)> {
        let steady = snapshot.observed_views().filter(|(node, view)| {
            let delay = snapshot.clock_jumps.grant_delay(*node, reading.received);
            is_tracked(snapshot, view, reading.sent) && delay.is_none()
        });
        if steady.clone().all(|(other, _)| other != node) {
            return Vec::new();
        }
        let peers = steady.filter(|(other, _)| *other != node);
        let offsets = peers.filter_map(|(other, view)| {
            let offset = ClockOffset::between(reading, self.last_reading(other)?);
            Some((view.record.id.clone(), offset))
        });
        offsets.collect()
    }

    /// Compares the nodes' clocks with the offsets in their records. Returns the log of jumps with
    /// the jumps that this reveals; `None` if the log is unchanged.
    pub(super) fn jumps_after_observation(&self, snapshot: &Snapshot) -> Option<ClockJumps> {
        if self.mode == GuardMode::Off {
            return None;
        }
        let readings = snapshot.observed_views().map(|(_, view)| view.reading);
        let now = readings.map(|reading| reading.received).max()?;
        let mut views = snapshot.views.clone();
        for view in views.iter_mut().flatten() {
            view.is_up = is_tracked(snapshot, view, now);
        }
        let EligibilitySettings { quorum, drift, .. } = snapshot.settings;
        let longest = snapshot.longest_announced_ttl();
        let horizon = membership_in_use_period(longest);
        let ahead = snapshot.nodes().filter_map(|node| {
            let (by, left) = jump_against_peers(node.0, &views, quorum, self.allowance, horizon)?;
            Some((node, by, now + left))
        });
        let longest_lease = quarantine_length(longest, drift.factor);
        let jumps = &snapshot.clock_jumps;
        jumps.with_recorded_offsets(longest_lease, ahead.collect(), now)
    }
}

/// Whether the node is connected at `now`, and its last clock reading is recent. An old reading is
/// not enough, because the allowed drift grows with time and could hide a jump.
fn is_tracked(snapshot: &Snapshot, view: &NodeView, now: Moment) -> bool {
    view.is_up && now <= snapshot.expiry_of(view)
}
