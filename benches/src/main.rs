//! The main benchmark: compares redlock-quorum with a minimal implementation on redis-rs (the
//! "floor") and with other crates. See README.md.

#![allow(clippy::disallowed_methods, reason = "the rule is for the library")]

mod batch;
mod plan;
mod plot;
mod report;
mod targets;
mod testbed;

use std::collections::BTreeMap;
use std::fs;
use std::io::{IsTerminal as _, Write as _};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use clap::Parser;
use redlock_bench::Error;
use redlock_bench::sides::Side;
use redlock_quorum::testing::support::Random;
use rustix::system::uname;
use serde_json::json;

use plan::{BASELINE, Cell, Condition, Record, Runtime, Section};
use plot::CHARTS;
use report::{Row, of_section, rows, table};
use targets::Target;
use testbed::{Runtimes, Testbed};

/// Latency, throughput and CPU of redlock-quorum, its floor and other crates, interleaved, against local
/// masters.
#[derive(Parser)]
#[command(version, about)]
struct Options {
    /// How long to measure in all
    #[arg(long, default_value_t = 300, value_parser = clap::value_parser!(u64).range(1..=36_000))]
    seconds: u64,
    /// Order of the batches
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Measure only this section: tasks, nodes, links, faults, guards or kinds
    #[arg(long, value_name = "SECTION")]
    only: Option<String>,
    /// Where to write RESULTS.md, results.json and the plots; `benches` for those that are kept
    #[arg(long, value_name = "DIR", default_value = "target/bench")]
    out: PathBuf,
    /// Exit with 1 when a bar is missed
    #[arg(long)]
    check: bool,
    /// Only run the cycles of one side for --seconds, for a profiler to look at
    #[arg(long, value_name = "SIDE")]
    profile_mode: Option<Side>,
    /// Tasks of --profile-mode
    #[arg(long, requires = "profile_mode", default_value_t = 64)]
    tasks: u16,
    /// Let --profile-mode use tokio's current-thread runtime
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
    if sections.is_empty() {
        return Err("--only: no such section".into());
    }
    let length = Duration::from_secs(options.seconds) / u32::try_from(sections.len())?;
    let mut random = Random::new(options.seed);
    let mut records = Vec::new();
    for section in &sections {
        let measured = section.measure(runtimes, length, &mut random, |round, left| {
            progress(section, round, left);
        });
        records.extend(measured.await?);
    }
    eprintln!();

    let bars = targets::evaluate_targets(&records);
    let text = write(options, runtimes, &sections, &records, &bars)?;
    print!("{text}");
    eprintln!("\nwritten to {}", options.out.display());
    let is_missed = options.check && !bars.iter().all(Target::is_met);
    Ok(ExitCode::from(u8::from(is_missed)))
}

/// Writes RESULTS.md, its plots and results.json. Returns the Markdown text.
fn write(
    options: &Options,
    runtimes: &Runtimes,
    sections: &[Section],
    records: &[Record],
    bars: &[Target],
) -> Result<String, Error> {
    let machine = machine()?;
    let server = Testbed::start(BASELINE, runtimes)?.server()?;
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let command = format!("make bench ARGS=\"{}\"", arguments.join(" "));
    let seed = options.seed;
    let mut text = format!(
        "# Results\n\nThe program wrote this file; README.md says what the figures mean.\n\n- machine: {machine}\n- \
         servers: {server}, on the same machine, volatile\n- command: `{command}`, seed {seed}\n"
    );
    fs::create_dir_all(&options.out)?;
    for chart in CHARTS {
        let rows = rows(&of_section(records, chart.section));
        if !rows.is_empty() {
            let name = chart.name;
            fs::write(
                options.out.join(name).with_extension("svg"),
                chart.draw(&rows),
            )?;
            text += &format!("\n![{name}]({name}.svg)\n");
        }
    }
    let mut figures = BTreeMap::new();
    for section in sections {
        let rows = rows(&of_section(records, section.name));
        let cells = rows.iter().map(Row::cells).collect();
        text += &format!("\n## {}\n\n{}", section.title, table(&Row::HEAD, cells));
        figures.insert(section.name, rows.iter().map(Row::json).collect::<Vec<_>>());
    }
    let cells = bars.iter().map(Target::cells).collect();
    text += &format!("\n## Bars\n\n{}", table(&["", "ratio", "bar", ""], cells));
    let counts = fs::read(Path::new(env!("CARGO_MANIFEST_DIR")).join("counts.json"))?;
    let counts: Counts = serde_json::from_slice(&counts)?;
    text += &format!(
        "\n## Counts for each cycle\n\nFrom `make counts`.\n\n{}",
        counts_table(&counts)
    );
    fs::write(options.out.join("RESULTS.md"), &text)?;

    let results = json!({
        "machine": machine, "server": server, "command": command, "seed": seed, "sections": figures,
        "bars": bars.iter().map(Target::json).collect::<Vec<_>>(), "counts": counts,
        "pass": bars.iter().all(Target::is_met),
    });
    fs::write(options.out.join("results.json"), format!("{results:#}\n"))?;
    Ok(text)
}

/// The counts that `make counts` has recorded, by side and then by name.
type Counts = BTreeMap<String, BTreeMap<String, f64>>;

fn counts_table(counts: &Counts) -> String {
    let head = ["side", "instructions", "allocations", "bytes allocated"];
    let mut rows = Vec::new();
    for (side, counts) in counts {
        let mut row = vec![side.clone()];
        for name in &head[1..] {
            row.push(counts.get(*name).map_or("-".into(), f64::to_string));
        }
        rows.push(row);
    }
    table(&head, rows)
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

/// Describes the machine: its number of cores, its processor and its kernel.
fn machine() -> Result<String, Error> {
    let cores = std::thread::available_parallelism()?;
    let processor = fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
    let processor = processor
        .lines()
        .find_map(|line| line.strip_prefix("model name")?.split_once(": "));
    let processor = processor.map_or("unknown processor", |(_, name)| name);
    let system = uname();
    let name = system.sysname().to_string_lossy();
    let release = system.release().to_string_lossy();
    Ok(format!("{cores} cores, {processor}, {name} {release}"))
}

async fn profile(options: &Options, runtimes: &Runtimes, side: Side) -> Result<ExitCode, Error> {
    let runtime = if options.current_thread {
        Runtime::CurrentThread
    } else {
        Runtime::MultiThread
    };
    let condition = Condition {
        runtime,
        tasks: options.tasks.into(),
        ..BASELINE
    };
    let mut bed = Testbed::start(BASELINE, runtimes)?;
    let length = Duration::from_secs(options.seconds);
    let sample = bed.run(Cell { condition, side }, length).await?;
    println!(
        "{side}: {} cycles, {:.0} per second, p50 {:?}, p99 {:?}, CPU {:?} for each",
        sample.cycles, sample.cycles_per_second, sample.p50, sample.p99, sample.cpu
    );
    Ok(ExitCode::SUCCESS)
}
