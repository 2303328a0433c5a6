//! Rate limiting for log events that many locks can trigger at once.

use std::time::Duration;

use crate::types::Moment;
use crate::types::sync::Mutex;

/// A rate limiter for one kind of event. By default, it admits one event per minute.
pub(crate) struct LogLimiter {
    interval: Duration,
    latest: Mutex<Option<LoggedEvent>>,
}

struct LoggedEvent {
    at: Moment,
    /// The number of later events that were not logged.
    suppressed: u64,
}

impl Default for LogLimiter {
    fn default() -> Self {
        Self::new(Duration::from_mins(1))
    }
}

impl LogLimiter {
    pub(super) fn new(interval: Duration) -> Self {
        let latest = Mutex::new(None);
        Self { interval, latest }
    }

    /// Whether the caller should log its event now.
    pub(crate) fn should_log(&self, now: Moment) -> bool {
        self.admit(now).is_some()
    }

    /// Admits at most one event per interval, and returns the number of events that were suppressed
    /// since the previous one. Returns `None` if this event is suppressed too.
    pub(crate) fn admit(&self, now: Moment) -> Option<u64> {
        let mut latest = self.latest.lock();
        if let Some(latest) = &mut *latest
            && latest.at.until(now) < self.interval
        {
            latest.suppressed += 1;
            return None;
        }
        let previous = latest.replace(LoggedEvent {
            at: now,
            suppressed: 0,
        });
        Some(previous.map_or(0, |previous| previous.suppressed))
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
