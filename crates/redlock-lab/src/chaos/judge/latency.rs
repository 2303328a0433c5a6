//! The latency of acquiring locks during a run.

use std::time::Duration;

use redlock_console::output::percentile;

use super::super::event::{COUNTER_RESOURCE, FIRST_LONG_RESOURCE};
use super::super::run_log::RunLog;

/// How long it took to acquire the locks that are held briefly. Locks that are held for long are
/// excluded: their latency would only show how long the previous holder kept them.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct Latency {
    /// When each lock was acquired and how long that took, in order of acquisition.
    pub(crate) waits: Vec<(u64, Duration)>,
}

impl Latency {
    pub(super) fn of(log: &RunLog) -> Self {
        let mut waits: Vec<(u64, Duration)> = log
            .holds()
            .filter(|hold| hold.resource < FIRST_LONG_RESOURCE || hold.resource == COUNTER_RESOURCE)
            .map(|hold| {
                (
                    hold.acquired_at,
                    Duration::from_nanos(hold.acquired_at.saturating_sub(hold.wanted_at)),
                )
            })
            .collect();
        waits.sort_unstable();
        Self { waits }
    }

    /// Returns the latency at a percentile from 0 to 100, or zero if there are no samples.
    pub(crate) fn percentile(&self, percent: usize) -> Duration {
        percentile(self.waits.iter().map(|(_, wait)| *wait), percent).unwrap_or_default()
    }
}
