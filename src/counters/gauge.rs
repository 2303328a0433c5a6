//! Gauges that count, whose values the process keeps itself. A recorder is only ever told the new
//! value, because those for StatsD and OpenTelemetry keep no sum, and so cannot apply an increment.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::{AcqRel, Acquire};
use std::sync::{Arc, Mutex, PoisonError};

use super::metrics::{MetricUpdate, Series};
use crate::types::is_thread_muted;

/// The name of a metric, and the value of its only label.
type GaugeId = (&'static str, Arc<str>);

/// Each gauge that has a handle or is not zero. All clients share it, as they share the time series.
static GAUGES: Mutex<BTreeMap<GaugeId, SharedValue>> = Mutex::new(BTreeMap::new());

#[derive(Default)]
struct SharedValue {
    /// The bits of an `f64`.
    bits: Arc<AtomicU64>,
    handles: usize,
}

/// A handle to one time series of a gauge. Creating and dropping it takes a mutex, but an update
/// takes none, because every lock updates gauges.
pub(super) struct Gauge {
    id: GaugeId,
    bits: Arc<AtomicU64>,
    series: Series,
}

impl Gauge {
    pub(super) fn new(metric: &'static str, label: &'static str, value: &Arc<str>) -> Self {
        let series = Series::new(metric, Some((label, value)), &[]);
        let id = (metric, Arc::clone(value));
        let mut gauges = GAUGES.lock().unwrap_or_else(PoisonError::into_inner);
        let shared = gauges.entry(id.clone()).or_default();
        shared.handles += 1;
        let bits = Arc::clone(&shared.bits);
        Self { id, bits, series }
    }

    /// Reports the current value, so that the time series exists.
    pub(super) fn register(&self) {
        self.add(0.0);
    }

    pub(super) fn add(&self, amount: f64) {
        // The watchdog's own connections do not count.
        if !cfg!(feature = "metrics") || is_thread_muted() {
            return;
        }
        let change = |bits| (f64::from_bits(bits) + amount).to_bits();
        let mut bits = change(self.bits.update(AcqRel, Acquire, change));
        loop {
            self.series
                .update(MetricUpdate::Gauge(f64::from_bits(bits)));
            // Our report may have overwritten a newer one. The check is a write, so that the report
            // of any later change follows ours.
            match self.bits.compare_exchange(bits, bits, AcqRel, Acquire) {
                Ok(_) => return,
                Err(newer) => bits = newer,
            }
        }
    }
}

impl Drop for Gauge {
    fn drop(&mut self) {
        let mut gauges = GAUGES.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(shared) = gauges.get_mut(&self.id) {
            shared.handles -= 1;
            if shared.handles == 0 && self.bits.load(Acquire) == 0 {
                gauges.remove(&self.id);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::counters::JobCounters;

    #[test]
    fn the_name_of_a_periodic_job_does_not_outlast_its_counters() {
        let counters = JobCounters::register("order:4711");
        counters.record_due_tick(Duration::from_secs(1));
        counters.record_success_time(Duration::from_secs(2));
        drop(counters);
        let gauges = GAUGES.lock().unwrap();
        assert!(gauges.keys().all(|(_, name)| &**name != "order:4711"));
    }
}
