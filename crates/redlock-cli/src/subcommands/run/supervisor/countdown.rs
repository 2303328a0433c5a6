//! A timeout that a pause of this process cannot use up.

use std::time::Duration;

use super::Moment;

/// Counts down the time in which a process has polled for something. After a pause, the time for
/// that has passed on the clock, although neither side could act.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) struct Countdown {
    left: Duration,
    /// The most that the time between two polls counts.
    step_max: Duration,
    polled_at: Moment,
}

impl Countdown {
    pub(super) fn new(length: Duration, step_max: Duration, now: Moment) -> Self {
        Self {
            left: length,
            step_max,
            polled_at: now,
        }
    }

    pub(super) fn handle_poll(&mut self, now: Moment) {
        let step = now.saturating_sub(self.polled_at).min(self.step_max);
        self.left = self.left.saturating_sub(step);
        self.polled_at = now;
    }

    pub(super) fn is_over(&self) -> bool {
        self.left.is_zero()
    }

    /// The latest time for the next poll that loses none of the elapsed time.
    pub(super) fn poll_at(&self) -> Moment {
        self.polled_at + self.left.min(self.step_max)
    }
}
