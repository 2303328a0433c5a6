//! Lines of the log that anybody who can connect may cause: each kind once a minute, with the number of those that were
//! left out.

use std::collections::HashMap;
use std::fmt;
use std::sync::{LazyLock, Mutex, PoisonError};
use std::time::{Duration, Instant};

use crate::backend::now;

const EVERY: Duration = Duration::from_secs(60);

/// Writes a warning, unless there was one of this kind within the last minute.
pub(crate) fn seldom(kind: &'static str, line: fmt::Arguments<'_>) {
    static LINES: LazyLock<Mutex<Lines>> = LazyLock::new(Mutex::default);
    let due = LINES
        .lock()
        .unwrap_or_else(PoisonError::into_inner)
        .handle(kind, now());
    match due {
        Some(0) => tracing::warn!("{line}"),
        Some(repeated) => tracing::warn!(repeated, "{line}"),
        None => {}
    }
}

/// When a line of each kind was last written, and how many were left out since.
#[derive(Default)]
struct Lines(HashMap<&'static str, (Instant, u64)>);

impl Lines {
    /// How many lines were left out before this one; `None` if it is left out as well.
    fn handle(&mut self, kind: &'static str, now: Instant) -> Option<u64> {
        let Some((written, left_out)) = self.0.get_mut(kind) else {
            self.0.insert(kind, (now, 0));
            return Some(0);
        };
        if now < *written + EVERY {
            *left_out += 1;
            return None;
        }
        *written = now;
        Some(std::mem::take(left_out))
    }
}

#[cfg(test)]
mod tests;
