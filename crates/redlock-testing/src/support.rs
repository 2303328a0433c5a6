//! Helpers for this repository's own tests: polling with a timeout, a node's command counts, a TCP
//! forwarder, and seeded random numbers.

mod forwarder;

use std::collections::BTreeMap;
use std::fmt::Debug;
use std::panic::Location;
use std::thread;
use std::time::Duration;

use super::wait::now;
use super::{ClusterError, Nodes};

pub use forwarder::Forwarder;

/// The bounds of the interval between two checks of a condition.
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(10);
const POLL_INTERVAL_MAX: Duration = Duration::from_millis(250);

/// Timeout of [`eventually_blocking`]. Long enough to outlast a temporary freeze of the machine.
const BLOCKING_TIMEOUT: Duration = Duration::from_mins(1);

/// Polls a condition until it holds.
///
/// # Panics
///
/// If the condition does not hold within `limit`.
#[track_caller]
pub fn eventually(
    limit: Duration,
    what: impl Debug,
    mut holds: impl FnMut() -> bool,
) -> impl Future<Output = ()> {
    let caller = Location::caller();
    async move {
        let began = now();
        while !holds() {
            assert!(
                began.elapsed() < limit,
                "not within {limit:?}: {what:?} (waited for at {caller})"
            );
            tokio::time::sleep(poll_interval(began.elapsed())).await;
        }
    }
}

/// Blocking version of [`eventually`], for tests without a runtime.
///
/// # Panics
///
/// If the condition does not hold within a minute.
#[track_caller]
pub fn eventually_blocking(what: &str, mut holds: impl FnMut() -> bool) {
    let began = now();
    while !holds() {
        assert!(
            began.elapsed() < BLOCKING_TIMEOUT,
            "timed out waiting for: {what}"
        );
        thread::sleep(poll_interval(began.elapsed()));
    }
}

/// The interval grows with the wait, because a check may open connections or run a program.
fn poll_interval(waited: Duration) -> Duration {
    (waited / 8).clamp(POLL_INTERVAL_MIN, POLL_INTERVAL_MAX)
}

/// Returns how often a node has executed each command, including the calls from scripts.
///
/// # Errors
///
/// Fails if the node does not reply.
pub fn command_counts(
    nodes: &dyn Nodes,
    node: usize,
) -> Result<BTreeMap<String, usize>, ClusterError> {
    let reply = nodes.ask(node, &["INFO", "commandstats"])?;
    let lines = reply.text().unwrap_or_default().lines();
    let counts = lines.filter_map(|line| {
        let (command, statistics) = line.strip_prefix("cmdstat_")?.split_once(":calls=")?;
        let calls = statistics.split(',').next()?.parse().ok()?;
        Some((command.to_owned(), calls))
    });
    Ok(counts.collect())
}

/// A deterministic, seeded random number generator (SplitMix64, which `rand` lacks). It draws the
/// faults of `redlock chaos --seed`, so another generator would change the run that a seed repeats.
#[derive(Debug, Clone)]
pub struct Random(u64);

impl Random {
    /// Creates a generator from a seed.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self(seed)
    }

    /// Returns the next random `u64`.
    pub fn next_u64(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    /// Returns a random number in `0..bound`. `bound` must be positive.
    pub fn below(&mut self, bound: u64) -> u64 {
        let scaled = u128::from(self.next_u64()) * u128::from(bound);
        u64::try_from(scaled >> 64).unwrap_or(0)
    }

    /// Returns a random index into a non-empty list of this length.
    pub fn index(&mut self, length: usize) -> usize {
        usize::try_from(self.below(length as u64)).unwrap_or(0)
    }

    /// Returns `true` with a probability of 1 in `number`.
    pub fn one_in(&mut self, number: u64) -> bool {
        self.below(number) == 0
    }

    /// Returns a random number in `low..high`.
    pub fn f64_between(&mut self, low: f64, high: f64) -> f64 {
        let share = (self.next_u64() >> 11) as f64 / (1u64 << 53) as f64;
        low + (high - low) * share
    }

    /// Returns a random duration from zero to `longest` inclusive, in whole microseconds.
    pub fn duration_up_to(&mut self, longest: Duration) -> Duration {
        let longest = u64::try_from(longest.as_micros()).unwrap_or(u64::MAX - 1);
        Duration::from_micros(self.below(longest + 1))
    }

    /// Returns a random element of a non-empty slice.
    pub fn pick<T: Copy>(&mut self, of: &[T]) -> T {
        of[self.index(of.len())]
    }

    /// Returns the items in random order.
    pub fn shuffled<T>(&mut self, mut items: Vec<T>) -> Vec<T> {
        for last in (1..items.len()).rev() {
            items.swap(last, self.index(last + 1));
        }
        items
    }
}

#[cfg(test)]
mod tests;
