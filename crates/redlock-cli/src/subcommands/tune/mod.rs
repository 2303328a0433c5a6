//! `redlock tune`: measures the nodes, and proposes settings.

mod plot;
mod proposals;
mod result;
pub(crate) mod rules;
mod settings_writer;
mod warnings;

use std::cell::RefCell;
use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use redlock_console::output::Format;
use redlock_console::settings::{NodeArgs, after_help, checked, duration_of};
use redlock_console::{Exit, Failure, Report};
use redlock_quorum::{Redlock, SettingOrigin};

use plot::Plot;
use proposals::{Proposal, duration_setting};
pub(crate) use warnings::warnings;

use crate::node_report::{self, SurveyedNode};
use crate::progress;

const DURATION_MIN: Duration = Duration::from_secs(1);
/// Upper bound of `--duration`. Clock rates vary with temperature, so a longer measurement would
/// not be more accurate.
const DURATION_MAX: Duration = Duration::from_secs(3600);
/// The minimum connect timeout during the measurement, so that nodes that are too distant for the
/// configured timeout are measured too.
const CONNECT_TIMEOUT_MIN: Duration = Duration::from_secs(10);
/// The pause between two surveys, which keeps the load on production nodes low. Each survey sends
/// about sixty small requests.
const PAUSE_BETWEEN_SURVEYS: Duration = Duration::from_millis(100);

const ABOUT: &str = "\
Measure the nodes and recommend settings

Run this on a host of your clients, so that it measures the same network. The command measures \
the latency of votes, by writing to a key of its own, and the clock drift of each node. For each \
setting, it prints the current value, a proposal, the reason and the cost. It also compares the \
possible quorum sizes. It proposes a change only if the current value is unsafe or wasteful, and \
lowers no timeout while a node is unmeasured.

The slowest few samples are ignored, so that a single pause does not change a proposal. A short \
measurement therefore misses rare delays. Before you rely on the result, measure for longer and \
while the nodes are under load.";

const EXAMPLES: &str = "\
Examples:
  redlock tune
  redlock tune --duration 10m --plot votes.svg
  redlock tune --write /etc/redlock.toml       keeps your comments
  redlock tune --check --quiet >/dev/null || echo 'check the settings'
  redlock tune --json | jq '.settings[] | select(.verdict != \"keep\")'";

/// The options of `redlock tune`. Has no `Debug`, because URLs hold passwords.
#[derive(clap::Args)]
#[command(about = "Measure the nodes and recommend settings", long_about = ABOUT, after_long_help = after_help(EXAMPLES))]
pub(crate) struct Args {
    #[command(flatten)]
    nodes: NodeArgs,
    /// How long to measure, from 1s to 1h.
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = parse_tune_duration)]
    duration: Duration,
    /// Read the settings from this file, and write the proposals back into it. This can change
    /// node_timeout, connect_timeout, ttl, max_ttl, clock_drift_factor, clock_drift_floor and quorum.
    #[arg(long, value_name = "FILE")]
    write: Option<PathBuf>,
    /// Exit with code 1 if a current setting is unsafe or wasteful.
    #[arg(long, conflicts_with = "write")]
    check: bool,
    /// Plot the vote latencies and the timeouts in this SVG file.
    #[arg(long, value_name = "FILE")]
    plot: Option<PathBuf>,
    #[command(flatten)]
    format: Format,
}

fn parse_tune_duration(text: &str) -> Result<Duration, String> {
    duration_of(text, DURATION_MIN..=DURATION_MAX, "must be 1s to 1h")
}

pub(crate) async fn run(args: Args, report: Report) -> Result<Exit, Failure> {
    let Args {
        nodes,
        duration,
        write,
        check,
        plot,
        format,
    } = args;
    let builder = nodes.with_file(write.clone()).builder().only_looks();
    let settings = checked(builder.clone())?;
    if settings.changes_nodes() {
        return Err(Failure::Usage(
            "a membership change is in progress (next_nodes is set); run `redlock tune` when it \
             is complete",
        ));
    }
    if let Some(path) = &write {
        settings_writer::check_writable_toml(path)?;
    }
    let in_use = duration_setting(&settings, "connect_timeout");
    let patient = builder
        .clone()
        .connect_timeout(in_use.max(CONNECT_TIMEOUT_MIN));
    let patient = checked(patient)?;
    let redlock = patient.connect().await;
    let nodes = survey_repeatedly(&redlock, settings.node_timeout(), duration, report).await;
    let Some(proposals) = proposals::propose(&settings, &nodes) else {
        let failures = nodes.iter().filter_map(|node| {
            Some(format!(
                "\n  {}: {}",
                node.name,
                node.survey_failure.as_ref()?
            ))
        });
        report.notice(format!(
            "too few nodes answered to evaluate the settings:{}",
            failures.collect::<String>()
        ));
        return Ok(Exit::NO_QUORUM);
    };
    format.print(
        || result::as_json(&settings, &nodes, &proposals),
        |medium| result::as_text(&settings, &nodes, &proposals, medium),
    )?;
    if let Some(path) = plot {
        let plot = Plot::new(&nodes, &proposals).as_svg();
        fs::write(path, plot).map_err(Failure::refused("write the plot"))?;
    }
    let new: Vec<_> = proposals
        .into_iter()
        .filter(Proposal::changes_value)
        .collect();
    if let Some(path) = write {
        // Validate first: a proposal may conflict with a setting that is not tuned, such as
        // `min_validity`.
        let flag = |builder: redlock_quorum::RedlockBuilder, new: &Proposal| {
            builder.flag(
                "the proposal",
                new.setting,
                &new.proposed_value().to_string(),
            )
        };
        checked(new.iter().fold(builder, flag))?;
        settings_writer::write_proposals(&path, &new)?;
        for Proposal {
            setting, origin, ..
        } in &new
        {
            if let SettingOrigin::Environment { .. } | SettingOrigin::Flag { .. } = origin {
                report.notice(format!(
                    "{setting} is also set by {origin}, which overrides the file"
                ));
            }
        }
    }
    Ok(if check && !new.is_empty() {
        Exit::UNCLEAN
    } else {
        Exit::SUCCESS
    })
}

/// Surveys the nodes repeatedly for `duration`, and at least once.
async fn survey_repeatedly(
    redlock: &Redlock,
    node_timeout: Duration,
    duration: Duration,
    report: Report,
) -> Vec<SurveyedNode> {
    let nodes = RefCell::new(Vec::new());
    let survey = async || {
        let surveys = redlock.survey().await;
        node_report::add_surveys(&mut nodes.borrow_mut(), &surveys, node_timeout);
    };
    let measuring = async {
        loop {
            survey().await;
            tokio::time::sleep(PAUSE_BETWEEN_SURVEYS).await;
        }
    };
    let done = || {
        let nodes = nodes.borrow();
        let votes = nodes.iter().map(|node| node.vote_latency_samples().len());
        format!("{} samples per node", votes.min().unwrap_or(0))
    };
    tokio::select! {
        () = progress::show_bar_for(duration, report, done) => {}
        () = measuring => {}
    }
    if nodes.borrow().is_empty() {
        survey().await;
    }
    nodes.into_inner()
}
