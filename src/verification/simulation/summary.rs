//! The summary of a run over many seeds: the totals, the progress, and the first failing seed.

use std::fmt;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Instant;

use super::outcome::Outcome;
use super::{FaultSelection, Plan, run};
use crate::verification::planted::Fault;

/// The number of worker threads. Each simulates one seed at a time.
const THREADS: usize = 2;
/// A progress line is printed each time this many further seeds have run.
const PROGRESS: u64 = 500;

/// The aggregated results of many runs.
pub(super) struct Summary {
    began: Instant,
    wanted: u64,
    seeds: u64,
    /// The sum of all outcomes, without their logs.
    pub(super) total: Outcome,
    /// The lowest failing seed, and its outcome.
    pub(super) wrong: Option<(u64, Outcome)>,
}

/// Runs `seeds` in parallel, and stops early if a seed fails.
#[expect(
    clippy::disallowed_methods,
    reason = "how long the computer takes, for whoever waits"
)]
pub(super) fn run_all(seeds: std::ops::Range<u64>, bug: Option<Fault>) -> Summary {
    let next = AtomicU64::new(seeds.start);
    let summary = Mutex::new(Summary {
        began: Instant::now(),
        wanted: seeds.end - seeds.start,
        seeds: 0,
        total: Outcome::default(),
        wrong: None,
    });
    let is_after_failure = |seed: u64| {
        let summary = summary.lock().unwrap();
        summary
            .wrong
            .as_ref()
            .is_some_and(|(wrong, _)| *wrong < seed)
    };
    let work = || {
        loop {
            let seed = next.fetch_add(1, Ordering::Relaxed);
            if seed >= seeds.end || is_after_failure(seed) {
                return;
            }
            let kept = FaultSelection::All;
            let outcome = run(&Plan { seed, bug, kept });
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
        total.lasted += outcome.lasted;
        total.longest_free = total.longest_free.max(outcome.longest_free);
        total.most = total.most.max(outcome.most);
        for (what, number) in &outcome.counts {
            total.count(what, *number);
        }
        let is_first = self.wrong.as_ref().is_none_or(|(wrong, _)| seed < *wrong);
        if !outcome.violations.is_empty() && is_first {
            self.wrong = Some((seed, outcome));
        }
        if self.seeds.is_multiple_of(PROGRESS) {
            println!("{}", self.progress());
        }
    }

    fn progress(&self) -> String {
        let Self { seeds, wanted, .. } = self;
        let took = self.began.elapsed();
        let leases = self.total.leases;
        format!("{seeds} of {wanted} seeds in {took:.0?}, {leases} leases")
    }
}

impl fmt::Display for Summary {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Outcome {
            lasted,
            longest_free,
            most,
            counts,
            ..
        } = &self.total;
        writeln!(f, "{}, {lasted:.0?} simulated", self.progress())?;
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
