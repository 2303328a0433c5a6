//! Rate limit for warnings that any client can trigger. Each kind of warning is logged at most once
//! a minute, with the number of warnings that were suppressed.

use std::collections::HashMap;
use std::fmt;
use std::sync::{LazyLock, Mutex, PoisonError};
use std::time::{Duration, Instant};

use crate::backend::now;

const LOG_INTERVAL: Duration = Duration::from_mins(1);

/// Logs a warning, unless a warning of the same kind was logged within the last minute.
pub(crate) fn warn_rate_limited(kind: &'static str, line: fmt::Arguments<'_>) {
    static LINES: LazyLock<Mutex<LogLimiter>> = LazyLock::new(Mutex::default);
    let suppressed_before = LINES
        .lock()
        .unwrap_or_else(PoisonError::into_inner)
        .admit(kind, now());
    match suppressed_before {
        Some(0) => tracing::warn!("{}", escape_controls(line)),
        Some(repeated) => tracing::warn!(repeated, "{}", escape_controls(line)),
        None => {}
    }
}

/// Escapes line breaks, terminal codes and other unprintable characters. A warning may quote a
/// client, which could otherwise forge lines of the log even without the password.
fn escape_controls(line: fmt::Arguments<'_>) -> String {
    let mut escaped = String::new();
    for character in line.to_string().chars() {
        match character {
            '"' | '\'' | '\\' => escaped.push(character),
            _ => escaped.extend(character.escape_debug()),
        }
    }
    escaped
}

/// For each kind of warning: when it was last logged, and how many have been suppressed since.
#[derive(Default)]
struct LogLimiter(HashMap<&'static str, (Instant, u64)>);

impl LogLimiter {
    /// Decides whether to log a warning. Returns the number of warnings that were suppressed before
    /// it, or `None` if this warning is suppressed too.
    fn admit(&mut self, kind: &'static str, now: Instant) -> Option<u64> {
        let Some((logged_at, suppressed)) = self.0.get_mut(kind) else {
            self.0.insert(kind, (now, 0));
            return Some(0);
        };
        if now < *logged_at + LOG_INTERVAL {
            *suppressed += 1;
            return None;
        }
        *logged_at = now;
        Some(std::mem::take(suppressed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_message_kind_is_logged_once_a_minute_with_a_suppressed_count() {
        let mut lines = LogLimiter::default();
        let start = now();
        let mut at = |seconds, kind| lines.admit(kind, start + Duration::from_secs(seconds));
        assert_eq!([at(0, "a"), at(1, "a"), at(59, "a")], [Some(0), None, None]);
        assert_eq!(
            [at(59, "b"), at(60, "a"), at(61, "a")],
            [Some(0), Some(2), None]
        );
    }
}
