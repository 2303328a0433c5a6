//! The command line of `redlock chaos`.

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use redlock_console::settings::{after_help, assignment};
use redlock_console::{Failure, mask_passwords, output, quote};

use super::fenced_store::Stamping;
use super::judge::Judgement;
use super::report::ReportData;
use super::scenario::{self, BUILT_IN, CLIENTS_MAX, InstanceCount, Scenario};
use super::service::InstanceSource;
use super::target_nodes::NodeSource;

const ABOUT: &str = "\
Subject nodes and clients to faults, and judge what the clients saw

Client processes lock, work, write to a store that checks fencing tokens, and release, while a scenario kills, pauses \
and cuts off nodes and clients. The verdict on what they saw covers exclusion, fencing, losses announced in time, \
progress after healing, keys left behind, and the times when no lock could be acquired.

Give the command of your own service, or name its containers, to test that it uses its locks correctly. The faults of \
clients then hit its instances, and --check judges its data. The scenario \"service\" hits an instance while it holds a \
lock. docs/chaos.md and docs/chaos-service.md have the details.";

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

Your own service, as three processes or as the containers of a Compose project:
  redlock chaos --scenario service --instances 3 \\
      --check ./audit.sh -- ./my-service
  redlock chaos --scenario service --nodes compose:shop \\
      --instances compose:shop/web --check ./audit.sh

Variables of COMMAND:
  REDLOCK_INSTANCE  the number of the instance, from 0
  REDLOCK_NODES     its own links to the nodes
  REDLOCK_...       each setting of the run that is not a default";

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
    pub(super) nodes: String,
    /// Do not ask before containers of others are attacked.
    #[arg(short, long)]
    pub(super) yes: bool,
    /// The name of a ready scenario, or a file; `--list` shows the names.
    #[arg(long, default_value = "random", value_name = "NAME|FILE")]
    pub(super) scenario: String,
    /// List the ready scenarios and exit.
    #[arg(long)]
    pub(super) list: bool,
    /// Duration with faults: 90s or 10m [default: as the scenario says].
    #[arg(long, value_name = "DURATION", value_parser = parse_run_duration)]
    pub(super) duration: Option<Duration>,
    /// Number of clients, each a process [default: as the scenario says].
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..=CLIENTS_MAX as u64))]
    pub(super) clients: Option<u64>,
    /// Seed that decides which fault hits which victim and when [default: random].
    #[arg(long)]
    pub(super) seed: Option<u64>,
    /// Skip one kind of fault, such as `clock-step`; may be repeated. With the same seed, all other faults
    /// stay the same, so that two runs can be compared.
    #[arg(long, value_name = "NEMESIS")]
    pub(super) without: Vec<String>,
    /// Write report.html, report.json, junit.xml, history.jsonl, history.edn and the output of your service
    /// into this directory.
    #[arg(long, value_name = "DIR")]
    pub(super) report: Option<PathBuf>,
    /// Your settings, to see how they behave; `redlock config example` prints all of them.
    #[arg(long, value_name = "FILE")]
    pub(super) config: Option<PathBuf>,
    /// One setting, as `--set ttl=5s`; may be repeated.
    #[arg(long, value_name = "SETTING=VALUE", value_parser = assignment)]
    pub(super) set: Vec<(String, String)>,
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
    pub(super) against_plain: bool,
    /// Print the verdict as one JSON object, as in report.json.
    #[arg(long)]
    pub(super) json: bool,
    /// The instances of your service: a number of copies of COMMAND, or running containers, which are paused,
    /// killed and disconnected [default: as many copies as the scenario says, or one].
    #[arg(long, value_name = "N|compose:PROJECT/SERVICE,...|docker:NAME,...", value_parser = InstanceSource::parse)]
    pub(super) instances: Option<InstanceSource>,
    /// A shell command that checks the invariants of your service. It runs after all faults are healed, while
    /// the instances are still running. An exit code other than 0 is a violation.
    #[arg(long, value_name = "COMMAND", value_parser = parse_shell_command)]
    pub(super) check: Option<String>,
    /// Overrides how the scenario's store uses fencing tokens.
    #[arg(skip)]
    pub(super) stamping: Option<Stamping>,
    /// The command of your service. The faults of clients hit its instances, with all their child processes.
    /// An exit code other than 0 counts as wrong; at the end each instance gets SIGTERM.
    #[arg(last = true, value_name = "COMMAND")]
    pub(super) command: Vec<OsString>,
}

/// Rejects an empty command, such as an unset variable, because that check could not fail.
fn parse_shell_command(text: &str) -> Result<String, String> {
    match text.trim() {
        "" => Err("must be a command".to_owned()),
        _ => Ok(text.to_owned()),
    }
}

fn parse_percent(text: &str) -> Result<f64, String> {
    let percent = text
        .trim_end_matches('%')
        .parse()
        .ok()
        .filter(|percent| (0.0..=100.0).contains(percent));
    percent.ok_or_else(|| "must be a number from 0 to 100".to_owned())
}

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

impl Args {
    /// Returns the number of instances. `containers` are the names that `--instances` selects.
    ///
    /// # Errors
    ///
    /// Fails if `--instances` does not fit the command or the nodes.
    pub(super) fn instance_count(&self, containers: &[String]) -> Result<InstanceCount, Failure> {
        let has_command = !self.command.is_empty();
        match &self.instances {
            None if has_command => Ok(InstanceCount::OfScenario),
            None => Ok(InstanceCount::None),
            Some(InstanceSource::Copies(count)) if has_command => {
                Ok(InstanceCount::Exactly(*count))
            }
            Some(InstanceSource::Copies(_)) => Err(Failure::Usage(
                "--instances N needs the command of your service: --instances 3 -- ./my-service",
            )),
            Some(_) if has_command => Err(Failure::Usage(
                "the instances are either containers or copies of a command, not both",
            )),
            Some(_) if self.nodes == "local" => Err(Failure::Usage(
                "containers cannot reach local nodes; name the nodes that they use, as in --nodes compose:PROJECT",
            )),
            Some(_) => Ok(InstanceCount::Exactly(containers.len())),
        }
    }

    /// Prints the verdict.
    pub(super) fn print_verdict(&self, report_data: ReportData<'_>) -> Result<(), Failure> {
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
    pub(super) fn missed_thresholds(&self, judgement: &Judgement) -> Vec<String> {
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
    pub(super) fn repeat_command(
        &self,
        kind: &NodeSource,
        scenario: &Scenario,
        seed: u64,
    ) -> String {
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
        if let Some(instances) = &self.instances {
            words.push(format!("--instances {}", quote(&instances.as_argument())));
        }
        if let Some(check) = &self.check {
            words.push(format!("--check {}", quote(&mask_passwords(check))));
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
