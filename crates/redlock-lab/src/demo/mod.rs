//! `redlock demo`: a short chaos run for newcomers, in which the clients increment a counter in a
//! shared file.

mod result;
mod scenario;

use std::path::Path;
use std::time::Duration;

use redlock_console::settings::checked;
use redlock_console::signals::{ENDING, Signals};
use redlock_console::{Exit, Failure, Report, clock, output, stderr};
use redlock_quorum::Settings;

use self::result::CounterHistory;
use crate::chaos::event::{COUNTER_RESOURCE, resource_name};
use crate::chaos::judge::{RunVerdict, judge_run};
use crate::chaos::report::ReportData;
use crate::chaos::runner::{IncrementGoal, RunEnd, Setup};
use crate::chaos::scenario::Scenario;
use crate::chaos::shared_counter::Counter;
use crate::chaos::target_nodes::{InstanceRoute, NodeSource};
use crate::chaos::{Run, client_scenario_arguments, open_targets};
use crate::seed;

/// The maximum number of nodes that the library supports.
const NODES_MAX: u64 = 31;
/// The maximum number of workers. Each worker is a client with a connection to every node.
const WORKERS_MAX: u64 = 64;
/// After all nodes have recovered, the workers must make some more increments. The required number
/// is `--sections` divided by this value.
const AFTER_HEALING_DIVISOR: usize = 10;

/// See the lock at work while nodes are killed and paused.
///
/// Starts its own masters. Worker processes read, compute and write one shared file under one lock, while one
/// node is killed, another is paused, and both return. The verdict on the recorded history reports lost
/// updates, holders at the same time, and keys left behind. Needs redis-server or valkey-server; REDIS_SERVER
/// may name it.
#[derive(Debug, clap::Args)]
#[command(after_long_help = "\
Examples:
  redlock demo
  redlock demo --seed 7           the same faults every time
  redlock demo --without-lock     what goes wrong without, and is found
  redlock demo --nodes 3 --workers 20 --json | tail -1 | jq .")]
pub struct Args {
    /// Number of masters.
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u64).range(3..=NODES_MAX))]
    nodes: u64,
    /// Number of workers that contend, each a process.
    #[arg(long, default_value_t = 8, value_parser = clap::value_parser!(u64).range(1..=WORKERS_MAX))]
    workers: u64,
    /// Least number of increments; there are more if the faults take longer.
    #[arg(long, default_value_t = 200, value_parser = clap::value_parser!(u64).range(1..))]
    sections: u64,
    /// Seed that decides which faults hit which node and when [default: random].
    #[arg(long)]
    seed: Option<u64>,
    /// End stdout with one line that holds a JSON object; everything else goes to stderr.
    #[arg(long)]
    json: bool,
    /// Do not lock, to show what then goes wrong and that the verdict finds it.
    #[arg(long)]
    without_lock: bool,
    /// Give up after this many seconds, and say what was waited for.
    #[arg(long, default_value_t = 60, value_parser = clap::value_parser!(u64).range(1..))]
    time_limit: u64,
}

const LIMITATIONS_NOTE: &str = "
It does not prove that a holder can never be too late: a program that is paused between
its last check and its write may write after its lease. docs/safety.md says what remains.
";

const WITHOUT_LOCK_NOTE: &str = "
This was without the lock: what is wrong above is what the lock prevents.
";

const NEXT_STEPS: &str = "
See the checks fail:        redlock demo --without-lock
Break more, and longer:     redlock chaos
Masters to try it with:     redlock dev
Any command under the lock: redlock run --help
";

/// Runs the demo and prints the verdict.
///
/// # Errors
///
/// Fails if the servers or the workers cannot be started. A violation is not an error: it is
/// reported through the exit code.
pub async fn run(args: Args, report: Report) -> Result<Exit, Failure> {
    // Install the signal handlers first, so that a signal during startup still leads to a clean-up.
    let mut signals = Signals::listen(&ENDING)?;
    let started_at = clock::now();
    let seed = args.seed.map_or_else(seed::random_seed, Ok)?;
    let scenario = scenario::draw_scenario(to_usize(args.nodes), to_usize(args.workers), seed);
    let settings = demo_settings(&scenario)?;
    report.notice(args.describe_demo());
    let targets = open_targets(&NodeSource::Local, &scenario, InstanceRoute::Proxied).await?;
    let file = targets
        .data_directory()
        .unwrap_or(Path::new(""))
        .join("counter");
    let counter = Counter::create(&file).map_err(Failure::refused("create the shared file"))?;
    let command = args.repeat_command(seed);
    let run = Run::new(
        NodeSource::Local,
        scenario,
        &settings,
        seed,
        targets,
        command,
    );
    let arguments = (0..run.scenario.clients).map(|worker| {
        let mut arguments = client_scenario_arguments(&run.scenario, worker);
        arguments.extend(["--defaults-alone".into(), "--counter".into()]);
        arguments.push(file.clone().into());
        arguments.extend(args.without_lock.then(|| "--without-lock".into()));
        arguments
    });
    let setup = Setup {
        arguments: arguments.collect(),
        keys: vec![resource_name(COUNTER_RESOURCE)],
        goal: IncrementGoal {
            sections: to_usize(args.sections),
            sections_after_healing: to_usize(args.sections).div_ceil(AFTER_HEALING_DIVISOR),
            limit: Some(Duration::from_secs(args.time_limit)),
        },
        ..Setup::default()
    };
    let (log, ending) = run.execute(setup, &mut signals, report).await?;
    if let RunEnd::Abandoned(signal) = ending {
        return Ok(Exit::by_signal(signal));
    }
    let growth = counter
        .read()
        .map_err(Failure::refused("read the shared file"))?;
    let mut judgement = judge_run(&log, &run.guarantees, &run.scenario);
    let counted = CounterHistory::of(&log, growth);
    counted.add_failures_to(&mut judgement);
    let report_data = ReportData {
        run: &run,
        log: &log,
        judgement: &judgement,
    };
    let text = args.format_result(report_data);
    if args.json {
        stderr::say(text.into_bytes());
        let urls = run.targets.urls_for_client(0);
        let addresses: Vec<String> = urls.iter().map(|url| url.replace("redis://", "")).collect();
        let mut object = counted.as_json(&log, &judgement, &addresses);
        object["seed"] = seed.into();
        object["elapsed_ms"] = (clock::since(started_at).as_millis() as u64).into();
        output::print(&format!("{object}\n"))?;
    } else {
        output::print(&text)?;
    }
    Ok(match (judgement.verdict(), ending) {
        (_, RunEnd::Interrupted(signal) | RunEnd::Abandoned(signal)) => Exit::by_signal(signal),
        (RunVerdict::Clean, RunEnd::Completed) => Exit::SUCCESS,
        (RunVerdict::Inconclusive | RunVerdict::Violated, RunEnd::Completed) => Exit::UNCLEAN,
    })
}

impl Args {
    fn describe_demo(&self) -> String {
        let Self { nodes, workers, .. } = self;
        let lock = if self.without_lock {
            "without a lock"
        } else {
            "under one lock"
        };
        format!(
            "{workers} processes raise one counter in one file, {lock}, while two of {nodes} Redis masters fail and come \
             back"
        )
    }

    /// Returns the command line that repeats the demo with the same faults.
    fn repeat_command(&self, seed: u64) -> String {
        let Self { nodes, workers, .. } = self;
        let mut command = format!("redlock demo --seed {seed}");
        if *nodes != 5 {
            command.push_str(&format!(" --nodes {nodes}"));
        }
        if *workers != 8 {
            command.push_str(&format!(" --workers {workers}"));
        }
        if self.without_lock {
            command.push_str(" --without-lock");
        }
        command
    }

    fn format_result(&self, report_data: ReportData<'_>) -> String {
        let limits = if self.without_lock {
            WITHOUT_LOCK_NOTE
        } else {
            LIMITATIONS_NOTE
        };
        format!("{}{limits}{NEXT_STEPS}", report_data.as_text())
    }
}

/// Returns the demo's settings. Settings from the environment are ignored, because they are meant
/// for other nodes.
fn demo_settings(scenario: &Scenario) -> Result<Settings, Failure> {
    let nodes = (1..=scenario.nodes.len()).map(|node| format!("redis://127.0.0.1:{node}"));
    checked(scenario.client_builder().nodes(nodes))
}

/// Converts a command-line number to `usize`, saturating. Realistic values are far below the limit
/// on any machine.
fn to_usize(number: u64) -> usize {
    usize::try_from(number).unwrap_or(usize::MAX)
}
