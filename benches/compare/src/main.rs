//! Measures this library's lock beside the locks of one Redis, PostgreSQL, etcd and ZooKeeper.
//!
//! `make compare` runs the program, which needs Linux. `docs/performance.md` has the results.

#![allow(clippy::disallowed_methods, reason = "the rule is for the library")]

mod client;
mod failures;
mod load;
mod measure;
mod plot;
mod process;
mod report;
mod servers;
mod system;

use std::collections::BTreeSet;
use std::fs;
use std::process::ExitCode;

use tokio::signal::unix::{SignalKind, signal};

use failures::HOLD;
use measure::{FAILURES, SPEED};
use system::System;

/// A boxed error of any type. The program only prints errors.
type Error = Box<dyn std::error::Error + Send + Sync>;

const USAGE: &str = "usage: make compare [ARGS=WORD]: measures all systems, or those whose name \
                     contains WORD, such as etcd";

/// The directory for the tables and the chart.
const OUT: &str = "target/compare";

#[tokio::main]
async fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let result = match &arguments[..] {
        // The program re-executes itself as a holder that is then killed or paused.
        [word, name, system, addresses @ ..] if word == HOLD => {
            failures::hold(name, system, addresses).await
        }
        [] => until_interrupted(compare("")).await,
        [word] => until_interrupted(compare(word)).await,
        _ => Err(USAGE.into()),
    };
    match result {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("\ncompare: {error}");
            ExitCode::FAILURE
        }
    }
}

/// Runs `run` until SIGINT or SIGTERM arrives. Dropping the run stops its servers.
async fn until_interrupted(run: impl Future<Output = Result<(), Error>>) -> Result<(), Error> {
    let mut interrupt = signal(SignalKind::interrupt())?;
    let mut terminate = signal(SignalKind::terminate())?;
    tokio::select! {
        result = run => result,
        _ = interrupt.recv() => Err("interrupted".into()),
        _ = terminate.recv() => Err("terminated".into()),
    }
}

/// Measures the systems whose name contains `word`, and writes the results.
async fn compare(word: &str) -> Result<(), Error> {
    let mut systems = System::ALL.to_vec();
    systems.retain(|system| system.to_string().contains(word));
    if systems.is_empty() {
        return Err(USAGE.into());
    }
    // This also finds a missing server before anything is measured.
    let mut versions = BTreeSet::new();
    for system in &systems {
        versions.insert(format!("{} {}", system.product(), system.version()?));
    }
    let mut results = Vec::new();
    for system in systems {
        eprint!("{system}:");
        results.push((system, measure::measure(system).await?));
    }
    let versions = Vec::from_iter(versions).join(", ");
    let fsync = servers::fsync_latency()?.as_micros();
    let speed = report::table(&results, &SPEED);
    let speed = format!("{speed}\n{versions}. A small write with `fsync` takes {fsync} µs.\n");
    let failures = report::table(&results, &FAILURES);
    fs::create_dir_all(OUT)?;
    for (name, table) in [("systems", &speed), ("system-failures", &failures)] {
        fs::write(format!("{OUT}/{name}.md"), table)?;
    }
    fs::write(format!("{OUT}/systems.svg"), plot::bar_charts(&results))?;
    println!("\n{speed}\n{failures}");
    eprintln!("written to {OUT}");
    Ok(())
}
