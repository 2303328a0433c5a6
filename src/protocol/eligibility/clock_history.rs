//! The clock of one node, as a client follows it: the client reads the clock again and again, also with every
//! grant, and compares how far it advanced with its own clock.
//!
//! Redis ends a key by its wall clock. When that clock gains more than the drift within the life of a lease,
//! the key is gone before the lease is over, and the node would help a second client to a quorum. `gains.rs`
//! says what follows from a gain.
//!
//! An example with a drift factor of 0.01 and 2 ms: between two readings 1 s apart the node's clock advances
//! by 1.032 s. Two clocks may run apart by 10 ms in that time, so that 22 ms are a gain. Were it 2 ms or
//! less, the next readings would have to add to it.

use std::time::Duration;

use crate::protocol::Drift;
use crate::types::Moment;

/// The part of the drift that does not grow with time, at most: Redis' granularity of 1 ms and our rounding.
/// A client with a larger floor allows for round trips, but those of other clients may be shorter.
const SLACK_MAX: Duration = Duration::from_millis(2);

/// By how much clocks may run apart at most before it is a gain, in parts per million: the default. A client
/// that allows more for its own leases still has to wait for those of others, which last longer.
const DRIFT_MAX: u64 = 10_000;

/// One reading of a node's clock. The node read its clock at some moment between `sent` and `received`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct ClockReading {
    pub(crate) sent: Moment,
    pub(crate) received: Moment,
    /// The node's wall clock in microseconds since 1970, rounded down.
    pub(crate) clock: u64,
}

impl ClockReading {
    pub(crate) fn round_trip(self) -> Duration {
        self.sent.until(self.received)
    }

    /// How far the node's clock was ahead of ours, in nanoseconds: at least the first and at most the second.
    pub(super) fn offset(self) -> (i128, i128) {
        let clock = i128::from(self.clock) * 1000;
        (
            clock - i128::from(self.received.as_nanos()),
            clock + 999 - i128::from(self.sent.as_nanos()),
        )
    }

    /// How many parts in a million the node's clock ran faster than ours from `earlier` to here: at least the
    /// first and at most the second. `None` unless the earlier reading was over when this one began.
    pub(crate) fn rate_since(self, earlier: Self) -> Option<(f64, f64)> {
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
        // Of a clock that was set back both are negative, and a shorter time makes them lower.
        let slowest = (least / longest).min(least / shortest);
        let fastest = (most / longest).max(most / shortest);
        (shortest > 0.0).then_some((slowest - 1e6, fastest - 1e6))
    }
}

/// By how much clocks may run apart; what exceeds this is a gain.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct ClockRule {
    per_million: u64,
    slack: Duration,
}

impl ClockRule {
    pub(crate) fn new(drift: Drift) -> Self {
        Self {
            per_million: drift.per_million().min(DRIFT_MAX),
            slack: drift.floor.min(SLACK_MAX),
        }
    }

    /// How far two clocks may run apart within `stretch`.
    pub(crate) fn allowed(self, stretch: Duration) -> Duration {
        nanos(self.drifted(Moment::from_nanos(0) + stretch)) + self.slack
    }

    /// As [`allowed`](Self::allowed), without the slack, since our clock's origin, in nanoseconds.
    fn drifted(self, at: Moment) -> i128 {
        i128::from(at.as_nanos()) * i128::from(self.per_million) / 1_000_000
    }
}

/// The clock of one node, as far as a client has followed it.
#[derive(Clone, Debug, Default)]
#[cfg_attr(test, derive(PartialEq, Eq, Hash))]
pub(crate) struct ClockHistory {
    /// How far the node's clock was ahead of ours, without its gains, and less the drift since our clock's
    /// origin: the lowest of all readings, in nanoseconds. What a later reading has above that is a gain.
    lowest: Option<i128>,
    gained: Duration,
    last: Option<ClockReading>,
}

impl ClockHistory {
    /// Returns by how much the clock has gained on ours, beyond the drift, since the readings before; zero if
    /// that is little.
    pub(crate) fn handle_reading(&mut self, reading: ClockReading, rule: ClockRule) -> Duration {
        let (least, most) = reading.offset();
        let before = self.gained;
        if let Some(lowest) = self.lowest {
            let gained = nanos(least - rule.drifted(reading.received) - lowest);
            if gained > self.gained + rule.slack {
                self.gained = gained;
            }
        }
        let level = most - rule.drifted(reading.sent) - self.gained.as_nanos().cast_signed();
        self.lowest = Some(self.lowest.map_or(level, |lowest| lowest.min(level)));
        if self
            .last
            .is_none_or(|last| last.received <= reading.received)
        {
            self.last = Some(reading);
        }
        self.gained - before
    }

    pub(crate) fn last(&self) -> Option<ClockReading> {
        self.last
    }
}

fn nanos(nanos: i128) -> Duration {
    Duration::from_nanos(u64::try_from(nanos.max(0)).unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests;
