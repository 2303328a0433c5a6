//! The result of one simulated run.

use std::collections::BTreeMap;
use std::time::Duration;

use super::traffic_oracle::PeakTraffic;

#[derive(Debug, Default)]
pub(super) struct Outcome {
    pub(super) log: Vec<String>,
    pub(super) violations: Vec<String>,
    /// Descriptions of the seed's faults, indexed by fault number.
    pub(super) planned_faults: Vec<String>,
    /// The number of locks that were acquired.
    pub(super) leases: u64,
    /// Counters of other events, by name.
    pub(super) counts: BTreeMap<String, u64>,
    /// The duration of the run in simulated time.
    pub(super) simulated_time: Duration,
    /// The longest time in the calm phase for which a lock was free although it had a waiter.
    pub(super) longest_free_time: Duration,
    pub(super) peak_traffic: PeakTraffic,
}

impl Outcome {
    pub(super) fn add_to_counter(&mut self, what: impl Into<String>, number: u64) {
        *self.counts.entry(what.into()).or_default() += number;
    }
}
