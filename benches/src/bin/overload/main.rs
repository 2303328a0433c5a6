//! Measures locking under open-loop load: requests arrive at a fixed rate, whether or not earlier
//! ones were served.
//!
//! `cargo run --release -p redlock-bench --bin overload`
//!
//! - Nodes of limited capacity get between 0.5 and 10 times the load that they can serve.
//! - The same nodes pause for three seconds, under a third of that load.
//!
//! The program prints a Markdown table, and writes it and a chart into the directory `--out`.

#![allow(clippy::disallowed_methods, reason = "the rule is for the library")]

mod chart;
mod load;
mod slow_nodes;

use std::path::PathBuf;
use std::time::Duration;

use clap::Parser;
use futures::future::{join, try_join_all};
use redlock_bench::Error;
use redlock_bench::sides::{Locker, Side};
use redlock_quorum::Redlock;
use redlock_quorum::testing::{Durability, LocalCluster};

use load::{offer, per_second};
use slow_nodes::SlowNodes;

const SECOND: Duration = Duration::from_secs(1);
const SIDES: [Side; 3] = [Side::Ours, Side::Baseline, Side::Rslock];
/// The loads, as multiples of a side's capacity.
const LOADS: [f64; 5] = [0.5, 1.0, 2.0, 4.0, 10.0];
/// Each load lasts this many seconds, of which the last [`MEASURED_SECONDS`] count.
const LOAD_SECONDS: u32 = 15;
const MEASURED_SECONDS: u32 = 5;
/// A cycle that takes longer than this is of no use to its caller.
const PATIENCE: Duration = Duration::from_secs(2);
/// The number of tasks that measure a side's capacity, each with one cycle after another.
const CAPACITY_TASKS: usize = 8;
/// The pause begins and ends this many seconds after the start of its run.
const PAUSE: [u32; 2] = [2, 5];
const PAUSE_RUN_SECONDS: u32 = 15;

/// Measures locking under a load that keeps arriving, whether or not it is served.
#[derive(Parser)]
struct Options {
    /// The directory for the table and the chart
    #[arg(long, default_value = "target/bench")]
    out: PathBuf,
}

/// The results of one side. All rates are shares of its capacity.
struct Results {
    side: Side,
    /// The cycles per second without overload.
    capacity: f64,
    /// The rate of useful cycles under each of [`LOADS`].
    goodput: Vec<f64>,
    /// The rate of cycles in each second of the run with a pause.
    around_pause: Vec<f64>,
    /// The share of that run's requests that have failed.
    failed_by_pause: f64,
}

#[tokio::main]
async fn main() -> Result<(), Error> {
    let options = Options::parse();
    let builder = LocalCluster::builder().nodes(3);
    let cluster = builder.durability(Durability::Volatile).start()?;
    // The sides share only the servers, which are almost idle behind their proxies.
    let results = try_join_all(SIDES.map(|side| measure(&cluster, side))).await?;
    std::fs::create_dir_all(&options.out)?;
    std::fs::write(options.out.join("overload.svg"), chart::draw(&results))?;
    let table = table(&results);
    println!("{table}");
    std::fs::write(options.out.join("overload").with_extension("md"), table)?;
    Ok(())
}

async fn measure(cluster: &LocalCluster, side: Side) -> Result<Results, Error> {
    let (_nodes, locker) = connect(cluster, side, SECOND * 30).await?;
    let capacity = load::closed_loop_rate(&locker, CAPACITY_TASKS, SECOND * 4).await;

    let mut goodput = Vec::new();
    for load in LOADS {
        eprintln!("{side}: {load} times {capacity:.0} cycles per second");
        let (_nodes, locker) = connect(cluster, side, PATIENCE / 2).await?;
        let mut requests = offer(&locker, capacity * load, SECOND * LOAD_SECONDS).await;
        requests.retain(|request| request.ended - request.began <= PATIENCE);
        let measured = LOAD_SECONDS - MEASURED_SECONDS..LOAD_SECONDS;
        goodput.push(per_second(&requests, measured) / capacity);
    }

    eprintln!("{side}: a pause");
    let (nodes, locker) = connect(cluster, side, SECOND * 30).await?;
    let pausing = async {
        tokio::time::sleep(SECOND * PAUSE[0]).await;
        nodes.pause(SECOND * (PAUSE[1] - PAUSE[0]));
    };
    let offering = offer(&locker, capacity / 3.0, SECOND * PAUSE_RUN_SECONDS);
    let (requests, ()) = join(offering, pausing).await;
    let rate_in = |second| per_second(&requests, second..second + 1) / capacity;
    let failed = requests.iter().filter(|request| !request.is_served).count();
    Ok(Results {
        side,
        capacity,
        goodput,
        around_pause: (0..PAUSE_RUN_SECONDS).map(rate_in).collect(),
        failed_by_pause: failed as f64 / requests.len() as f64,
    })
}

/// Connects a new client through new proxies, so that no run inherits the backlog of another.
async fn connect(
    cluster: &LocalCluster,
    side: Side,
    max_wait: Duration,
) -> Result<(SlowNodes, Locker), Error> {
    // The previous runs of all sides end at about this time, and close many connections.
    tokio::time::sleep(SECOND * 2).await;
    let nodes = SlowNodes::start(&cluster.urls()).await?;
    let builder = Redlock::builder().max_wait(max_wait);
    let locker = side.connect(&nodes.urls, builder).await?;
    locker.cycle(&load::unique_name()).await?;
    Ok((nodes, locker))
}

fn table(results: &[Results]) -> String {
    let loads = LOADS.map(|load| format!(" {load}× |")).concat();
    let mut table =
        format!("| lock | capacity |{loads} requests that fail in the run with a pause |\n");
    table += &format!("|{}\n", "---|".repeat(LOADS.len() + 3));
    for result in results {
        table += &format!("| {} | {:.0}/s |", result.side, result.capacity);
        for goodput in &result.goodput {
            table += &format!(" {goodput:.2} |");
        }
        table += &format!(" {:.0} % |\n", result.failed_by_pause * 100.0);
    }
    table
}
