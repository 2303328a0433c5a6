//! A periodic job that every replica schedules, and that only one replica runs.
//!
//! `cargo run -p redlock-examples --example cron_job`
//!
//! docs/periodic-jobs.md explains what happens in each kind of failure.
//!
//! Without `REDLOCK_NODES`, the example starts three local nodes, and simulates four hosts with
//! different clocks for two nights, with a node down in the second night. The exit code is 0 only
//! if the job ran once per night. With `REDLOCK_NODES` set to comma-separated URLs, the example is
//! one replica, and schedules the job every two seconds until SIGTERM.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Result, ensure};
use redlock_quorum::testing::LocalCluster;
use redlock_quorum::{Drained, Guard, Redlock, TickOutcome};
use tokio::signal::unix::{SignalKind, signal};
use tokio::task::JoinSet;

const JOB: &str = "lock:report";
const INTERVAL: Duration = Duration::from_secs(2);
/// The limit of a run. Without it, a run that hangs would stop the job on all replicas.
const MAX_HOLD: Duration = Duration::from_secs(15);
/// How long a run waits for the previous one.
const MAX_WAIT: Duration = Duration::from_secs(5);
/// Covers the wait and the run, with a margin for slow nodes.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(25);

#[tokio::main]
async fn main() -> Result<()> {
    match std::env::var("REDLOCK_NODES") {
        Ok(nodes) => run_replica(&nodes).await,
        Err(_) => run_demo().await,
    }
}

async fn run_replica(nodes: &str) -> Result<()> {
    // Ticks that fail or are skipped appear in this log.
    tracing_subscriber::fmt()
        .with_writer(std::io::stderr)
        .init();
    let redlock = Redlock::connect(nodes.split(',')).await?;
    let job = redlock.periodic_job(JOB)?;
    let job = job.max_wait(MAX_WAIT).max_hold(MAX_HOLD);
    // Install the handler first. The first run can begin at once, and SIGTERM would kill it.
    let mut sigterm = signal(SignalKind::terminate())?;
    let schedule = tokio::spawn(job.run_every(INTERVAL, make_report)?);
    sigterm.recv().await;
    let drained = redlock.drain_after(DRAIN_TIMEOUT, async {}).await;
    schedule.await?;
    ensure!(drained == Drained::InTime, "work was cut off: {drained:?}");
    Ok(())
}

async fn make_report(tick: SystemTime, guard: &Guard) -> Result<()> {
    let tick = tick.duration_since(UNIX_EPOCH)?.as_secs();
    println!(
        "making the report of {tick}, with fencing token {}",
        guard.fence()
    );
    tokio::time::sleep(Duration::from_millis(500)).await;
    println!("done");
    Ok(())
}

/// How long the demo waits for its local nodes. The default is too short for a busy machine.
const NODE_TIMEOUT: Duration = Duration::from_secs(2);

/// Runs the demo: simulates four hosts for two nights.
async fn run_demo() -> Result<()> {
    let cluster = LocalCluster::start(3)?;
    println!("Three nodes are up. Four hosts start the nightly report at 02:00 by their clocks.\n");
    for night in ["first", "second"] {
        if night == "second" {
            println!("\nA node dies during the day. Two of three are enough.");
            cluster.kill(0)?;
        }
        println!("The {night} night:");
        let tick = UNIX_EPOCH + Duration::from_secs(UNIX_EPOCH.elapsed()?.as_secs());
        let mut hosts = JoinSet::new();
        for (host, late) in [("alpha", 0), ("beta", 10), ("gamma", 500), ("delta", 1500)] {
            let redlock = Redlock::builder()
                .nodes(cluster.urls())
                .node_timeout(NODE_TIMEOUT)
                .connect_timeout(NODE_TIMEOUT)
                .connect()
                .await?;
            let late = Duration::from_millis(late);
            hosts.spawn(simulate_host(redlock, host, tick, late));
        }
        let runs = hosts.join_all().await.into_iter().sum::<Result<u32>>()?;
        ensure!(runs == 1, "the report was made {runs} times");
    }
    println!("\nThe report was made once in each night.");
    Ok(())
}

/// Simulates a host that starts the job `late`. Returns how often the host made the report.
async fn simulate_host(
    redlock: Redlock,
    host: &str,
    tick: SystemTime,
    late: Duration,
) -> Result<u32> {
    tokio::time::sleep(late).await;
    let host = format!("  {host:>5}, {:>4} ms late", late.as_millis());
    let job = redlock.periodic_job(JOB)?.max_hold(MAX_HOLD);
    let run = job.run_once(tick, async |_, _| {
        println!("{host}: I make the report.");
        anyhow::Ok(())
    });
    let outcome = run.await?;
    if outcome == TickOutcome::AlreadyClaimed {
        println!("{host}: another host does.");
    }
    redlock.shutdown().await;
    Ok(u32::from(outcome == TickOutcome::Ran(())))
}
