//! Rate limiting for warnings that many locks can trigger at once.

use std::time::Duration;

use crate::types::Moment;
use crate::types::sync::Mutex;

/// A rate limiter for one kind of warning. Stores when the warning was last logged.
#[derive(Default)]
pub(super) struct Warning(Mutex<Option<Moment>>);

impl Warning {
    const EVERY: Duration = Duration::from_secs(60);

    /// Whether the caller should log the warning now. Returns `true` at most once per
    /// [`EVERY`](Self::EVERY).
    pub(super) fn is_due(&self, now: Moment) -> bool {
        let mut last = self.0.lock();
        let is_due = last.is_none_or(|last| last.until(now) >= Self::EVERY);
        if is_due {
            *last = Some(now);
        }
        is_due
    }
}

#[cfg(test)]
mod tests;
