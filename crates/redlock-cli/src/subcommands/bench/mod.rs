//! `redlock bench`: measures lock latency and throughput on the user's own nodes.

mod load;
mod result;

use std::time::Duration;

use redlock_console::output::Format;
use redlock_console::settings::{NodeArgs, after_help, checked, count, duration_of};
use redlock_console::signals::{ENDING, Signals};
use redlock_console::{Exit, Failure, Report};
use redlock_quorum::{Mutex, Redlock, SettingsError};

use load::LoadGenerator;

use crate::progress;

/// Upper bound of `--tasks`. More tasks would measure this machine instead of the nodes.
const TASKS_MAX: usize = 1000;
/// Upper bound of `--duration`, so that a typo does not put production nodes under load for hours.
const DURATION_MAX: Duration = Duration::from_mins(10);
const DURATION_MIN: Duration = Duration::from_millis(100);

const ABOUT: &str = "\
Measure the latency and throughput of locks on your nodes

Several tasks acquire and release locks as fast as they can. The result shows the latency \
percentiles of both operations, and the throughput in locks per second. The exit code is 1 \
if an operation failed, or if the nodes grant no lock when the time is up. The benchmark uses \
its own keys (redlock-bench:HOST:PID:N) and removes them. As for any lock, the nodes keep their \
fencing tokens for fence_retention. Be careful on production nodes: the benchmark uses all the \
capacity that it can get.";

const EXAMPLES: &str = "\
Examples:
  redlock bench
  redlock bench --tasks 1      latency without concurrent load
  redlock bench --keys same    hand-over of one contended lock
  redlock bench --tasks 64 --duration 30s
  redlock bench --json | jq .lock.p99_ms";

/// The options of `redlock bench`. Has no `Debug`, because URLs hold passwords.
#[derive(clap::Args)]
#[command(about = "Measure the latency and throughput of locks on your nodes", long_about = ABOUT, after_long_help = after_help(EXAMPLES))]
pub(crate) struct Args {
    #[command(flatten)]
    nodes: NodeArgs,
    /// How long to measure, from 100ms to 10m.
    #[arg(long, value_name = "DURATION", default_value = "5s", value_parser = parse_bench_duration)]
    duration: Duration,
    /// Number of concurrent tasks, from 1 to 1000.
    #[arg(long, value_name = "N", default_value_t = 8, value_parser = |text: &str| count(text, TASKS_MAX))]
    tasks: usize,
    /// Which keys the tasks lock.
    #[arg(long, value_enum, default_value_t = Keys::Own)]
    keys: Keys,
    #[command(flatten)]
    format: Format,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
enum Keys {
    /// Each task has its own key, so there is no contention.
    Own,
    /// All tasks contend for one key.
    Same,
}

fn parse_bench_duration(text: &str) -> Result<Duration, String> {
    duration_of(text, DURATION_MIN..=DURATION_MAX, "must be 100ms to 10m")
}

pub(crate) async fn run(args: Args, report: Report) -> Result<Exit, Failure> {
    let Args {
        nodes,
        duration,
        tasks,
        keys,
        format,
    } = args;
    let settings = checked(nodes.builder())?;
    let mut signals = Signals::listen(&ENDING)?;
    let redlock = settings.clone().connect().await;
    let mutexes = create_mutexes(&redlock, tasks, keys)?;
    // Try one lock first: if the nodes grant nothing, there is nothing to measure.
    if let Some(mutex) = mutexes.first() {
        mutex.try_lock().await?.release().await.ok();
    }
    let load = LoadGenerator::start(mutexes)?;
    let ended = tokio::select! {
        () = progress::show_bar_for(duration, report, || format!("{} locks", load.acquired_count())) => None,
        signal = signals.next() => Some(signal),
    };
    let measured = load.stop().await;
    // Waits for the releases that are still in flight.
    redlock.shutdown().await;
    let plan = result::Parameters {
        nodes: settings.nodes(),
        needed: settings.quorum(),
        tasks,
        keys,
    };
    format.print(
        || result::as_json(&measured, plan),
        |medium| result::as_text(&measured, plan, medium),
    )?;
    Ok(match ended {
        Some(signal) => Exit::by_signal(signal),
        None if measured.failure_count() > 0 => Exit::UNCLEAN,
        None => Exit::SUCCESS,
    })
}

/// Creates one mutex for each task.
fn create_mutexes(
    redlock: &Redlock,
    tasks: usize,
    keys: Keys,
) -> Result<Vec<Mutex>, SettingsError> {
    let system = rustix::system::uname();
    let host = system.nodename().to_string_lossy();
    let pid = std::process::id();
    let mutex = |task| {
        let number = match keys {
            Keys::Own => task,
            Keys::Same => 0,
        };
        redlock.mutex(format!("redlock-bench:{host}:{pid}:{number}"))
    };
    (0..tasks).map(mutex).collect()
}
