//! Rate limiting for warnings that many locks can trigger at once.

use std::time::Duration;

use crate::types::Moment;
use crate::types::sync::Mutex;

/// A rate limiter for one kind of warning. Stores when the warning was last logged.
#[derive(Default)]
pub(super) struct LogLimiter(Mutex<Option<Moment>>);

impl LogLimiter {
    const INTERVAL: Duration = Duration::from_mins(1);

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
mod tests {
    use super::*;

    /// A thousand waits for one quarantine logged a thousand lines.
    #[test]
    fn the_limiter_allows_one_log_line_per_minute() {
        let limiter = LogLimiter::default();
        let at = |seconds: u64| Moment::from_nanos(seconds * 1_000_000_000);
        let lines = |second| (0..1000).filter(|_| limiter.should_log(at(second))).count();
        assert_eq!([0, 59, 60, 119, 120].map(lines), [1, 0, 1, 0, 1]);
    }
}
