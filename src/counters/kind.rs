//! The time series of waits, holds and losses, which a lock's option `kind` labels.

use super::Outcome;
use super::metrics::{MetricUpdate, Series};
use crate::error::Loss;

/// The time series of the locks of one kind, or of all locks without a kind.
pub(crate) struct KindSeries {
    label: Option<(&'static str, &'static str)>,
    pub(super) waiting: Series,
    /// Indexed by [`Outcome`].
    pub(super) wait_seconds: [Series; Outcome::ALL.len()],
    pub(super) leases_held: Series,
    pub(super) hold_seconds: Series,
}

impl KindSeries {
    /// Also creates each loss counter with the value zero. An alert on an increase needs an earlier
    /// sample, and would otherwise miss the first loss in the process.
    pub(super) fn register(kind: Option<&'static str>) -> Self {
        let label = kind.map(|kind| ("kind", kind));
        let series = |name, other| labelled_series(name, [label, other]);
        let this = Self {
            label,
            waiting: series("redlock_waiting", None),
            wait_seconds: Outcome::ALL
                .map(|outcome| series("redlock_wait_seconds", Some(("outcome", outcome.label())))),
            leases_held: series("redlock_leases_held", None),
            hold_seconds: series("redlock_hold_seconds", None),
        };
        for reason in Loss::KINDS {
            this.losses(reason).update(MetricUpdate::Counter(0));
        }
        this
    }

    pub(super) fn losses(&self, reason: &'static str) -> Series {
        let labels = [self.label, Some(("reason", reason))];
        labelled_series("redlock_losses_total", labels)
    }
}

fn labelled_series(
    name: &'static str,
    labels: [Option<(&'static str, &'static str)>; 2],
) -> Series {
    let labels: Vec<_> = labels.into_iter().flatten().collect();
    Series::new(name, None, &labels)
}
