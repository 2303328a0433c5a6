//! Detection of clock jumps on one node. The client reads the node's clock repeatedly, including
//! with every grant, and compares its advance with that of the client's own clock.
//!
//! Redis expires keys by its wall clock. If that clock moves ahead by more than the drift during a
//! lease, the key expires before the lease does, and the node could help a second client to a
//! quorum. `clock_jumps.rs` handles the consequences of a jump.
//!
//! Example with a drift factor of 0.01 and a floor of 2 ms: between two readings 1 s apart, the
//! node's clock advances by 1.032 s. The allowed drift for that time is 10 ms, so the jump is 22
//! ms. An excess of 2 ms or less would be reported only once later readings had added to it.

use std::time::Duration;

use crate::Drift;
use crate::types::Moment;

/// The upper limit for the constant part of the allowed drift: Redis' granularity of 1 ms, plus our
/// rounding. A client may configure a larger constant (the drift floor) to cover its own round
/// trips. That setting does not raise this limit, because other clients' round trips may be
/// shorter.
const SLACK_MAX: Duration = Duration::from_millis(2);

/// The highest drift rate that is not treated as a clock jump, in parts per million. It equals the
/// default drift factor. Configuring a larger factor does not raise this limit, because other
/// clients' leases may allow only for the default drift.
const DRIFT_MAX: u64 = 10_000;

/// One reading of a node's clock. The node read its clock at some moment between `sent` and
/// `received`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct ClockReading {
    pub sent: Moment,
    pub received: Moment,
    /// The node's wall clock in microseconds since 1970, rounded down.
    pub clock: u64,
}

impl ClockReading {
    pub fn round_trip(self) -> Duration {
        self.sent.until(self.received)
    }

    /// Returns the lower and upper bound of how far the node's clock was ahead of ours, in
    /// nanoseconds.
    pub(super) fn offset_bounds(self) -> (i128, i128) {
        let clock = i128::from(self.clock) * 1000;
        (
            clock - i128::from(self.received.as_nanos()),
            clock + 999 - i128::from(self.sent.as_nanos()),
        )
    }

    /// Returns the lower and upper bound of how much faster than ours the node's clock ran since
    /// `earlier`, in parts per million. Returns `None` unless `earlier` was received before this
    /// reading was sent.
    pub fn rate_since(self, earlier: Self) -> Option<(f64, f64)> {
        let shortest = earlier.received.until(self.sent).as_secs_f64();
        let longest = earlier.sent.until(self.received).as_secs_f64();
        #[expect(
            clippy::cast_precision_loss,
            reason = "microseconds of less than a century are exact"
        )]
        let theirs = (i128::from(self.clock) - i128::from(earlier.clock)) as f64;
        // Both readings are rounded down to a microsecond.
        let least = theirs - 1.0;
        let most = theirs + 1.0;
        // If the clock was set back, both bounds are negative, and the shorter interval gives the
        // lower rate.
        let slowest = (least / longest).min(least / shortest);
        let fastest = (most / longest).max(most / shortest);
        (shortest > 0.0).then_some((slowest - 1e6, fastest - 1e6))
    }
}

/// The allowed drift between two clocks. Any advance beyond it is a clock jump.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct DriftAllowance {
    per_million: u64,
    slack: Duration,
}

impl DriftAllowance {
    pub(crate) fn new(drift: Drift) -> Self {
        Self {
            per_million: drift.factor_ppm().min(DRIFT_MAX),
            slack: drift.floor.min(SLACK_MAX),
        }
    }

    /// Returns how far two clocks may drift apart within `stretch`.
    pub(crate) fn allowed_drift(self, stretch: Duration) -> Duration {
        duration_from_nanos(self.drift_since_origin(Moment::from_nanos(0) + stretch)) + self.slack
    }

    /// Returns the drift allowed between our clock's origin and `at`, in nanoseconds. Unlike
    /// [`allowed_drift`](Self::allowed_drift), it excludes the constant slack.
    fn drift_since_origin(self, at: Moment) -> i128 {
        i128::from(at.as_nanos()) * i128::from(self.per_million) / 1_000_000
    }
}

/// A summary of one client's readings of one node's clock, from which jumps are detected.
#[derive(Clone, Debug, Default)]
#[cfg_attr(test, derive(PartialEq, Eq, Hash))]
pub(crate) struct ClockHistory {
    /// The baseline for detecting jumps, in nanoseconds. Each reading yields an adjusted offset:
    /// how far the node's clock is ahead of ours, minus its known jumps and the drift allowed so
    /// far. The baseline is the lowest adjusted offset. A later reading above it shows a jump.
    baseline: Option<i128>,
    total_jump: Duration,
    last: Option<ClockReading>,
}

impl ClockHistory {
    /// Adds a reading, and returns how far the node's clock has jumped ahead of ours since the
    /// earlier readings, beyond the allowed drift. Returns zero if the excess is within the slack.
    pub(crate) fn handle_reading(
        &mut self,
        reading: ClockReading,
        rule: DriftAllowance,
    ) -> Duration {
        let (least, most) = reading.offset_bounds();
        let before = self.total_jump;
        if let Some(lowest) = self.baseline {
            let gained =
                duration_from_nanos(least - rule.drift_since_origin(reading.received) - lowest);
            if gained > self.total_jump + rule.slack {
                self.total_jump = gained;
            }
        }
        let level =
            most - rule.drift_since_origin(reading.sent) - self.total_jump.as_nanos().cast_signed();
        self.baseline = Some(self.baseline.map_or(level, |lowest| lowest.min(level)));
        if self
            .last
            .is_none_or(|last| last.received <= reading.received)
        {
            self.last = Some(reading);
        }
        self.total_jump - before
    }

    pub(crate) fn last_reading(&self) -> Option<ClockReading> {
        self.last
    }
}

fn duration_from_nanos(nanos: i128) -> Duration {
    Duration::from_nanos(u64::try_from(nanos.max(0)).unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests;
