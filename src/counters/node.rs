//! The counters of one node.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use super::metrics::{self, Labels, MetricUpdate};
use super::{NodeStats, Renewals, VoteCounts, increment_counter, load_counter};
use crate::error::{NodeFailure, NodeVote};
use crate::protocol::Vote;
use crate::types::Moment;

/// The smoothing factor of the mean round trip: the latest sample has a weight of 1/8, as in TCP's
/// estimate (RFC 6298).
const ROUND_TRIP_SMOOTHING: u64 = 8;
/// The gap between the starts of two samples after which the mean round trip is outdated. If the
/// new sample is faster than an outdated mean, it replaces the mean. Otherwise one pause would make
/// a rarely used node look slow for a long time.
const ROUND_TRIP_STALE_AFTER: Duration = Duration::from_millis(250);

/// The labels of votes, in the order of [`Vote`].
const VOTE_LABELS: [&str; 3] = ["granted", "denied", "unknown"];

#[derive(Default)]
pub(crate) struct NodeCounters {
    name: Arc<str>,
    /// The number of votes in attempts, indexed like [`VOTE_LABELS`].
    votes: [AtomicU64; VOTE_LABELS.len()],
    renewals: [AtomicU64; VOTE_LABELS.len()],
    restored: AtomicU64,
    connected: AtomicU64,
    releases_pending: AtomicU64,
    /// When the oldest unanswered bytes were written, in nanoseconds of our clock; 0 if no reply is
    /// outstanding.
    sent_at: AtomicU64,
    /// The value of `sent_at` for the previous round-trip sample.
    previous_sent_at: AtomicU64,
    /// The mean round trip in nanoseconds; 0 before the first sample.
    round_trip: AtomicU64,
}

impl NodeCounters {
    pub(crate) fn new(name: &Arc<str>) -> Self {
        let this = Self {
            name: Arc::clone(name),
            ..Self::default()
        };
        // Initialize the gauge, so that a node that was never reached also has a time series.
        this.update_metric("redlock_node_connected", &[], MetricUpdate::Gauge(0.0));
        this
    }

    fn update_metric(&self, metric: &'static str, labels: Labels<'_>, by: MetricUpdate) {
        metrics::update_metric(metric, Some(&self.name), labels, by);
    }

    pub(crate) fn record_vote(&self, vote: &NodeVote) {
        let (vote, reason) = match vote {
            NodeVote::Granted => (0, ""),
            NodeVote::Denied => (1, ""),
            NodeVote::Unknown(failure) => (2, failure.kind()),
            NodeVote::NotAwaited => return,
        };
        increment_counter(&self.votes[vote], 1);
        self.update_metric(
            "redlock_votes_total",
            &[("vote", VOTE_LABELS[vote]), ("reason", reason)],
            MetricUpdate::Counter(1),
        );
    }

    /// Counts the votes in the reply to one renewal command, one vote per lease.
    pub(crate) fn record_renewals(&self, votes: &[Vote]) {
        let mut renewals = [0; VOTE_LABELS.len()];
        votes.iter().for_each(|vote| renewals[*vote as usize] += 1);
        for ((count, vote), leases) in self.renewals.iter().zip(VOTE_LABELS).zip(renewals) {
            if leases > 0 {
                increment_counter(count, leases);
                self.update_metric(
                    "redlock_renewals_total",
                    &[("vote", vote)],
                    MetricUpdate::Counter(leases),
                );
            }
        }
    }

    pub(crate) fn record_restored(&self, vote: Vote) {
        match vote {
            Vote::Granted => {
                increment_counter(&self.restored, 1);
                for name in [
                    "redlock_restored_total",
                    metrics::DEPRECATED_HEALED_METRIC.0,
                ] {
                    self.update_metric(name, &[], MetricUpdate::Counter(1));
                }
            }
            Vote::Denied | Vote::Unknown => {}
        }
    }

    pub(crate) fn record_up(&self) {
        increment_counter(&self.connected, 1);
        self.update_metric("redlock_node_connected", &[], MetricUpdate::Gauge(1.0));
    }

    pub(crate) fn record_down(&self, failure: &NodeFailure) {
        self.update_metric("redlock_node_connected", &[], MetricUpdate::Gauge(-1.0));
        self.update_metric(
            "redlock_disconnects_total",
            &[("reason", failure.kind())],
            MetricUpdate::Counter(1),
        );
        // The outstanding replies will never arrive.
        self.sent_at.store(0, Ordering::Relaxed);
    }

    /// Records that the connection was closed because the client was dropped.
    pub(crate) fn record_closed(&self) {
        self.update_metric("redlock_node_connected", &[], MetricUpdate::Gauge(-1.0));
    }

    pub(crate) fn record_pending_releases(&self, releases: usize) {
        let before = self
            .releases_pending
            .swap(releases as u64, Ordering::Relaxed);
        if before != releases as u64 {
            // The conversion is exact, because no node has 2^53 pending releases.
            let by = releases as f64 - before as f64;
            self.update_metric("redlock_releases_pending", &[], MetricUpdate::Gauge(by));
        }
    }

    /// Starts a round-trip sample when bytes are about to be written. Does nothing if a sample is
    /// already running. Only the connection's driver calls this method and
    /// [`finish_round_trip_sample`](Self::finish_round_trip_sample).
    pub(crate) fn start_round_trip_sample(&self, now: Moment) {
        if load_counter(&self.sent_at) == 0 {
            self.sent_at.store(now.as_nanos(), Ordering::Relaxed);
        }
    }

    /// Ends the round-trip sample when bytes are read from the node. The sample counts even if no
    /// caller awaits the reply: measuring only the replies that decide attempts would leave out the
    /// slowest node.
    pub(crate) fn finish_round_trip_sample(&self, now: Moment) {
        let asked_at = load_counter(&self.sent_at);
        if asked_at == 0 {
            return;
        }
        self.sent_at.store(0, Ordering::Relaxed);
        let nanos = now.as_nanos().saturating_sub(asked_at);
        let asked_before = self.previous_sent_at.swap(asked_at, Ordering::Relaxed);
        let mean = match load_counter(&self.round_trip) {
            0 => nanos,
            mean => mean - mean / ROUND_TRIP_SMOOTHING + nanos / ROUND_TRIP_SMOOTHING,
        };
        let is_over =
            Duration::from_nanos(asked_at.saturating_sub(asked_before)) >= ROUND_TRIP_STALE_AFTER;
        let mean = if is_over { mean.min(nanos) } else { mean };
        self.round_trip.store(mean.max(1), Ordering::Relaxed);
        self.update_metric(
            "redlock_round_trip_seconds",
            &[],
            MetricUpdate::Histogram(Duration::from_nanos(nanos)),
        );
    }

    /// The node's mean round trip; zero before the first reply.
    pub(crate) fn mean_round_trip(&self) -> Duration {
        Duration::from_nanos(load_counter(&self.round_trip))
    }

    /// Returns a snapshot of the node's counters. `failure` is the reason why the node currently
    /// has no vote.
    pub(crate) fn stats(&self, failure: Option<NodeFailure>) -> NodeStats {
        let round_trip = load_counter(&self.round_trip);
        let restored = load_counter(&self.restored);
        let [granted, denied, unknown] = self.votes.each_ref().map(load_counter);
        let [renewed, not_renewed, unanswered] = self.renewals.each_ref().map(load_counter);
        #[allow(deprecated, reason = "`healed` is the deprecated name of `restored`")]
        NodeStats {
            name: self.name.to_string(),
            failure,
            votes: VoteCounts {
                granted,
                denied,
                unknown,
            },
            renewals: Renewals {
                granted: renewed,
                denied: not_renewed,
                unknown: unanswered,
            },
            restored,
            healed: restored,
            connected: load_counter(&self.connected),
            releases_pending: load_counter(&self.releases_pending),
            round_trip: (round_trip > 0).then_some(Duration::from_nanos(round_trip)),
        }
    }
}

#[cfg(test)]
mod tests;
