//! The harness for Shuttle tests, which explore thread interleavings. Shuttle runs all threads of a
//! test on one OS thread, and chooses which of them continues before each operation on a primitive
//! of `types/sync.rs`. A test fails when a thread panics, or when all threads are blocked, which is
//! how a lost wake-up shows. `make schedules` runs these tests.
//!
//! Shuttle treats every operation as sequentially consistent, so these tests cannot detect an
//! atomic ordering that is too weak.

#![allow(clippy::unwrap_used, reason = "a test says what went wrong by failing")]

use std::io::Write as _;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, LazyLock};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use shuttle::scheduler::{DfsScheduler, PctScheduler, RandomScheduler, Scheduler};
use shuttle::{Config, FailurePersistence, Runner};

use crate::config::{RedlockBuilder, Settings};
use crate::group::NetworkWithoutWatchdog;
use crate::lease::Coordinator;
use crate::types::sync::{AtomicU64, Mutex};
use crate::types::{Env, Moment, Timer};
use crate::verification::planted::{self, Fault};

/// The maximum number of schedules that [`explore_all`] tries. Its tests have a few hundred to a
/// few thousand schedules.
const ALL_MAX: usize = 100_000;
/// The maximum number of schedules in which [`finds`] must expose a bug. The hardest known bug, a
/// lost notification, needs 10 216.
const FOUND_MAX: usize = 20_000;
/// How many preemptions the PCT (probabilistic concurrency testing) scheduler inserts. Most bugs
/// need one or two.
const PREEMPTIONS: usize = 3;

/// The start of Shuttle's panic message when all threads are blocked.
pub(crate) const ALL_WAIT: &str = "deadlock!";

/// Runs `test` under every possible schedule. Fails if there are [`ALL_MAX`] or more.
pub(crate) fn explore_all(test: fn()) {
    let schedules = run(
        DfsScheduler::new(Some(ALL_MAX), false),
        FailurePersistence::Print,
        test,
    );
    assert!(
        schedules < ALL_MAX,
        "the test has too many schedules to try all of them"
    );
    report(&format!("all of its {schedules} schedules"));
}

/// Runs `test` under as many schedules as the environment variable `SCHEDULES` says (4000 by
/// default). The schedules are the same in every run; set `SCHEDULES_SEED` to get different ones.
pub(crate) fn explore(test: fn()) {
    let schedules = run_some(number("SCHEDULES", 4000), FailurePersistence::Print, test);
    report(&format!("{schedules} schedules"));
}

/// Asserts that some schedule exposes the deliberate bug in `test`, with a panic message that
/// contains `symptom`.
pub(crate) fn finds(symptom: &str, test: fn()) {
    let tried = Arc::new(AtomicUsize::new(0));
    let counted = {
        let tried = Arc::clone(&tried);
        move || {
            tried.fetch_add(1, Ordering::Relaxed);
            test();
        }
    };
    let search = AssertUnwindSafe(|| run_some(FOUND_MAX, FailurePersistence::None, counted));
    let Err(panic) = catch_unwind(search) else {
        panic!("no schedule shows the mistake")
    };
    let text = panic.downcast_ref::<String>().map(String::as_str);
    let message = text
        .or_else(|| panic.downcast_ref::<&str>().copied())
        .unwrap();
    assert!(
        message.contains(symptom),
        "the mistake shows otherwise: {message}"
    );
    report(&format!(
        "found by schedule {}",
        tried.load(Ordering::Relaxed)
    ));
}

/// Plants `fault`, and asserts that some schedule makes `test` panic with a message that contains
/// `symptom`.
pub(crate) fn finds_planted(fault: Fault, symptom: &str, test: fn()) {
    planted::plant(Some(fault));
    finds(symptom, test);
    planted::plant(None);
}

/// Runs `test` under a sample of schedules, and returns how many were run. Half of the schedules
/// choose a random thread at each step. The other half let a thread run until one of a few
/// preemptions (PCT).
fn run_some(
    schedules: usize,
    persistence: FailurePersistence,
    test: impl Fn() + Clone + Send + Sync + 'static,
) -> usize {
    let (half, seed) = (schedules / 2, number("SCHEDULES_SEED", 1) as u64);
    let drawn = RandomScheduler::new_from_seed(seed, half);
    let preempted = PctScheduler::new_from_seed(seed, PREEMPTIONS, half);
    run(drawn, persistence.clone(), test.clone()) + run(preempted, persistence, test)
}

/// Runs `test` under the schedules of `scheduler`, and returns how many were run.
fn run(
    scheduler: impl Scheduler + 'static,
    persistence: FailurePersistence,
    test: impl Fn() + Send + Sync + 'static,
) -> usize {
    let mut config = Config::new();
    config.failure_persistence = persistence;
    config.silence_warnings = true;
    config.stack_size = 0x4_0000;
    Runner::new(scheduler, config).run(test)
}

/// Reads a number from an environment variable, or returns `default` if the variable is not set.
fn number(variable: &str, default: usize) -> usize {
    std::env::var(variable).map_or(default, |number| number.parse().unwrap())
}

/// Prints the result of a passing test. It writes to stdout directly, because the test harness
/// would capture `println!`.
fn report(what: &str) {
    let line = format!("{}: {what}\n", std::thread::current().name().unwrap_or("?"));
    std::io::stdout().write_all(line.as_bytes()).unwrap();
}

/// A manual clock, which moves only when a test calls [`Clock::advance`].
#[derive(Default)]
pub(crate) struct Clock {
    now: AtomicU64,
    drawn: AtomicU64,
    waiting: Mutex<Vec<Waker>>,
}

impl Clock {
    pub(crate) fn advance(&self, by: Duration) {
        self.now
            .fetch_add(u64::try_from(by.as_nanos()).unwrap(), Ordering::SeqCst);
        let waiting = std::mem::take(&mut *self.waiting.lock());
        waiting.into_iter().for_each(Waker::wake);
    }
}

/// A handle to a [`Clock`] that several threads share. It supplies a client with time, timers and
/// deterministic "random" numbers.
pub(crate) struct Shared(pub(crate) Arc<Clock>);

impl Env for Shared {
    fn now(&self) -> Moment {
        // The clock does not start at zero, because some code uses zero to mean "never".
        Moment::from_nanos(1_000_000_000 + self.0.now.load(Ordering::SeqCst))
    }

    fn wall_micros(&self) -> u64 {
        self.now().as_nanos() / 1000
    }

    fn random(&self) -> u128 {
        self.0.drawn.fetch_add(1, Ordering::SeqCst).into()
    }

    fn timer(&self) -> Box<dyn Timer> {
        Box::new(ClockTimer(Shared(Arc::clone(&self.0))))
    }
}

struct ClockTimer(Shared);

impl Timer for ClockTimer {
    fn poll_reached(&mut self, at: Moment, cx: &mut Context<'_>) -> Poll<()> {
        // Register the waker before reading the clock, so that no advance is missed.
        self.0.0.waiting.lock().push(cx.waker().clone());
        if self.0.now() < at {
            Poll::Pending
        } else {
            Poll::Ready(())
        }
    }
}

/// Calls `test` with the coordinator and the clock of a single-node client. The node's tasks never
/// run, so the client never connects.
pub(crate) fn with_client(test: impl FnOnce(Arc<Coordinator>, Arc<Clock>)) {
    static SETTINGS: LazyLock<Settings> = LazyLock::new(|| {
        RedlockBuilder::new()
            .nodes(["redis://127.0.0.1:1"])
            .dangerous_no_restart_guard()
            .settings_or_first_error()
            .unwrap()
    });
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .build()
        .unwrap();
    let _entered = runtime.enter();
    let clock = Arc::new(Clock::default());
    test(
        Coordinator::start(
            SETTINGS.clone(),
            Arc::new(Shared(Arc::clone(&clock))),
            &NetworkWithoutWatchdog,
        ),
        clock,
    );
}
