//! A job that every host starts at the same time, and that only one host runs.
//!
//! `cargo run -p redlock-examples --example cron_job`
//!
//! The host that gets the lock runs the job; the other hosts do nothing. Two points are easily
//! overlooked:
//!
//! - A host whose clock is behind may start after a short job has already finished. The lock is
//!   therefore kept for longer than the clocks differ, however short the job is.
//! - "Another host runs the job" is not the same as "the lock's state is unknown". Without a quorum
//!   the job does not run, and that is an error.
//!
//! Without `REDLOCK_NODES`, the example starts three local nodes, and simulates four hosts with
//! different clocks for two nights, with a node down in the second night. The exit code is 0 only
//! if the job ran once per night. With `REDLOCK_NODES` set to comma-separated URLs, the example is
//! the program that a crontab starts on each host.

use std::error::Error;
use std::time::Duration;

use redlock_quorum::testing::LocalCluster;
use redlock_quorum::{Loss, Redlock};

/// The largest difference between the clocks of hosts.
const MAX_CLOCK_SKEW: Duration = Duration::from_secs(2);

/// The outcome of the job on this host.
#[derive(Debug)]
enum Outcome {
    Ran,
    /// Another host runs the job, or has just run it.
    LeftToAnother,
    /// The lock was lost before the job ended, so another host may have started the job meanwhile.
    Lost(Loss),
}

/// Runs `job` unless another host runs it. After an error, no host is known to have run the job, so
/// the caller should raise an alert.
async fn once(
    redlock: &Redlock,
    name: &str,
    job: impl Future<Output = ()>,
) -> Result<Outcome, redlock_quorum::Error> {
    let Some(guard) = redlock.try_lock(format!("lock:cron:{name}")).await? else {
        return Ok(Outcome::LeftToAnother);
    };
    // The lease is renewed while the guard lives. If this host crashes, the lease expires with its
    // TTL.
    tokio::select! {
        () = job => {}
        loss = guard.lost() => return Ok(Outcome::Lost(loss)),
    }
    // Keep the lock so that late hosts find it taken, even after this process has exited. If too
    // few nodes reply now, the lock stays taken for the rest of its TTL, which is longer.
    let _ = guard.leave(MAX_CLOCK_SKEW).await;
    Ok(Outcome::Ran)
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    match std::env::var("REDLOCK_NODES") {
        Ok(nodes) => on_this_host(&nodes).await,
        Err(_) => run_demo().await,
    }
}

async fn on_this_host(nodes: &str) -> Result<(), Box<dyn Error>> {
    let redlock = Redlock::connect(nodes.split(',')).await?;
    let outcome = once(&redlock, "nightly-report", async {
        println!("the report is made");
    })
    .await?;
    redlock.shutdown().await;
    println!("{outcome:?}");
    match outcome {
        Outcome::Ran | Outcome::LeftToAnother => Ok(()),
        Outcome::Lost(loss) => Err(loss.into()),
    }
}

/// Runs the demo: simulates four hosts for two nights.
async fn run_demo() -> Result<(), Box<dyn Error>> {
    let cluster = LocalCluster::start(3)?;
    println!("Three nodes are up. Four hosts start the nightly report at 02:00 by their clocks.\n");
    let mut runs = Vec::new();
    for night in ["first", "second"] {
        if night == "second" {
            println!("\nA node dies during the day. Two of three are enough.");
            cluster.kill(0)?;
        }
        println!("The {night} night:");
        let mut hosts = Vec::new();
        for (host, late) in [("alpha", 0), ("beta", 10), ("gamma", 500), ("delta", 1500)] {
            let nodes = cluster.urls();
            let late = Duration::from_millis(late);
            hosts.push(tokio::spawn(async move {
                let ran = simulate_host(host, late, &nodes).await;
                ran.map_err(|error| error.to_string())
            }));
        }
        let mut ran = 0;
        for host in hosts {
            ran += host.await??;
        }
        runs.push(ran);
    }
    println!("\nHow often the report was made in each night: {runs:?}.");
    if runs != [1, 1] {
        return Err("That is NOT how it should have gone.".into());
    }
    Ok(())
}

/// Simulates one host that starts the job at 02:00 by its own clock, which is behind by `late`.
/// Returns how often the host made the report.
async fn simulate_host(
    host: &str,
    late: Duration,
    nodes: &[String],
) -> Result<u32, Box<dyn Error>> {
    let redlock = Redlock::connect(nodes).await?;
    tokio::time::sleep(late).await;
    let who = format!("  {host:>5}, {:>4} ms late", late.as_millis());
    let mut made = 0;
    let report = async {
        println!("{who}: I make the report.");
        tokio::time::sleep(Duration::from_millis(100)).await;
        made += 1;
    };
    match once(&redlock, "nightly-report", report).await? {
        Outcome::Ran => {}
        Outcome::LeftToAnother => println!("{who}: another host does."),
        Outcome::Lost(loss) => println!("{who}: {loss}."),
    }
    redlock.shutdown().await;
    Ok(made)
}
