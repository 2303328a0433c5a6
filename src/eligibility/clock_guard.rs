//! The clocks of all nodes as one client has followed them; the rules are in
//! `protocol/memory/clock_history.rs`, `protocol/memory/gains.rs` and `protocol/memory/clock_peers.rs`.

use std::sync::Arc;
use std::time::Duration;

use crate::protocol::{
    ClockHistory, ClockReading, ClockRule, Drift, Gains, NodeView, PeerClock, Quorum, ahead,
    observe_every, span, used_for,
};
use crate::types::sync::Mutex;
use crate::types::{Guarding, Moment, NodeId, Published, Ttl};

/// The clock guard of one client.
pub(crate) struct Clocks {
    clock_guard: Guarding,
    rule: ClockRule,
    clock_drift_factor: f64,
    quorum: Quorum,
    /// A mutex for each, because every grant brings a reading along.
    nodes: Box<[Mutex<ClockHistory>]>,
    /// What the clocks have gained on ours.
    pub(crate) gains: Arc<Gains>,
    /// Changes when our clock may have stood still: all nodes are observed then.
    pub(crate) jumps: Published<()>,
    /// Has all leases checked.
    check_leases: Box<dyn Fn() + Send + Sync>,
}

impl Clocks {
    pub(crate) fn new(
        clock_guard: Guarding,
        drift: Drift,
        max_ttl: Ttl,
        quorum: Quorum,
        check_leases: impl Fn() + Send + Sync + 'static,
    ) -> Self {
        let rule = ClockRule::new(drift);
        let hidden = rule.allowed(observe_every(max_ttl));
        Self {
            clock_guard,
            rule,
            clock_drift_factor: drift.factor,
            quorum,
            nodes: quorum.all().iter().map(|_| Mutex::default()).collect(),
            gains: Arc::new(Gains::new(quorum, hidden, span(max_ttl, drift.factor))),
            jumps: Published::new(()),
            check_leases: Box::new(check_leases),
        }
    }

    pub(crate) fn are_guarded(&self) -> bool {
        self.clock_guard == Guarding::On
    }

    /// Returns a gain that may concern all nodes.
    pub(crate) fn handle_reading(&self, node: NodeId, reading: ClockReading) -> Option<Duration> {
        if !self.are_guarded() {
            return None;
        }
        // Locked until the gain is noted: only the first reading after a step shows it, and the next one must not
        // count before.
        let mut history = self.nodes[node.0].lock();
        let gained = history.handle_reading(reading, self.rule);
        let concerns_all = self.gains.handle_reading(node, reading, gained);
        drop(history);
        if !gained.is_zero() {
            (self.check_leases)();
        }
        concerns_all.then(|| {
            self.jumps.set(());
            gained
        })
    }

    /// How far the clock of `node`, read just now, is from those of others, by their ids. Whoever has
    /// noticed that a clock has gained writes nothing of it, so that clients that come later notice it as
    /// well.
    pub(crate) fn distances<'a>(
        &self,
        node: NodeId,
        reading: ClockReading,
        others: impl Iterator<Item = (NodeId, &'a NodeView)>,
    ) -> Vec<(String, PeerClock)> {
        if self.gains.delay(node, reading.received).is_some() {
            return Vec::new();
        }
        let settled =
            others.filter(|(other, _)| self.gains.delay(*other, reading.received).is_none());
        let distances = settled.filter_map(|(other, known)| {
            let distance = PeerClock::of(reading, self.nodes[other.0].lock().last()?);
            Some((known.record.id.clone(), distance))
        });
        distances.collect()
    }

    /// Compares the clocks with what other clients wrote. `longest` is the longest lease of all clients.
    pub(crate) fn handle_known(&self, known: &[Option<NodeView>], longest: Ttl, now: Moment) {
        if !self.are_guarded() {
            return;
        }
        let ahead = self.quorum.all().iter().filter_map(|node| {
            let (by, left) = ahead(node.0, known, self.quorum, self.rule, used_for(longest))?;
            Some((node, by, now + left))
        });
        self.gains
            .handle_written(span(longest, self.clock_drift_factor), ahead.collect(), now);
    }

    /// Of the last readings of all nodes.
    #[cfg(test)]
    pub(crate) fn longest_round_trip(&self) -> Duration {
        let readings = self.nodes.iter().filter_map(|node| node.lock().last());
        let round_trips = readings.map(ClockReading::round_trip);
        round_trips.max().unwrap_or_default()
    }

    /// Whether as many nodes were asked for their time since then as no quorum can do without.
    #[cfg(test)]
    pub(crate) fn are_read_since(&self, at: Moment) -> bool {
        let all = self.quorum.all().iter();
        let read = all.filter(|node| {
            self.nodes[node.0]
                .lock()
                .last()
                .is_some_and(|last| at < last.sent)
        });
        !self.quorum.is_met_without(read.collect())
    }
}
