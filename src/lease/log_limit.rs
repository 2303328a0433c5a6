//! Warnings that many locks may cause at once.

use std::time::Duration;

use crate::types::Moment;
use crate::types::sync::Mutex;

/// When the client last logged a warning.
#[derive(Default)]
pub(super) struct Warning(Mutex<Option<Moment>>);

impl Warning {
    const EVERY: Duration = Duration::from_secs(60);

    /// True for one caller in every [`EVERY`](Self::EVERY).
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
