//! Rate limiting for warnings that many locks can trigger at once.

use std::time::Duration;

use crate::types::Moment;
use crate::types::sync::Mutex;

/// A rate limiter for one kind of warning. Stores when the warning was last logged.
#[derive(Default)]
pub(super) struct LogLimiter(Mutex<Option<Moment>>);

impl LogLimiter {
    const INTERVAL: Duration = Duration::from_secs(60);

    /// Whether the caller should log the warning now. Returns `true` at most once per
    /// [`INTERVAL`](Self::INTERVAL).
    pub(super) fn should_log(&self, now: Moment) -> bool {
        let mut last = self.0.lock();
        let is_due = last.is_none_or(|last| last.until(now) >= Self::INTERVAL);
        if is_due {
            *last = Some(now);
        }
        is_due
    }
}

#[cfg(test)]
mod tests;
