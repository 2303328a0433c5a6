//! The estimate of a node's round-trip time. Waiters use it to choose their queue node, and to
//! decide when a reply is late.

use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use crate::types::Moment;

/// The smoothing factor of the mean: the latest sample has a weight of 1/8, as in TCP's estimate
/// (RFC 6298).
const SMOOTHING: u64 = 8;
/// The gap between the starts of two samples after which the mean is outdated. If the new sample is
/// faster than an outdated mean, it replaces the mean. Otherwise one pause would make a rarely used
/// node look slow for a long time.
const STALE_AFTER: Duration = Duration::from_millis(250);

/// The mean round trip of one node, over all its successive connections. A sample lasts from a
/// write to the next read. It counts even if no caller awaits the reply: measuring only the replies
/// that decide attempts would leave out the slowest node.
#[derive(Default)]
pub(crate) struct RoundTripEstimate {
    /// When the oldest unanswered bytes were written, in nanoseconds of our clock; 0 if no reply is
    /// outstanding.
    sent_at: AtomicU64,
    /// The value of `sent_at` for the previous sample.
    previous_sent_at: AtomicU64,
    /// The mean in nanoseconds; 0 before the first sample.
    mean: AtomicU64,
}

impl RoundTripEstimate {
    /// The mean round trip; zero before the first reply.
    pub(super) fn mean(&self) -> Duration {
        Duration::from_nanos(self.mean.load(Ordering::Relaxed))
    }

    /// Starts a sample when bytes are about to be written, unless one is already running.
    pub(super) fn start_sample(&self, now: Moment) {
        if self.sent_at.load(Ordering::Relaxed) == 0 {
            self.sent_at.store(now.as_nanos(), Ordering::Relaxed);
        }
    }

    /// Ends the running sample when bytes are read, and returns it. `None` if none was running.
    pub(super) fn finish_sample(&self, now: Moment) -> Option<Duration> {
        let sent_at = self.sent_at.load(Ordering::Relaxed);
        if sent_at == 0 {
            return None;
        }
        self.discard_sample();
        let sample = now.as_nanos().saturating_sub(sent_at);
        let previous_sent_at = self.previous_sent_at.swap(sent_at, Ordering::Relaxed);
        let gap = Duration::from_nanos(sent_at.saturating_sub(previous_sent_at));
        let mean = next_mean(self.mean.load(Ordering::Relaxed), sample, gap);
        self.mean.store(mean.max(1), Ordering::Relaxed);
        Some(Duration::from_nanos(sample))
    }

    /// Discards the running sample, for example because its connection was lost.
    pub(super) fn discard_sample(&self) {
        self.sent_at.store(0, Ordering::Relaxed);
    }
}

/// Returns the mean after a sample, both in nanoseconds. `gap` is the time between the starts of
/// the previous sample and this one.
fn next_mean(mean: u64, sample: u64, gap: Duration) -> u64 {
    if mean == 0 {
        return sample;
    }
    let smoothed = mean - mean / SMOOTHING + sample / SMOOTHING;
    if gap >= STALE_AFTER {
        smoothed.min(sample)
    } else {
        smoothed
    }
}

#[cfg(test)]
mod tests;
