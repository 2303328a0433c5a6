//! A batch: one short measurement of one side (a lock implementation), with a fixed number of tasks
//! on one set of nodes.

use std::time::{Duration, Instant};

use redlock_bench::sides::{Call, Locker};
use redlock_bench::{Error, cpu_time};
use redlock_console::output::percentile;

/// The number of initial cycles of each task that are excluded from the latencies. The previous
/// batch measured another side, so the caches are cold.
const WARM_UP: usize = 3;

/// The measurements of one batch.
#[derive(Clone, Copy)]
pub(crate) struct Sample {
    pub(crate) p50: Duration,
    pub(crate) p99: Duration,
    pub(crate) cycles_per_second: f64,
    /// The CPU time of this process per cycle.
    pub(crate) cpu: Duration,
    /// The CPU time of one node per cycle, which the testbed fills in; zero if it is not measured.
    pub(crate) node_cpu: Duration,
    /// How many acquisitions and releases reach a node at once, which the testbed fills in too.
    pub(crate) calls_per_write: f64,
    pub(crate) cycles: usize,
    /// The number of cycles that ended with an error.
    pub(crate) failed: usize,
    /// How long the batch took.
    pub(crate) took: Duration,
}

/// Repeats `call` for `length`, with one task per name, so the tasks do not compete.
/// As in a service, the tasks are spawned on the runtime. Each task completes at least one cycle.
pub(crate) async fn run(
    side: Locker,
    call: Call,
    names: Vec<String>,
    length: Duration,
) -> Result<Sample, Error> {
    let started = Instant::now();
    let cpu = cpu_time();
    let end = started + length;
    let mut tasks = Vec::new();
    for name in names {
        let side = side.clone();
        tasks.push(tokio::spawn(async move {
            cycles(&side, call, &name, end).await
        }));
    }
    let mut all = TaskResults::default();
    for task in tasks {
        let done = task.await?;
        all.warm += done.warm;
        all.failed += done.failed;
        all.counted.extend(done.counted);
        all.error = all.error.or(done.error);
    }
    if let Some(error) = all.error {
        eprintln!("\na cycle failed: {error}");
    }
    let took = started.elapsed();
    let cpu = cpu_time() - cpu;
    let cycles = all.counted.len() + all.warm;
    Ok(Sample {
        p50: percentile(all.counted.iter().copied(), 50).unwrap_or_default(),
        p99: percentile(all.counted, 99).unwrap_or_default(),
        cycles_per_second: cycles as f64 / took.as_secs_f64(),
        cpu: cpu.div_f64(cycles as f64),
        node_cpu: Duration::ZERO,
        calls_per_write: 0.0,
        cycles,
        failed: all.failed,
        took,
    })
}

/// The results of one task of a batch, or the sum over all tasks.
#[derive(Default)]
struct TaskResults {
    /// The duration of each cycle after the warm-up.
    counted: Vec<Duration>,
    warm: usize,
    failed: usize,
    /// The error of one failed cycle, as an example.
    error: Option<Error>,
}

async fn cycles(side: &Locker, call: Call, name: &str, end: Instant) -> TaskResults {
    let mut done = TaskResults::default();
    let mut last = Instant::now();
    loop {
        let result = match call {
            Call::Cycle => side.cycle(name).await,
            Call::RefusedTry => side.refused_try(name).await,
        };
        if let Err(error) = result {
            done.failed += 1;
            done.error = Some(error);
        }
        let now = Instant::now();
        // A slow side may complete only one cycle. That cycle is measured, and not treated as
        // warm-up.
        if done.warm < WARM_UP && now < end {
            done.warm += 1;
        } else {
            done.counted.push(now - last);
        }
        last = now;
        if now >= end {
            return done;
        }
    }
}
