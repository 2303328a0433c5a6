//! Gauges, whose values the process keeps itself. A recorder is only ever told the new value,
//! because those for StatsD and OpenTelemetry keep no sum, and so cannot apply an increment.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use super::metrics::{MetricUpdate, Series};
use crate::types::is_thread_muted;

/// The name of a metric, and the value of its only label.
type GaugeId = (&'static str, Arc<str>);

/// The value of each gauge that is not zero. All clients share it, as they share the time series.
static VALUES: Mutex<BTreeMap<GaugeId, f64>> = Mutex::new(BTreeMap::new());

/// One time series of a gauge.
pub(super) struct Gauge {
    id: GaugeId,
    series: Series,
}

impl Gauge {
    pub(super) fn new(metric: &'static str, label: &'static str, value: &Arc<str>) -> Self {
        Self {
            id: (metric, Arc::clone(value)),
            series: Series::new(metric, Some((label, value)), &[]),
        }
    }

    /// Reports the current value, so that the time series exists.
    pub(super) fn register(&self) {
        self.update(|value| value);
    }

    pub(super) fn add(&self, change: f64) {
        self.update(|value| value + change);
    }

    pub(super) fn set(&self, value: f64) {
        self.update(|_| value);
    }

    fn update(&self, change: impl FnOnce(f64) -> f64) {
        // The watchdog thread must not wait for a thread that is blocked in the recorder.
        if !cfg!(feature = "metrics") || is_thread_muted() {
            return;
        }
        let mut values = VALUES.lock().unwrap_or_else(PoisonError::into_inner);
        let value = change(values.remove(&self.id).unwrap_or(0.0));
        if value != 0.0 {
            values.insert(self.id.clone(), value);
        }
        // Under the mutex, or an older value could arrive last, and stay.
        self.series.update(MetricUpdate::Gauge(value));
    }
}
