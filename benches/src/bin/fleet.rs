//! A benchmark of the load that thousands of clients put on three local masters, compared with
//! plain redis-rs clients.
//!
//! `cargo run --release -p redlock-bench --bin fleet -- --clients 1000,3000`
//!
//! All clients run in this process, and share the machine with the servers. Exits with 1 if a
//! measurement misses its target.

#![allow(clippy::disallowed_methods, reason = "the rule is for the library")]

use std::process::ExitCode;
use std::time::{Duration, Instant};

use clap::{Parser, ValueEnum};
use futures::future::try_join_all;
use redis::aio::MultiplexedConnection;
use redis::{AsyncConnectionConfig, Client};
use redlock_bench::verdicts::Report;
use redlock_bench::{Bound, Error, command_calls, node_commands, node_counter, node_cpu_micros};
use redlock_quorum::Redlock;
use redlock_quorum::testing::{Durability, LocalCluster};
use rustix::process::{Resource, getrlimit, setrlimit};
use tokio::task::JoinSet;
use tokio::time::sleep;

const NODES: usize = 3;
/// The clients' timeout, chosen to be longer than any scenario takes.
const TIMEOUT: Duration = Duration::from_mins(2);
/// How long the clients get to settle after they have started.
const SETTLING: Duration = Duration::from_secs(10);
/// How long the cost of idle clients is measured: long enough for several cycles of all periodic
/// work.
const IDLE: Duration = Duration::from_secs(30);

/// Measures the load that thousands of clients put on the nodes.
#[derive(Parser)]
struct Options {
    /// The numbers of clients
    #[arg(long, value_delimiter = ',', default_value = "1000,3000")]
    clients: Vec<usize>,
    /// The scenarios to run
    #[arg(long, value_delimiter = ',', default_value = "start,idle")]
    only: Vec<Scenario>,
    /// How often the start is repeated; the figures are medians
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u8).range(1..))]
    rounds: u8,
}

#[derive(Clone, Copy, ValueEnum)]
enum Scenario {
    /// All connect at once, and take a lock each
    Start,
    /// All are idle
    Idle,
}

#[tokio::main]
async fn main() -> Result<ExitCode, Error> {
    let options = Options::parse();
    let mut files = getrlimit(Resource::Nofile);
    files.current = files.maximum;
    setrlimit(Resource::Nofile, files)?;
    let mut report = Report::default();
    for clients in options.clients {
        for scenario in &options.only {
            match scenario {
                Scenario::Start => start(clients, options.rounds, &mut report).await?,
                Scenario::Idle => idle(clients, &mut report).await?,
            }
        }
    }
    Ok(ExitCode::from(u8::from(!report.passes())))
}

fn cluster() -> Result<LocalCluster, Error> {
    let builder = LocalCluster::builder().nodes(NODES);
    Ok(builder.durability(Durability::Volatile).start()?)
}

/// The cost of starting all clients, until each has acquired one lock.
struct StartupCost {
    seconds: f64,
    /// A node's CPU time per client, in microseconds.
    micros: f64,
    /// The number of `HELLO` commands per client and node.
    hellos: f64,
}

async fn start(clients: usize, rounds: u8, report: &mut Report) -> Result<(), Error> {
    Report::heading(&format!("{clients} clients start at once"));
    let mut plain = Vec::new();
    let mut ours = Vec::new();
    for _ in 0..rounds {
        plain.push(measure_start(clients, plain_lock).await?);
        ours.push(measure_start(clients, first_lock).await?);
    }
    for (side, starts) in [("redis-rs", &plain), ("redlock-quorum", &ours)] {
        let seconds = median(starts, |start| start.seconds);
        let micros = median(starts, |start| start.micros);
        let what = format!("{side}: duration, and node CPU per client");
        Report::note(&what, &format!("{seconds:.2} s {micros:.0} us"));
    }
    let hellos = median(&ours, |start| start.hellos);
    report.figure(
        "connections per client and node",
        hellos,
        "",
        Bound::AtMost(1.5),
    );
    let times = |figure: fn(&StartupCost) -> f64| median(&ours, figure) / median(&plain, figure);
    let cpu = times(|start| start.micros);
    Report::note("node CPU per client / redis-rs", &format!("{cpu:.1} x"));
    let time = times(|start| start.seconds);
    report.figure(
        "time until all have had a lock / redis-rs",
        time,
        "x",
        Bound::AtMost(15.0),
    );
    Ok(())
}

fn median(starts: &[StartupCost], figure: fn(&StartupCost) -> f64) -> f64 {
    let mut figures: Vec<_> = starts.iter().map(figure).collect();
    figures.sort_by(f64::total_cmp);
    figures[figures.len() / 2]
}

async fn measure_start<C: Send + 'static, F: Future<Output = Result<C, Error>> + Send + 'static>(
    clients: usize,
    client: fn(Vec<String>, usize) -> F,
) -> Result<StartupCost, Error> {
    // Wait for the previous round's clients to finish closing their connections.
    sleep(Duration::from_secs(1)).await;
    let cluster = cluster()?;
    let busy = mean_busy(&cluster)?;
    let began = Instant::now();
    let _connected = spawn_all(clients, |number| client(cluster.urls(), number)).await?;
    Ok(StartupCost {
        seconds: began.elapsed().as_secs_f64(),
        micros: (mean_busy(&cluster)? - busy) / clients as f64,
        hellos: mean_hellos(&cluster)? / clients as f64,
    })
}

/// Spawns one task for each client, and collects the results.
async fn spawn_all<C: Send + 'static, F: Future<Output = Result<C, Error>> + Send + 'static>(
    clients: usize,
    client: impl FnMut(usize) -> F,
) -> Result<Vec<C>, Error> {
    let tasks: JoinSet<_> = (0..clients).map(client).collect();
    tasks.join_all().await.into_iter().collect()
}

fn mean_busy(cluster: &LocalCluster) -> Result<f64, Error> {
    Ok(node_cpu_micros(cluster)?.iter().sum::<f64>() / NODES as f64)
}

fn mean_commands(cluster: &LocalCluster) -> Result<f64, Error> {
    Ok(node_commands(cluster)? / NODES as f64)
}

fn mean_bytes_sent(cluster: &LocalCluster) -> Result<f64, Error> {
    Ok(node_counter(cluster, "total_net_output_bytes")? / NODES as f64)
}

fn mean_hellos(cluster: &LocalCluster) -> Result<f64, Error> {
    Ok(command_calls(cluster, &["hello"])?.iter().sum::<u64>() as f64 / NODES as f64)
}

/// The redis-rs baseline: connects to each node, and sets a key there.
async fn plain_lock(urls: Vec<String>, number: usize) -> Result<Vec<MultiplexedConnection>, Error> {
    let config = AsyncConnectionConfig::new()
        .set_connection_timeout(Some(TIMEOUT))
        .set_response_timeout(Some(TIMEOUT));
    let set = urls.into_iter().map(async |url| {
        let client = Client::open(url)?;
        let mut connection = client
            .get_multiplexed_async_connection_with_config(&config)
            .await?;
        let mut set = redis::cmd("SET");
        set.arg(number).arg("x").arg("NX").arg("PX").arg(10_000);
        set.exec_async(&mut connection).await?;
        Ok(connection)
    });
    try_join_all(set).await
}

async fn first_lock(urls: Vec<String>, number: usize) -> Result<Redlock, Error> {
    let builder = Redlock::builder().nodes(urls).max_wait(TIMEOUT);
    let redlock = builder.connect().await?;
    drop(redlock.lock(number.to_string()).await?);
    Ok(redlock)
}

async fn idle(clients: usize, report: &mut Report) -> Result<(), Error> {
    Report::heading(&format!("{clients} idle clients"));
    let cluster = cluster()?;
    let _connected = spawn_all(clients, |number| first_lock(cluster.urls(), number)).await?;
    sleep(SETTLING).await;
    let commands_before = mean_commands(&cluster)?;
    let bytes_before = mean_bytes_sent(&cluster)?;
    sleep(IDLE).await;
    let commands = mean_commands(&cluster)? - commands_before;
    let bytes = mean_bytes_sent(&cluster)? - bytes_before;
    let client_seconds = IDLE.as_secs_f64() * clients as f64;
    Report::note(
        "bytes read per client, node and second",
        &format!("{:.0}", bytes / client_seconds),
    );
    report.figure(
        "commands per client, node and second",
        commands / client_seconds,
        "",
        Bound::AtMost(2.5),
    );
    Ok(())
}
