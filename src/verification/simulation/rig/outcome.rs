//! The result of one simulated run.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::verification::simulation::oracles::traffic::PeakTraffic;

#[derive(Debug, Default)]
pub(crate) struct Outcome {
    pub(crate) log: Vec<String>,
    pub(crate) violations: Vec<String>,
    /// Descriptions of the seed's faults, indexed by fault number.
    pub(crate) planned_faults: Vec<String>,
    /// The number of locks that were acquired.
    pub(crate) leases: u64,
    /// Counters of other events, by name.
    pub(crate) counts: BTreeMap<String, u64>,
    /// The duration of the run in simulated time.
    pub(crate) simulated_time: Duration,
    /// The longest time in the calm phase for which a lock was free although it had a waiter.
    pub(crate) longest_free_time: Duration,
    pub(crate) peak_traffic: PeakTraffic,
}

impl Outcome {
    pub(crate) fn add_to_counter(&mut self, what: impl Into<String>, number: u64) {
        *self.counts.entry(what.into()).or_default() += number;
    }
}
