//! The metrics of a periodic job.

use std::sync::Arc;
use std::time::Duration;

use super::metrics::{Labels, MetricUpdate, update_named_metric};

const TICKS: &str = "redlock_job_ticks_total";
const LAST_SUCCESS: &str = "redlock_job_last_success_timestamp_seconds";

/// How a tick has ended on this replica. `docs/monitoring.md` explains each label.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TickEnd {
    Succeeded,
    Failed,
    Lost,
    Interrupted,
    Skipped,
    Blocked,
    NotStarted,
    Missed,
}

impl TickEnd {
    const ALL: [Self; 8] = [
        Self::Succeeded,
        Self::Failed,
        Self::Lost,
        Self::Interrupted,
        Self::Skipped,
        Self::Blocked,
        Self::NotStarted,
        Self::Missed,
    ];

    fn label(self) -> &'static str {
        match self {
            Self::Succeeded => "succeeded",
            Self::Failed => "failed",
            Self::Lost => "lost",
            Self::Interrupted => "interrupted",
            Self::Skipped => "skipped",
            Self::Blocked => "blocked",
            Self::NotStarted => "not started",
            Self::Missed => "missed",
        }
    }
}

/// The time series of one periodic job.
pub(crate) struct JobCounters {
    name: Arc<str>,
}

impl JobCounters {
    /// Creates each series with the value zero, so that an alert sees the first failure, and a job
    /// that never succeeds.
    pub(crate) fn register(name: &str) -> Self {
        let this = Self { name: name.into() };
        this.update(LAST_SUCCESS, &[], MetricUpdate::Gauge(0.0));
        for end in TickEnd::ALL {
            this.record_ticks(end, 0);
        }
        this
    }

    pub(crate) fn record_ticks(&self, end: TickEnd, count: u64) {
        let count = usize::try_from(count).unwrap_or(usize::MAX);
        let labels = [("outcome", end.label())];
        self.update(TICKS, &labels, MetricUpdate::Counter(count));
    }

    /// `now` is the time since 1970.
    pub(crate) fn record_success_time(&self, now: Duration) {
        let seconds = MetricUpdate::SetGauge(now.as_secs_f64());
        self.update(LAST_SUCCESS, &[], seconds);
    }

    /// Starts counting a tick that this replica has claimed.
    pub(crate) fn start_run(&self) -> RunCounter<'_> {
        RunCounter {
            counters: self,
            end: TickEnd::Interrupted,
        }
    }

    fn update(&self, metric: &'static str, labels: Labels<'_>, change: MetricUpdate) {
        // The label is not called `job`, which Prometheus uses for the scrape target.
        update_named_metric(metric, Some(("lock", &self.name)), labels, change);
    }
}

/// A guard that counts a claimed tick when dropped. Without a call of [`finish`](Self::finish), the
/// tick counts as interrupted.
pub(crate) struct RunCounter<'a> {
    counters: &'a JobCounters,
    end: TickEnd,
}

impl RunCounter<'_> {
    pub(crate) fn finish(mut self, end: TickEnd) {
        self.end = end;
    }
}

impl Drop for RunCounter<'_> {
    fn drop(&mut self) {
        self.counters.record_ticks(self.end, 1);
    }
}
