//! The wall clock of a simulated server.

use std::time::Duration;

/// A reading of a server's wall clock, in microseconds since the Unix epoch. The caller passes it
/// to each call, and so controls clock offsets, rates and steps.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct WallTime(pub u64);

impl WallTime {
    /// Returns the time in whole milliseconds, the unit of Redis expiry times.
    pub(crate) fn millis(self) -> i64 {
        i64::try_from(self.0 / 1000).unwrap_or(i64::MAX)
    }

    /// Returns the time `duration` earlier, saturating at the Unix epoch.
    #[must_use]
    pub fn before(self, duration: Duration) -> Self {
        Self(self.0.saturating_sub(micros(duration)))
    }

    /// Returns the time `duration` later.
    #[must_use]
    pub fn after(self, duration: Duration) -> Self {
        Self(self.0.saturating_add(micros(duration)))
    }

    /// Returns the whole seconds since `start`, which are negative if the clock was set back.
    pub(crate) fn seconds_since(self, start: Self) -> i64 {
        let seconds = |time: Self| i64::try_from(time.0 / 1_000_000).unwrap_or(i64::MAX);
        seconds(self) - seconds(start)
    }
}

fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}
