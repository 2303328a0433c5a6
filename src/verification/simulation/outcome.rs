//! The result of one simulated run.

use std::collections::BTreeMap;
use std::time::Duration;

use super::rate_limits::PeakTraffic;

#[derive(Debug, Default)]
pub(super) struct Outcome {
    pub(super) log: Vec<String>,
    pub(super) violations: Vec<String>,
    /// The faults of the run, by number.
    pub(super) planned: Vec<String>,
    /// How many locks were had.
    pub(super) leases: u64,
    /// How often other things happened.
    pub(super) counts: BTreeMap<String, u64>,
    /// How long the run was in its own time.
    pub(super) lasted: Duration,
    /// The longest time that a lock was free in the calm phase although somebody waited.
    pub(super) longest_free: Duration,
    pub(super) most: PeakTraffic,
}

impl Outcome {
    pub(super) fn count(&mut self, what: impl Into<String>, number: u64) {
        *self.counts.entry(what.into()).or_default() += number;
    }
}
