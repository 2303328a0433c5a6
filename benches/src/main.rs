//! The main benchmark: compares redlock-quorum with the bare commands on redis-rs (the baseline) and
//! with other crates. `docs/performance.md` has the results.

#![allow(clippy::disallowed_methods, reason = "the rule is for the library")]

mod batch;
mod holders;
mod plan;
mod plot;
mod report;
mod tables;
mod targets;
mod testbed;

use std::collections::BTreeMap;
use std::fs;
use std::io::{IsTerminal as _, Write as _};
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use clap::Parser;
use redlock_bench::Error;
use redlock_bench::sides::Side;
use redlock_quorum::testing::support::Random;
use serde_json::json;

use plan::{Cell, Condition, DEFAULT, Record, Runtime, Section};
use plot::CHARTS;
use report::{Row, of_section, rows};
use tables::{is_in_summary, markdown, results_table};
use targets::Target;
use testbed::{Runtimes, Testbed};

/// Measures the latency, throughput and CPU time of redlock-quorum, the bare commands (the baseline)
/// and other crates, against local Redis servers.
#[derive(Parser)]
#[command(version, about)]
struct Options {
    /// Total duration of the measurement, without the three minutes of the section holders
    #[arg(long, default_value_t = 300, value_parser = clap::value_parser!(u64).range(1..=36_000))]
    seconds: u64,
    /// Seed for the order of the batches
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Measure only this section: tasks, replay, nodes, links, faults, guards, kinds, refusals or holders
    #[arg(long, value_name = "SECTION")]
    only: Option<String>,
    /// Directory for the tables, the charts and results.json
    #[arg(long, value_name = "DIR", default_value = "target/bench")]
    out: PathBuf,
    /// Exit with 1 if a target is missed
    #[arg(long)]
    check: bool,
    /// Run only this implementation for --seconds, for use under a profiler
    #[arg(long, value_name = "SIDE")]
    profile_mode: Option<Side>,
    /// Number of nodes in --profile-mode
    #[arg(long, requires = "profile_mode", default_value_t = 5)]
    nodes: u8,
    /// Number of tasks in --profile-mode
    #[arg(long, requires = "profile_mode", default_value_t = 64)]
    tasks: u16,
    /// Use tokio's current-thread runtime in --profile-mode
    #[arg(long, requires = "profile_mode")]
    current_thread: bool,
}

#[tokio::main]
async fn main() -> Result<ExitCode, Error> {
    let options = Options::parse();
    let runtimes = Runtimes::start()?;
    match options.profile_mode {
        Some(side) => profile(&options, &runtimes, side).await,
        None => measure(&options, &runtimes).await,
    }
}

async fn measure(options: &Options, runtimes: &Runtimes) -> Result<ExitCode, Error> {
    let mut sections = plan::sections();
    if let Some(only) = &options.only {
        sections.retain(|section| section.name == only);
    }
    let has_holders = options
        .only
        .as_ref()
        .is_none_or(|only| only == holders::NAME);
    if sections.is_empty() && !has_holders {
        return Err("--only: no such section".into());
    }
    // Divide the time so that all sections get about the same number of rounds.
    let round: Duration = sections.iter().map(Section::round_duration).sum();
    let rounds = Duration::from_secs(options.seconds).div_duration_f64(round);
    let mut random = Random::new(options.seed);
    let mut records = Vec::new();
    for section in &sections {
        let length = section.round_duration().mul_f64(rounds);
        let measured = section.measure(runtimes, length, &mut random, |round, left| {
            progress(section, round, left);
        });
        records.extend(measured.await?);
    }
    eprintln!();
    let holders = if has_holders {
        Some(holders::measure().await?)
    } else {
        None
    };

    let mut targets = targets::evaluate_targets(&records);
    if options.only.is_some() {
        targets.retain(Target::is_measured);
    }
    let text = write(options, runtimes, &sections, &records, holders, &targets)?;
    print!("{text}");
    eprintln!("\nwritten to {}", options.out.display());
    let is_missed = options.check && !targets.iter().all(Target::is_met);
    Ok(ExitCode::from(u8::from(is_missed)))
}

/// Writes the charts, a summary table for each section, and all results as Markdown and as JSON.
/// Returns the Markdown.
fn write(
    options: &Options,
    runtimes: &Runtimes,
    sections: &[Section],
    records: &[Record],
    holders: Option<String>,
    targets: &[Target],
) -> Result<String, Error> {
    let out = &options.out;
    fs::create_dir_all(out)?;
    for chart in CHARTS {
        let rows = rows(&of_section(records, chart.section));
        if !rows.is_empty() {
            fs::write(out.join(chart.file), chart.draw(&rows))?;
        }
    }
    let server = Testbed::start(DEFAULT, runtimes)?.server()?;
    let mut text = format!(
        "# Results\n\n{server} on this machine, without persistence unless a row says otherwise. \
         Times are per cycle: a lock and its release, or a refused try. Ratios to the baseline are in parentheses.\n"
    );
    let mut figures = BTreeMap::new();
    for Section { name, title, .. } in sections {
        let mut rows = rows(&of_section(records, name));
        text += &format!("\n## {title}\n\n{}", results_table(&rows));
        figures.insert(name, rows.iter().map(Row::json).collect::<Vec<_>>());
        rows.retain(|row| is_in_summary(name, row.cell));
        fs::write(out.join(format!("{name}.md")), results_table(&rows))?;
    }
    if let Some(table) = holders {
        text += &format!("\n## {}\n\n{table}", holders::TITLE);
        fs::write(out.join(holders::NAME).with_extension("md"), table)?;
    }
    let cells = targets.iter().map(Target::cells).collect();
    let table = markdown(&Target::HEAD, cells);
    text += &format!("\n## Targets\n\n{table}");
    fs::write(out.join("targets").with_extension("md"), table)?;
    fs::write(out.join("results").with_extension("md"), &text)?;

    let results = json!({
        "server": server,
        "seed": options.seed,
        "sections": figures,
        "targets": targets.iter().map(Target::json).collect::<Vec<_>>(),
    });
    fs::write(out.join("results.json"), format!("{results:#}\n"))?;
    Ok(text)
}

fn progress(section: &Section, round: usize, left: Duration) {
    let line = format!(
        "{:<8}round {round:>4}, {:>4} s left",
        section.name,
        left.as_secs()
    );
    if std::io::stderr().is_terminal() {
        eprint!("\r{line}");
        let _ = std::io::stderr().flush();
    } else if round == 1 {
        eprintln!("{line}");
    }
}

async fn profile(options: &Options, runtimes: &Runtimes, side: Side) -> Result<ExitCode, Error> {
    let runtime = if options.current_thread {
        Runtime::CurrentThread
    } else {
        Runtime::MultiThread
    };
    let condition = Condition {
        runtime,
        nodes: options.nodes.into(),
        tasks: options.tasks.into(),
        ..DEFAULT
    };
    let mut testbed = Testbed::start(condition, runtimes)?;
    let length = Duration::from_secs(options.seconds);
    let sample = testbed.run(Cell { condition, side }, length).await?;
    println!(
        "{side}: {} cycles, {:.0} per second, median {:?}, p99 {:?}, client CPU {:?}, node CPU {:?}",
        sample.cycles,
        sample.cycles_per_second,
        sample.p50,
        sample.p99,
        sample.cpu,
        sample.node_cpu
    );
    Ok(ExitCode::SUCCESS)
}
