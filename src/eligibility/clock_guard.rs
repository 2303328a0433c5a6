//! The clock guard's state: one client's readings of all node clocks, and the jumps detected in
//! them. The rules are in `clock_history.rs`, `clock_jumps.rs` and `clock_offsets.rs` in
//! `protocol/eligibility/`.

use std::sync::Arc;
use std::time::Duration;

use crate::protocol::{
    ClockHistory, ClockJumps, ClockOffset, ClockReading, Drift, DriftAllowance, NodeView, Quorum,
    jump_against_peers, membership_in_use_period, observation_interval, quarantine_length,
};
use crate::types::sync::Mutex;
use crate::types::{GuardMode, Moment, NodeId, Ttl, Watched};

/// The clock guard of one client. It tracks each node's clock, and records the jumps that shorten
/// leases and delay grants.
pub(crate) struct ClockGuard {
    guarding: GuardMode,
    rule: DriftAllowance,
    clock_drift_factor: f64,
    quorum: Quorum,
    /// The clock history of each node. Each has its own mutex, because every grant comes with a
    /// clock reading.
    histories: Box<[Mutex<ClockHistory>]>,
    /// The jumps of the nodes' clocks relative to ours.
    pub(crate) clock_jumps: Arc<ClockJumps>,
    /// Signals that our own clock may have stopped, which triggers an observation of all nodes.
    pub(crate) pause_suspected: Watched<()>,
    /// A callback that triggers a check of all leases.
    check_leases: Box<dyn Fn() + Send + Sync>,
}

impl ClockGuard {
    pub(crate) fn new(
        clock_guard: GuardMode,
        drift: Drift,
        max_ttl: Ttl,
        quorum: Quorum,
        check_leases: impl Fn() + Send + Sync + 'static,
    ) -> Self {
        let rule = DriftAllowance::new(drift);
        let hidden = rule.allowed_drift(observation_interval(max_ttl));
        Self {
            guarding: clock_guard,
            rule,
            clock_drift_factor: drift.factor,
            quorum,
            histories: quorum
                .all_nodes()
                .iter()
                .map(|_| Mutex::default())
                .collect(),
            clock_jumps: Arc::new(ClockJumps::new(
                quorum,
                hidden,
                quarantine_length(max_ttl, drift.factor),
            )),
            pause_suspected: Watched::new(()),
            check_leases: Box::new(check_leases),
        }
    }

    pub(crate) fn is_enabled(&self) -> bool {
        self.guarding == GuardMode::On
    }

    /// Processes a reading of a node's clock. Returns the jump if it is large enough to suggest
    /// that our own clock stopped, which would affect all nodes.
    pub(crate) fn handle_reading(&self, node: NodeId, reading: ClockReading) -> Option<Duration> {
        if !self.is_enabled() {
            return None;
        }
        // Hold the history mutex until the jump is recorded. Only the first reading after a jump
        // reveals it, and later readings look normal. Without the mutex, a grant that comes with a
        // later reading could count before the jump is recorded.
        let mut history = self.histories[node.0].lock();
        let gained = history.handle_reading(reading, self.rule);
        let concerns_all = self.clock_jumps.handle_reading(node, reading, gained);
        drop(history);
        if !gained.is_zero() {
            (self.check_leases)();
        }
        concerns_all.then(|| {
            self.pause_suspected.set(());
            gained
        })
    }

    /// Returns how far the clock of `node` is ahead of each clock in `others`, keyed by peer id.
    /// The clock of `node` must just have been read.
    ///
    /// Clocks with a recent jump are omitted, so that their offsets from before the jump stay in
    /// the node records. Clients that start later need those offsets to detect the jump.
    pub(crate) fn peer_offsets<'a>(
        &self,
        node: NodeId,
        reading: ClockReading,
        others: impl Iterator<Item = (NodeId, &'a NodeView)>,
    ) -> Vec<(String, ClockOffset)> {
        if self
            .clock_jumps
            .grant_delay(node, reading.received)
            .is_some()
        {
            return Vec::new();
        }
        let settled = others.filter(|(other, _)| {
            self.clock_jumps
                .grant_delay(*other, reading.received)
                .is_none()
        });
        let distances = settled.filter_map(|(other, known)| {
            let distance =
                ClockOffset::between(reading, self.histories[other.0].lock().last_reading()?);
            Some((known.record.id.clone(), distance))
        });
        distances.collect()
    }

    /// Compares the nodes' clocks with the offsets in their records, and stores the jumps that this
    /// reveals. `longest` is the longest lease of any client.
    pub(crate) fn detect_jumps_from_offsets(
        &self,
        known: &[Option<NodeView>],
        longest: Ttl,
        now: Moment,
    ) {
        if !self.is_enabled() {
            return;
        }
        let ahead = self.quorum.all_nodes().iter().filter_map(|node| {
            let (by, left) = jump_against_peers(
                node.0,
                known,
                self.quorum,
                self.rule,
                membership_in_use_period(longest),
            )?;
            Some((node, by, now + left))
        });
        self.clock_jumps.handle_recorded_offsets(
            quarantine_length(longest, self.clock_drift_factor),
            ahead.collect(),
            now,
        );
    }

    /// Returns the longest round trip among the nodes' latest clock readings.
    #[cfg(test)]
    pub(crate) fn longest_round_trip(&self) -> Duration {
        let readings = self
            .histories
            .iter()
            .filter_map(|node| node.lock().last_reading());
        let round_trips = readings.map(ClockReading::round_trip);
        round_trips.max().unwrap_or_default()
    }

    /// Whether every quorum includes at least one node whose clock has been read since `at`.
    #[cfg(test)]
    pub(crate) fn enough_clocks_read_since(&self, at: Moment) -> bool {
        let all = self.quorum.all_nodes().iter();
        let read = all.filter(|node| {
            self.histories[node.0]
                .lock()
                .last_reading()
                .is_some_and(|last| at < last.sent)
        });
        !self.quorum.is_met_without(read.collect())
    }
}
