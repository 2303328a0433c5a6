//! The summary of a run over many seeds: the totals, the progress, and the first failing seed.

use std::fmt;
use std::sync::Mutex;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Instant;

use super::outcome::Outcome;
use crate::verification::planted::Fault;
use crate::verification::simulation::{FaultSelection, RunConfig, run_seed};

/// The number of worker threads. Each simulates one seed at a time.
pub(crate) const THREADS: usize = 2;
/// A progress line is printed each time this many further seeds have run.
const PROGRESS_INTERVAL_SEEDS: u64 = 500;

/// The aggregated results of many runs.
pub(crate) struct Summary {
    began: Instant,
    seeds_requested: u64,
    seeds: u64,
    /// The sum of all outcomes, without their logs.
    pub(crate) total: Outcome,
    /// The lowest failing seed, and its outcome.
    pub(crate) first_failure: Option<(u64, Outcome)>,
}

/// Runs `seeds`, which are in ascending order, in parallel, and stops early if a seed fails.
#[expect(
    clippy::disallowed_methods,
    reason = "how long the computer takes, for whoever waits"
)]
pub(crate) fn run_seeds_until_failure(
    seeds: impl IntoIterator<Item = u64>,
    bug: Option<Fault>,
) -> Summary {
    let seeds: Vec<_> = seeds.into_iter().collect();
    let next = AtomicUsize::new(0);
    let summary = Mutex::new(Summary {
        began: Instant::now(),
        seeds_requested: seeds.len() as u64,
        seeds: 0,
        total: Outcome::default(),
        first_failure: None,
    });
    let is_after_failure = |seed: u64| {
        let summary = summary.lock().unwrap();
        summary
            .first_failure
            .as_ref()
            .is_some_and(|(wrong, _)| *wrong < seed)
    };
    let work = || {
        while let Some(&seed) = seeds.get(next.fetch_add(1, Ordering::Relaxed)) {
            if is_after_failure(seed) {
                return;
            }
            let kept = FaultSelection::All;
            let outcome = run_seed(&RunConfig {
                seed,
                bug,
                faults: kept,
            });
            summary.lock().unwrap().add(seed, outcome);
        }
    };
    std::thread::scope(|scope| (0..THREADS).for_each(|_| drop(scope.spawn(work))));
    summary.into_inner().unwrap()
}

impl Summary {
    fn add(&mut self, seed: u64, outcome: Outcome) {
        self.seeds += 1;
        let total = &mut self.total;
        total.leases += outcome.leases;
        total.simulated_time += outcome.simulated_time;
        total.longest_free_time = total.longest_free_time.max(outcome.longest_free_time);
        total.peak_traffic = total.peak_traffic.max(outcome.peak_traffic);
        for (what, number) in &outcome.counts {
            total.add_to_counter(what, *number);
        }
        let is_first = self
            .first_failure
            .as_ref()
            .is_none_or(|(wrong, _)| seed < *wrong);
        if !outcome.violations.is_empty() && is_first {
            self.first_failure = Some((seed, outcome));
        }
        if self.seeds.is_multiple_of(PROGRESS_INTERVAL_SEEDS) {
            println!("{}", self.progress_line());
        }
    }

    fn progress_line(&self) -> String {
        let Self {
            seeds,
            seeds_requested: wanted,
            ..
        } = self;
        let took = self.began.elapsed();
        let leases = self.total.leases;
        format!("{seeds} of {wanted} seeds in {took:.0?}, {leases} leases")
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Outcome {
            simulated_time: lasted,
            longest_free_time: longest_free,
            peak_traffic: most,
            counts,
            ..
        } = &self.total;
        writeln!(f, "{}, {lasted:.0?} simulated", self.progress_line())?;
        writeln!(
            f,
            "a lock that was waited for was free for {longest_free:?} at most; at most {} connects in 10 s and {} commands in 1 s",
            most.connects, most.commands
        )?;
        for (what, number) in counts {
            writeln!(f, "{number:>9} {what}")?;
        }
        Ok(())
    }
}
