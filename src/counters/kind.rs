//! The time series of waits, holds and losses, which a lock's option `kind` labels.

use std::sync::Arc;

use super::Outcome;
use super::gauge::Gauge;
use super::metrics::{Labels, MetricUpdate, Series};
use crate::error::Loss;

/// The time series of the locks of one kind. For locks without a kind, the label is empty and not
/// absent, because some recorders require the same label names on all series of a metric.
pub(crate) struct KindSeries {
    kind: Arc<str>,
    pub(super) waiting: Gauge,
    /// Indexed by [`Outcome`].
    pub(super) wait_seconds: [Series; Outcome::ALL.len()],
    pub(super) leases_held: Gauge,
    pub(super) hold_seconds: Series,
}

impl KindSeries {
    /// Also creates each loss counter with the value zero. An alert on an increase needs an earlier
    /// sample, and would otherwise miss the first loss in the process.
    pub(super) fn register(kind: &str) -> Self {
        let kind = Arc::from(kind);
        let this = Self {
            waiting: Gauge::new("redlock_waiting", "kind", &kind),
            wait_seconds: Outcome::ALL.map(|outcome| {
                let labels = [("outcome", outcome.label())];
                series_of_kind("redlock_wait_seconds", &kind, &labels)
            }),
            leases_held: Gauge::new("redlock_leases_held", "kind", &kind),
            hold_seconds: series_of_kind("redlock_hold_seconds", &kind, &[]),
            kind,
        };
        for reason in Loss::KINDS {
            this.losses(reason).update(MetricUpdate::Counter(0));
        }
        this
    }

    pub(super) fn losses(&self, reason: &'static str) -> Series {
        series_of_kind("redlock_losses_total", &self.kind, &[("reason", reason)])
    }
}

fn series_of_kind(metric: &'static str, kind: &Arc<str>, labels: Labels<'_>) -> Series {
    Series::new(metric, Some(("kind", kind)), labels)
}
