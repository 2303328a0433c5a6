//! The load generator of `redlock bench`: tasks that acquire and release locks, and record
//! latencies.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use hdrhistogram::Histogram;
use redlock_console::{Failure, clock};
use redlock_quorum::{CancellationToken, LockError};
use tokio::task::JoinSet;

/// Precision of the histograms, in significant digits.
const SIGNIFICANT_DIGITS: u8 = 3;
/// How long a task waits for a lock before it counts a failure. Equals the client's default.
const MAX_WAIT: Duration = Duration::from_secs(35);

/// A running set of benchmark tasks. Dropping it aborts the tasks, which releases their locks.
pub(super) struct LoadGenerator {
    tasks: JoinSet<()>,
    stop: CancellationToken,
    /// The lock with which the nodes are tried after the load.
    probe: Option<redlock_quorum::Mutex>,
    tally: Arc<Mutex<Tally>>,
    /// The start time, from [`clock::now`].
    started: u64,
}

/// The results of a finished benchmark.
pub(super) struct Measurements {
    pub(super) tally: Tally,
    pub(super) elapsed: Duration,
}

#[derive(Clone, Debug)]
pub(super) struct Tally {
    /// Acquisition latencies, in nanoseconds.
    pub(super) lock: Histogram<u64>,
    pub(super) release: Histogram<u64>,
    pub(super) contended: u64,
    pub(super) no_quorum: u64,
    pub(super) too_late: u64,
    pub(super) other: u64,
    pub(super) unreleased: u64,
}

impl LoadGenerator {
    pub(super) fn start(mutexes: Vec<redlock_quorum::Mutex>) -> Result<Self, Failure> {
        let stop = CancellationToken::new();
        let tally = Arc::new(Mutex::new(Tally::new()?));
        let mut tasks = JoinSet::new();
        let probe = mutexes.first().cloned();
        for mutex in mutexes {
            let stop = stop.clone();
            let tally = Arc::clone(&tally);
            tasks.spawn(async move {
                let mutex = mutex.max_wait(MAX_WAIT);
                while let Some(()) = stop
                    .run_until_cancelled(acquire_and_release(&mutex, &tally))
                    .await
                {}
            });
        }
        Ok(Self {
            tasks,
            stop,
            probe,
            tally,
            started: clock::now(),
        })
    }

    pub(super) fn acquired_count(&self) -> u64 {
        lock_tally(&self.tally).lock.len()
    }

    /// Stops the tasks, and waits until they have ended.
    ///
    /// A wait can outlast the benchmark, and then reports no error. A last attempt therefore shows
    /// whether the nodes still grant locks.
    pub(super) async fn stop(mut self) -> Measurements {
        let elapsed = clock::since(self.started);
        self.stop.cancel();
        while self.tasks.join_next().await.is_some() {}
        let mut tally = lock_tally(&self.tally).clone();
        // Contention is no failure here: the release of a stopped task may still be in flight.
        if let Some(probe) = &self.probe
            && let Err(error) = probe.try_lock().await
            && !error.is_contended()
        {
            count_error(&error, &mut tally);
        }
        Measurements { tally, elapsed }
    }
}

impl Measurements {
    pub(super) fn failure_count(&self) -> u64 {
        self.tally
            .failure_counts()
            .iter()
            .map(|(_, count)| count)
            .sum()
    }
}

impl Tally {
    /// Returns the name and the count of each kind of failure.
    pub(super) fn failure_counts(&self) -> [(&'static str, u64); 5] {
        [
            ("contended", self.contended),
            ("no_quorum", self.no_quorum),
            ("too_late", self.too_late),
            ("other", self.other),
            ("releases_unconfirmed", self.unreleased),
        ]
    }

    fn new() -> Result<Self, Failure> {
        let histogram = || {
            Histogram::new(SIGNIFICANT_DIGITS).map_err(|error| Failure::Internal(error.to_string()))
        };
        Ok(Self {
            lock: histogram()?,
            release: histogram()?,
            contended: 0,
            no_quorum: 0,
            too_late: 0,
            other: 0,
            unreleased: 0,
        })
    }
}

/// Acquires and releases the lock once, and records both latencies. If the future is dropped in
/// between, the guard releases the lock.
async fn acquire_and_release(mutex: &redlock_quorum::Mutex, tally: &Mutex<Tally>) {
    let started = clock::now();
    let guard = match mutex.lock().await {
        Ok(guard) => guard,
        Err(error) => return count_error(&error, &mut lock_tally(tally)),
    };
    let taken = clock::now();
    let released = guard.release().await;
    let ended = clock::now();
    let mut tally = lock_tally(tally);
    record_latency(&mut tally.lock, taken - started);
    match released {
        Ok(_) => record_latency(&mut tally.release, ended - taken),
        Err(_) => tally.unreleased += 1,
    }
}

fn count_error(error: &LockError, tally: &mut Tally) {
    match error.reason() {
        LockError::Contended { .. } => tally.contended += 1,
        LockError::NoQuorum { .. } => tally.no_quorum += 1,
        LockError::TooLate { .. } => tally.too_late += 1,
        LockError::ClockSkew { .. }
        | LockError::FenceTooHigh { .. }
        | LockError::Timeout { .. }
        | LockError::Invalid(_)
        | LockError::ShutDown
        | _ => tally.other += 1,
    }
}

fn record_latency(histogram: &mut Histogram<u64>, nanos: u64) {
    // The histogram grows on demand; only a duration of centuries would be too large.
    let _ = histogram.record(nanos);
}

/// Locks the tally. Poisoning is ignored, because a panicking task cannot leave it half-written.
fn lock_tally(tally: &Mutex<Tally>) -> MutexGuard<'_, Tally> {
    tally.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test says what went wrong by failing")]

    use redlock_quorum::testing::InProcessCluster;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn an_outage_is_recorded_as_a_failure_even_if_no_lock_call_has_timed_out() {
        for (duration, failures) in [(MAX_WAIT / 2, 1), (MAX_WAIT * 3 / 2, 2)] {
            let cluster = InProcessCluster::new();
            let redlock = cluster.connect().await;
            cluster.cut_off();
            let load = LoadGenerator::start(vec![redlock.mutex("bench").unwrap()]).unwrap();
            tokio::time::sleep(duration).await;
            let measured = load.stop().await;
            assert_eq!(measured.tally.lock.len(), 0, "after {duration:?}");
            assert_eq!(measured.failure_count(), failures, "after {duration:?}");
        }
    }
}
