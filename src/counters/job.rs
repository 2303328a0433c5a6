//! The metrics of a periodic job.

use std::sync::Arc;
use std::time::Duration;

use super::metrics::{MetricUpdate, Series};

/// The label that names a job. It is not called `job`, which Prometheus uses for the scrape target.
const NAME_LABEL: &str = "lock";
const TICKS: &str = "redlock_job_ticks_total";
const LAST_SUCCESS: &str = "redlock_job_last_success_timestamp_seconds";
const LAST_TICK: &str = "redlock_job_last_tick_timestamp_seconds";

/// How a tick has ended on this replica. `docs/monitoring.md` explains each label.
///
/// A replica whose clock is ahead counts future ticks too, and counts them again after its clock has
/// been corrected.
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

/// The time series of one periodic job. Only the recorder keeps its timestamps, because a program may
/// name a job after each of its orders.
pub(crate) struct JobCounters {
    name: Arc<str>,
}

impl JobCounters {
    /// Creates each series with the value zero, so that an alert sees the first failure, and a job
    /// that never succeeds.
    pub(crate) fn register(name: &str) -> Self {
        let this = Self { name: name.into() };
        this.update_gauge(LAST_SUCCESS, MetricUpdate::RegisterGauge);
        for end in TickEnd::ALL {
            this.record_ticks(end, 0);
        }
        this
    }

    pub(crate) fn record_ticks(&self, end: TickEnd, count: u64) {
        let count = usize::try_from(count).unwrap_or(usize::MAX);
        let labels = [("outcome", end.label())];
        let ticks = Series::new(TICKS, Some((NAME_LABEL, &self.name)), &labels);
        ticks.update(MetricUpdate::Counter(count));
    }

    /// Records that `tick`, a time since 1970, is due. A run that ends with its process counts no
    /// outcome, so only this gauge shows that ticks pass.
    pub(crate) fn record_due_tick(&self, tick: Duration) {
        self.update_gauge(LAST_TICK, MetricUpdate::Gauge(tick.as_secs_f64()));
    }

    /// `now` is the time since 1970.
    pub(crate) fn record_success_time(&self, now: Duration) {
        self.update_gauge(LAST_SUCCESS, MetricUpdate::Gauge(now.as_secs_f64()));
    }

    fn update_gauge(&self, metric: &'static str, change: MetricUpdate) {
        Series::new(metric, Some((NAME_LABEL, &self.name)), &[]).update(change);
    }

    /// Starts counting a tick that this replica has claimed.
    pub(crate) fn start_run(&self) -> RunCounter<'_> {
        RunCounter {
            counters: self,
            end: TickEnd::Interrupted,
        }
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
