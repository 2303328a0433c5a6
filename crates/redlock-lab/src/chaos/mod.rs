//! `redlock chaos`: runs real client processes against real nodes, injects faults, and reports a
//! verdict and a timeline.

mod against_plain;
pub mod client;
mod client_processes;
pub(crate) mod event;
mod event_writer;
pub(crate) mod fenced_store;
pub(crate) mod judge;
mod leftover_keys;
pub(crate) mod plan;
mod progress;
pub(crate) mod report;
pub(crate) mod run_log;
pub(crate) mod runner;
pub(crate) mod scenario;
pub(crate) mod shared_counter;
pub(crate) mod target_nodes;
mod user_program;
mod workload;

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::path::PathBuf;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use redlock_console::question::{Answer, ask, check_terminal};
use redlock_console::settings::{after_help, assignment, checked, file_of_environment};
use redlock_console::signals::{ENDING, Signals};
use redlock_console::{Exit, Failure, Report, clock, mask_passwords, output, quote};
use redlock_quorum::{NodeFailure, NodeOptions, RedlockBuilder};

use self::fenced_store::FencedStore;
use self::judge::{Guarantees, Judgement, RunVerdict, judge_run};
use self::progress::Progress;
use self::report::ReportData;
use self::run_log::RunLog;
use self::runner::{RunEnd, Runner, Setup};
use self::scenario::{BUILT_IN, CLIENTS_MAX, Overrides, Scenario};
use self::target_nodes::{NodeSource, Targets};
use self::user_program::Program;

const ABOUT: &str = "\
Subject nodes and clients to faults, and judge what the clients saw

Client processes lock, work, write to a store that checks fencing tokens, and release, while a scenario kills, pauses \
and cuts off nodes and clients. The verdict on what they saw covers exclusion, fencing, losses announced in time, \
progress after healing, keys left behind, and the times when no lock could be acquired.";

const EXAMPLES: &str = "\
Examples:
  redlock chaos --list
  redlock chaos --duration 1m --report /tmp/report
  redlock chaos --scenario majority-outage --config redlock.toml
  redlock chaos --nodes docker:redis-a,redis-b,redis-c
  redlock chaos --nodes docker --seed 7 --json | jq .verdict
  redlock chaos --scenario clocks-in-turn --seed 7 --without clock-step
  redlock chaos --scenario paused-writer --against-plain
  redlock chaos --min-availability 99 --max-gap 15s
  redlock chaos -- ./my-service --port 8080";

/// The options of `redlock chaos`. Has no `Debug`, because URLs hold passwords.
#[derive(Clone, clap::Args)]
#[command(about = "Subject nodes and clients to faults, and judge what clients saw", long_about = ABOUT, after_long_help = after_help_text())]
pub struct Args {
    /// `local` starts its own masters. `docker` uses the containers of `make docker-up`; `docker:NAME,NAME`
    /// and `compose:PROJECT` those of anybody, which are killed, restarted and paused, and keep their data. A
    /// comma-separated list of URLs uses nodes that somebody else runs: their network is disturbed, the nodes
    /// themselves are not.
    #[arg(
        long,
        default_value = "local",
        value_name = "local|docker|docker:NAME,...|compose:PROJECT|URL,..."
    )]
    nodes: String,
    /// Do not ask before containers of others are attacked.
    #[arg(short, long)]
    yes: bool,
    /// The name of a ready scenario, or a file; `--list` shows the names.
    #[arg(long, default_value = "random", value_name = "NAME|FILE")]
    scenario: String,
    /// List the ready scenarios and exit.
    #[arg(long)]
    list: bool,
    /// Duration with faults: 90s or 10m [default: as the scenario says].
    #[arg(long, value_name = "DURATION", value_parser = parse_run_duration)]
    duration: Option<Duration>,
    /// Number of clients, each a process [default: as the scenario says].
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..=CLIENTS_MAX as u64))]
    clients: Option<u64>,
    /// Seed that decides which fault hits which victim and when [default: random].
    #[arg(long)]
    seed: Option<u64>,
    /// Leave out the faults that the scenario calls so, to compare. The seed decides the same of all others;
    /// may be repeated.
    #[arg(long, value_name = "NEMESIS")]
    without: Vec<String>,
    /// Write report.html, report.json, junit.xml, history.jsonl and history.edn into this directory.
    #[arg(long, value_name = "DIR")]
    report: Option<PathBuf>,
    /// Your settings, to see how they behave; `redlock config example` prints all of them.
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// One setting, as `--set ttl=5s`; may be repeated.
    #[arg(long, value_name = "SETTING=VALUE", value_parser = assignment)]
    set: Vec<(String, String)>,
    /// Count it as wrong if locks were available for a smaller part of the time, in percent.
    #[arg(long, value_name = "PERCENT", value_parser = parse_percent)]
    min_availability: Option<f64>,
    /// Count it as wrong if a lock that was wanted could not be had for longer.
    #[arg(long, value_name = "DURATION", value_parser = humantime::parse_duration)]
    max_gap: Option<Duration>,
    /// Play the scenario twice with one seed, for a plain Redlock and for this library, and print both
    /// verdicts beside each other. The plain one has no restart guard, no clock guard, and a store that
    /// checks no fencing token. The exit code is this library's.
    #[arg(long)]
    against_plain: bool,
    /// Print the verdict as one JSON object, as in report.json.
    #[arg(long)]
    json: bool,
    /// Your own program, which runs from the first fault to the end, beside the clients. REDLOCK_NODES leads
    /// it to the nodes, through proxies of its own where links are disturbed. An exit code other than 0
    /// counts as wrong; at the end it gets SIGTERM.
    #[arg(last = true, value_name = "COMMAND")]
    command: Vec<OsString>,
}

fn parse_percent(text: &str) -> Result<f64, String> {
    let percent = text
        .trim_end_matches('%')
        .parse()
        .ok()
        .filter(|percent| (0.0..=100.0).contains(percent));
    percent.ok_or_else(|| "must be a number from 0 to 100".to_owned())
}

/// How often the nodes are polled for locks left by an earlier run.
const EARLIER_LOCKS_INTERVAL: Duration = Duration::from_millis(250);
/// How long to wait for the locks of an earlier run to expire: longer than the default TTL.
const EARLIER_LOCKS_TIMEOUT: Duration = Duration::from_secs(30);

fn parse_run_duration(text: &str) -> Result<Duration, String> {
    humantime::parse_duration(text)
        .map_err(|error| error.to_string())
        .and_then(scenario::check_duration)
}

fn after_help_text() -> String {
    let ready = BUILT_IN.map(|(name, _)| name).join(", ");
    after_help(&format!(
        "{EXAMPLES}\n\nReady scenarios: {ready}.\nAll other sources override the settings of a scenario."
    ))
}

/// Runs the scenario and prints the verdict.
///
/// # Errors
///
/// Fails if the scenario or the settings are invalid, or if the run cannot start. A violation is
/// not an error: it is reported through the exit code.
pub async fn run(mut args: Args, report: Report) -> Result<Exit, Failure> {
    if args.list {
        return print_built_in_scenarios();
    }
    args.config = args.config.or_else(file_of_environment);
    if args.against_plain {
        return against_plain::run_comparison(args, report).await;
    }
    run_once(&args, FencedStore::default(), report, |report_data| {
        args.print_verdict(report_data)
    })
    .await
}

/// Runs the scenario once, writes the report files, and passes the results to the callback
/// `on_result`. The callback is not called if the run was declined or abandoned.
async fn run_once(
    args: &Args,
    store: FencedStore,
    report: Report,
    on_result: impl FnOnce(ReportData<'_>) -> Result<(), Failure>,
) -> Result<Exit, Failure> {
    // Install the signal handlers first, so that a signal during startup still leads to a clean-up.
    let mut signals = Signals::listen(&ENDING)?;
    let seed = args.seed.map_or_else(crate::seed::random_seed, Ok)?;
    let kind = NodeSource::parse(&args.nodes)?;
    let given = Overrides {
        nodes: kind.node_names().or_else(|| node_names_from_config(args)),
        clients: args
            .clients
            .map(|clients| usize::try_from(clients).unwrap_or(1)),
        duration: args.duration,
        without: args.without.clone(),
    };
    let mut scenario = Scenario::load(&args.scenario, &given)?;
    let mut builder = self::placeholder_settings_builder(args, &kind, &scenario);
    let mistakes = builder.clone().settings().err();
    if mistakes.iter().flatten().any(|one| one.setting() == "ttl") {
        // The user's `ttl` may exceed the scenario's `max_ttl`, which is set low to keep
        // quarantines short. Try again without that `max_ttl`.
        let settings = &mut scenario.settings;
        settings.retain(|assignment| assignment.setting != "max_ttl");
        builder = self::placeholder_settings_builder(args, &kind, &scenario);
    }
    let settings = checked(builder.clone())?;
    if let NodeSource::Containers(names) = &kind
        && !args.yes
        && confirm_container_faults(names, scenario.duration).await? == Answer::No
    {
        report.notice("nothing was attacked");
        return Ok(Exit::UNCLEAN);
    }
    let targets = open_targets(&kind, &scenario, usize::from(!args.command.is_empty())).await?;
    for dropped in targets.remove_unsupported_faults(&mut scenario)? {
        report.notice(format_args!("left out: {dropped}"));
    }
    if kind != NodeSource::Local {
        warn_of_unusable_nodes(builder, &scenario, &targets, report).await;
    }
    let command = args.repeat_command(&kind, &scenario, seed);
    let run = Run::new(kind, scenario, &settings, seed, targets, command);
    let mut setup = args.prepare_setup(&run)?;
    setup.earlier_values = tokio::select! {
        former = run.wait_for_earlier_locks_to_expire(&setup.keys, report) => former,
        signal = signals.next() => return Ok(Exit::by_signal(signal)),
    };
    let (log, ending) = run.execute(setup, store, &mut signals, report).await?;
    if let RunEnd::Abandoned(signal) = ending {
        return Ok(Exit::by_signal(signal));
    }
    let mut judgement = judge_run(&log, &run.guarantees, &run.scenario);
    judgement
        .failures
        .extend(args.missed_thresholds(&judgement));
    let report_data = ReportData {
        run: &run,
        log: &log,
        judgement: &judgement,
    };
    let written = args
        .report
        .as_ref()
        .map(|directory| report_data.write_files(directory));
    // Report the verdict even if the files could not be written, for example on a full disk.
    on_result(report_data)?;
    written
        .transpose()
        .map_err(Failure::refused("write the report"))?;
    Ok(match (judgement.verdict(), ending) {
        (RunVerdict::Violated, _) => Exit::UNCLEAN,
        (_, RunEnd::Interrupted(signal) | RunEnd::Abandoned(signal)) => Exit::by_signal(signal),
        (RunVerdict::Clean, RunEnd::Completed) => Exit::SUCCESS,
        (RunVerdict::Inconclusive, RunEnd::Completed) => Exit::INCONCLUSIVE,
    })
}

async fn confirm_container_faults(names: &[String], duration: Duration) -> Result<Answer, Failure> {
    check_terminal()?;
    let duration = output::setting(duration);
    let question = format!(
        "These containers will be killed, restarted and paused for {duration}, and get locks whose names begin with \
         chaos:\n  {}\nAttack them? [y/N] ",
        names.join("\n  ")
    );
    ask(question).await
}

/// Warns before the run about nodes that cannot vote, such as replicas. Clients would wait for
/// these nodes until the run times out.
async fn warn_of_unusable_nodes(
    builder: RedlockBuilder,
    scenario: &Scenario,
    targets: &Targets,
    report: Report,
) {
    let named = targets.urls_for_client(0).into_iter().zip(&scenario.nodes);
    let nodes = named.map(|(url, name)| NodeOptions::new(url).name(name));
    // An invalid node name or URL is reported later by the clients.
    let Ok(redlock) = builder.nodes(nodes).only_looks().connect().await else {
        return;
    };
    for node in redlock.nodes() {
        match node.failure() {
            None | Some(NodeFailure::Quarantined { .. } | NodeFailure::NotObserved) => {}
            Some(failure) => report.notice(format_args!("{} has no vote: {failure}", node.name())),
        }
    }
}

/// Starts or attaches to the nodes of a run. Uses a blocking thread, because starting servers
/// blocks.
///
/// `programs` is the number of user programs. Like a client, each program needs its own route to
/// the nodes.
pub(crate) async fn open_targets(
    kind: &NodeSource,
    scenario: &Scenario,
    programs: usize,
) -> Result<Arc<Targets>, Failure> {
    let (kind, scenario, ways) = (kind.clone(), scenario.clone(), scenario.clients + programs);
    if ways > CLIENTS_MAX {
        return Err(Failure::Usage(
            "beside a program of yours there may be at most 63 clients",
        ));
    }
    let opened = tokio::task::spawn_blocking(move || Targets::open(&kind, &scenario, ways)).await;
    opened
        .map_err(|panic| Failure::Internal(panic.to_string()))?
        .map(Arc::new)
}

/// The fixed inputs of a run: its scenario, seed, nodes and settings.
pub(crate) struct Run {
    pub(crate) node_source: NodeSource,
    pub(crate) scenario: Scenario,
    pub(crate) seed: u64,
    pub(crate) targets: Arc<Targets>,
    pub(crate) guarantees: Guarantees,
    /// The settings that differ from the defaults, except the node list.
    settings: Vec<(String, String)>,
    /// The command line that repeats the run, with passwords removed.
    pub(crate) command: String,
}

impl Run {
    pub(crate) fn new(
        kind: NodeSource,
        scenario: Scenario,
        settings: &redlock_quorum::Settings,
        seed: u64,
        targets: Arc<Targets>,
        command: String,
    ) -> Self {
        let longest = scenario.work.hold.max(scenario.work.long_hold);
        Self {
            guarantees: Guarantees::of(settings, longest),
            settings: explicit_settings(settings),
            node_source: kind,
            scenario,
            seed,
            targets,
            command,
        }
    }

    /// Executes the run. Whatever its outcome, the nodes are healed and the clients are shut down
    /// cleanly, unless a second signal arrives.
    pub(crate) async fn execute(
        &self,
        setup: Setup,
        store: FencedStore,
        signals: &mut Signals,
        report: Report,
    ) -> Result<(RunLog, RunEnd), Failure> {
        let progress = Progress::new(report, self.scenario.duration);
        let mut runner = Runner::new(self, setup, progress);
        runner.log.store = store;
        let mut outcome = runner.run_fault_phase(signals).await;
        let abandoned = {
            let mut closing = pin!(runner.finish_run());
            loop {
                tokio::select! {
                    () = &mut closing => break None,
                    signal = signals.next() => match outcome {
                        // The first signal arrived during the clean-up. Only a second one aborts
                        // the clean-up.
                        Ok(RunEnd::Completed) => outcome = Ok(RunEnd::Interrupted(signal)),
                        _ => break Some(signal),
                    },
                }
            }
        };
        if let Some(signal) = abandoned {
            report.notice(
                "interrupted again: there is no verdict, and nodes that are not local may not be healed",
            );
            return Ok((runner.log, RunEnd::Abandoned(signal)));
        }
        let ending = outcome?;
        if let RunEnd::Interrupted(_) = ending {
            report.notice("interrupted: the verdict covers the time until now");
        }
        Ok((runner.log, ending))
    }

    /// Waits until the locks left by an earlier, killed run have expired, because they would block
    /// this run's clients. Returns the values of the keys that outlast the wait, so that they are
    /// not counted as leaks of this run.
    async fn wait_for_earlier_locks_to_expire(
        &self,
        keys: &[String],
        report: Report,
    ) -> BTreeSet<String> {
        let began = clock::now();
        let mut is_told = false;
        loop {
            let nodes = (0..self.targets.node_count()).collect();
            let found = match self.node_source {
                NodeSource::Local => return BTreeSet::new(),
                NodeSource::Docker | NodeSource::Containers(_) | NodeSource::Urls(_) => {
                    target_nodes::read_keys(&self.targets, nodes, keys.to_vec()).await
                }
            };
            // An unresponsive node is reported later by the clients.
            let found = found.unwrap_or_default();
            if found.is_empty() || clock::since(began) >= EARLIER_LOCKS_TIMEOUT {
                return found.into_iter().map(|key| key.value).collect();
            }
            if !std::mem::replace(&mut is_told, true) {
                report.notice("waiting until the locks of a former run have expired");
            }
            tokio::time::sleep(EARLIER_LOCKS_INTERVAL).await;
        }
    }
}

impl Args {
    fn prepare_setup(&self, run: &Run) -> Result<Setup, Failure> {
        let clients = run.scenario.clients;
        let arguments = (0..clients).map(|client| self.client_arguments(run, client));
        let mut setup = Setup {
            arguments: arguments.collect(),
            keys: lock_keys(&run.guarantees.key_prefix, run.scenario.work),
            ..Setup::default()
        };
        if let Some(directory) = &self.report {
            std::fs::create_dir_all(directory)
                .map_err(Failure::refused("create the report's directory"))?;
            setup.history = Some(directory.join("history.jsonl"));
        }
        if !self.command.is_empty() {
            setup.program = Some(Program::new(
                self.command.clone(),
                run.targets.urls_for_client(clients),
            ));
        }
        Ok(setup)
    }

    /// Returns the command-line arguments of one client process.
    fn client_arguments(&self, run: &Run, client: usize) -> Vec<OsString> {
        let mut arguments = client_scenario_arguments(&run.scenario, client);
        if let Some(file) = &self.config {
            arguments.extend(["--config".into(), file.into()]);
        }
        for (setting, value) in &self.set {
            arguments.extend(["--set".into(), format!("{setting}={value}").into()]);
        }
        arguments
    }

    /// Prints the verdict.
    fn print_verdict(&self, report_data: ReportData<'_>) -> Result<(), Failure> {
        if self.json {
            return output::print_json(&report_data.as_json());
        }
        output::print(&report_data.as_text())?;
        match &self.report {
            Some(directory) => output::print(&format!(
                "report: {}\n",
                directory.join("report.html").display()
            )),
            None => Ok(()),
        }
    }

    /// Describes the user's thresholds (`--min-availability`, `--max-gap`) that the run missed. A
    /// missed threshold fails the run even if the lock kept all of its guarantees.
    fn missed_thresholds(&self, judgement: &Judgement) -> Vec<String> {
        let share = judgement.availability.share * 100.0;
        let gap = judgement.availability.longest_gap();
        let mut missed = Vec::new();
        if let Some(least) = self.min_availability
            && share < least
        {
            missed.push(format!(
                "locks were available {share:.2} % of the time, and --min-availability is {least} %"
            ));
        }
        if let Some(most) = self.max_gap
            && gap > most
        {
            missed.push(format!(
                "the longest gap was {:.1} s, and --max-gap is {}",
                gap.as_secs_f64(),
                output::setting(most)
            ));
        }
        missed
    }

    /// Returns the command line that repeats the run, with passwords removed.
    fn repeat_command(&self, kind: &NodeSource, scenario: &Scenario, seed: u64) -> String {
        let nodes = match kind {
            NodeSource::Local => "local".to_owned(),
            NodeSource::Docker => "docker".to_owned(),
            NodeSource::Containers(names) => format!("docker:{}", names.join(",")),
            NodeSource::Urls(_) => format!("redis://{}", scenario.nodes.join(",redis://")),
        };
        let compact = |duration| output::setting(duration).replace(' ', "");
        let mut words: Vec<String> = [
            "redlock chaos --nodes".to_owned(),
            quote(&nodes),
            "--scenario".to_owned(),
            quote(&self.scenario),
            format!("--duration {}", compact(scenario.duration)),
            format!("--clients {} --seed {seed}", scenario.clients),
        ]
        .into();
        if let Some(file) = &self.config {
            words.push(format!("--config {}", quote(&file.to_string_lossy())));
        }
        for nemesis in &self.without {
            words.push(format!("--without {}", quote(nemesis)));
        }
        for (setting, value) in &self.set {
            let given = mask_passwords(&format!("{setting}={value}"));
            words.push(format!("--set {}", quote(&given)));
        }
        if let Some(least) = self.min_availability {
            words.push(format!("--min-availability {least}"));
        }
        if let Some(most) = self.max_gap {
            words.push(format!("--max-gap {}", compact(most)));
        }
        if !self.command.is_empty() {
            words.push("--".to_owned());
        }
        for word in &self.command {
            words.push(quote(&mask_passwords(&word.to_string_lossy())));
        }
        words.join(" ")
    }
}

/// Returns the command-line arguments that pass the scenario's settings, node names and workload to
/// a client process.
pub(crate) fn client_scenario_arguments(scenario: &Scenario, client: usize) -> Vec<OsString> {
    let mut arguments: Vec<OsString> = Vec::new();
    for scenario::SettingAssignment { setting, value, .. } in &scenario.settings {
        arguments.extend(["--default".into(), format!("{setting}={value}").into()]);
    }
    for name in &scenario.nodes {
        // The node names determine which node hosts a wait queue. All clients therefore use the
        // same names, even if they reach the nodes through different proxies.
        arguments.extend(["--name".into(), name.replace(' ', "-").into()]);
    }
    let jobs = scenario.work.jobs.min(scenario.clients / 2);
    if client >= scenario.clients - jobs {
        arguments.push("--is-job".into());
    }
    // Serialization cannot fail: `Workload` contains only numbers and durations.
    let work = serde_json::to_string(&scenario.work).unwrap_or_default();
    arguments.extend(["--work".into(), work.into()]);
    arguments
}

/// Returns a builder with the clients' settings. It has the right number of nodes but placeholder
/// URLs, because the nodes are started only after the settings have been validated.
fn placeholder_settings_builder(
    args: &Args,
    kind: &NodeSource,
    scenario: &Scenario,
) -> RedlockBuilder {
    let url = |node: usize| match kind {
        // Validation rejects TLS settings unless some node uses TLS. The containers may use it, so
        // make one placeholder a TLS URL.
        NodeSource::Containers(_) if node == 1 => "rediss://127.0.0.1:1".to_owned(),
        NodeSource::Containers(_)
        | NodeSource::Local
        | NodeSource::Docker
        | NodeSource::Urls(_) => {
            format!("redis://127.0.0.1:{node}")
        }
    };
    let nodes: Vec<String> = (1..=scenario.nodes.len()).map(url).collect();
    let mut builder = scenario.client_builder();
    if let Some(file) = &args.config {
        builder = builder.file(file);
    }
    builder = builder
        .environment()
        .flag("--nodes", "nodes", &nodes.join(","));
    for (setting, value) in &args.set {
        builder = builder.flag(&format!("--set {setting}"), setting, value);
    }
    builder.next_nodes([] as [NodeOptions; 0])
}

/// Returns names for the local nodes to start, one for each node in the `--config` file. Returns
/// `None` without a valid file. The nodes listed in the file are never contacted.
fn node_names_from_config(args: &Args) -> Option<Vec<String>> {
    // Errors in the file are reported later, together with those of all other settings.
    let settings = redlock_quorum::Redlock::builder()
        .file(args.config.as_ref()?)
        .next_nodes([] as [NodeOptions; 0])
        .settings()
        .ok()?;
    Some(
        (0..settings.nodes())
            .map(scenario::local_node_name)
            .collect(),
    )
}

/// Returns the settings that were set explicitly, for the report. The node list is omitted because
/// the report shows it elsewhere. The library masks passwords.
fn explicit_settings(settings: &redlock_quorum::Settings) -> Vec<(String, String)> {
    let chosen = settings.effective().filter(|(setting, _, place)| {
        **place != redlock_quorum::SettingOrigin::Default && setting.name() != "nodes"
    });
    chosen
        .map(|(setting, value, _)| (setting.name().to_owned(), value))
        .collect()
}

fn print_built_in_scenarios() -> Result<Exit, Failure> {
    let mut text = String::new();
    for (name, _) in BUILT_IN {
        let Scenario { about, .. } = Scenario::load(name, &Overrides::default())?;
        text.push_str(&format!("{name:20}{about}\n"));
    }
    output::print(&text)?;
    Ok(Exit::SUCCESS)
}

fn lock_keys(prefix: &str, work: scenario::Workload) -> Vec<String> {
    let long = (event::FIRST_LONG_RESOURCE..).take(work.long_resources);
    let all = (0..work.resources)
        .chain(long)
        .chain([event::ELECTION_RESOURCE]);
    let slots = (0..work.slots).map(|slot| {
        format!(
            "redlock-quorum:slot:{slot}:{prefix}{}",
            event::resource_name(event::SEMAPHORE_RESOURCE)
        )
    });
    all.map(|resource| format!("{prefix}{}", event::resource_name(resource)))
        .chain(slots)
        .collect()
}
