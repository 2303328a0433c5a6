//! A benchmark of the load that thousands of clients put on three local masters, compared with
//! plain redis-rs clients.
//!
//! `cargo run --release -p redlock-bench --bin fleet -- --clients 1000,3000`
//!
//! All clients run in this process, and share the machine with the servers. Exits with 1 if a
//! measurement misses its target.

#![allow(clippy::disallowed_methods, reason = "the rule is for the library")]

use std::process::ExitCode;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use clap::{Parser, ValueEnum};
use futures::future::try_join_all;
use redis::aio::MultiplexedConnection;
use redis::{AsyncConnectionConfig, Client};
use redlock_bench::verdicts::Report;
use redlock_bench::{Bound, Error, command_calls, node_commands, node_cpu_micros};
use redlock_quorum::testing::{Data, Durability, LocalCluster};
use redlock_quorum::{Guard, Redlock};
use rustix::process::{Resource, getrlimit, setrlimit};
use tokio::task::JoinSet;
use tokio::time::sleep;

const NODES: usize = 3;
/// The clients' timeout, chosen to be longer than any scenario takes.
const TIMEOUT: Duration = Duration::from_secs(120);
/// How long the clients get to settle after they have started.
const SETTLING: Duration = Duration::from_secs(10);
/// How long the cost of idle clients is measured: long enough for several cycles of all periodic
/// work.
const IDLE: Duration = Duration::from_secs(30);
const BETWEEN_RESTARTS: Duration = Duration::from_secs(30);

/// Measures the load that thousands of clients put on the nodes.
#[derive(Parser)]
struct Options {
    /// The numbers of clients
    #[arg(long, value_delimiter = ',', default_value = "1000,3000")]
    clients: Vec<usize>,
    /// The scenarios to run
    #[arg(
        long,
        value_delimiter = ',',
        default_value = "start,idle,restarts,waiters"
    )]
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
    /// Each holds a lock while the nodes restart without their data, 30 s apart
    Restarts,
    /// All wait for one lock, and their queue node dies
    Waiters,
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
                Scenario::Restarts => restarts(clients, &mut report).await?,
                Scenario::Waiters => waiters(clients, &mut report).await?,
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

async fn connect(urls: Vec<String>) -> Result<Redlock, Error> {
    Ok(Redlock::builder()
        .nodes(urls)
        .max_wait(TIMEOUT)
        .connect()
        .await?)
}

async fn first_lock(urls: Vec<String>, number: usize) -> Result<Redlock, Error> {
    let redlock = connect(urls).await?;
    drop(redlock.lock(number.to_string()).await?);
    Ok(redlock)
}

async fn idle(clients: usize, report: &mut Report) -> Result<(), Error> {
    Report::heading(&format!("{clients} idle clients"));
    let cluster = cluster()?;
    let _connected = spawn_all(clients, |number| first_lock(cluster.urls(), number)).await?;
    sleep(SETTLING).await;
    let before = mean_commands(&cluster)?;
    sleep(IDLE).await;
    let commands = mean_commands(&cluster)? - before;
    report.figure(
        "commands per client, node and second",
        commands / IDLE.as_secs_f64() / clients as f64,
        "",
        Bound::AtMost(2.5),
    );
    Ok(())
}

async fn hold(urls: Vec<String>, number: usize) -> Result<Guard, Error> {
    Ok(connect(urls).await?.lock(number.to_string()).await?)
}

async fn restarts(clients: usize, report: &mut Report) -> Result<(), Error> {
    Report::heading(&format!(
        "{clients} clients hold a lock each while all nodes restart"
    ));
    let cluster = cluster()?;
    let guards = spawn_all(clients, |number| hold(cluster.urls(), number)).await?;
    let before = mean_busy(&cluster)?;
    sleep(BETWEEN_RESTARTS).await;
    let each = (mean_busy(&cluster)? - before) / BETWEEN_RESTARTS.as_secs_f64() / clients as f64;
    Report::note(
        "node CPU per client and second, before the restarts",
        &format!("{each:.0} us"),
    );
    for node in 0..NODES {
        cluster.restart(node, Data::Lost)?;
        sleep(BETWEEN_RESTARTS).await;
    }
    let hellos = mean_hellos(&cluster)? / clients as f64;
    report.figure(
        "connections per client and restart",
        hellos,
        "",
        Bound::AtMost(1.5),
    );
    let lost: Vec<_> = guards
        .iter()
        .filter_map(|guard| guard.check().err())
        .collect();
    report.figure("locks lost", lost.len() as f64, "", Bound::AtMost(0.0));
    lost.iter().take(3).for_each(|loss| eprintln!("{loss}"));
    Ok(())
}

async fn waiters(clients: usize, report: &mut Report) -> Result<(), Error> {
    Report::heading(&format!(
        "{clients} clients wait for one lock, and their queue node dies"
    ));
    let cluster = cluster()?;
    let guard = hold(cluster.urls(), 0).await?;
    let connected = spawn_all(clients, |_| connect(cluster.urls())).await?;
    let holders = Arc::new(AtomicUsize::new(0));
    let turns = connected
        .iter()
        .map(|redlock| take_turn(redlock.clone(), Arc::clone(&holders)));
    let turns: JoinSet<_> = turns.collect();
    sleep(Duration::from_secs(10)).await;
    let registrations = command_calls(&cluster, &["eval", "evalsha"])?;
    let queue_node = (0..NODES).max_by_key(|node| registrations[*node]);
    cluster.kill(queue_node.unwrap_or_default())?;
    let began = Instant::now();
    // Drop the guard instead of awaiting a release, which may time out while all clients are busy
    // with the dead node.
    drop(guard);
    let were_alone: Result<Vec<_>, _> = turns.join_all().await.into_iter().collect();
    Report::note(
        "time until all have had the lock",
        &format!("{:.1?}", began.elapsed()),
    );
    report.require(
        "no two held the lock at once",
        were_alone?.into_iter().all(|was| was),
    );
    Ok(())
}

/// Acquires and releases the shared lock once. Returns whether this client was its only holder in
/// that time.
async fn take_turn(redlock: Redlock, holders: Arc<AtomicUsize>) -> Result<bool, Error> {
    let _guard = redlock.lock("0").await?;
    let others = holders.fetch_add(1, Ordering::SeqCst);
    tokio::task::yield_now().await;
    holders.fetch_sub(1, Ordering::SeqCst);
    Ok(others == 0)
}
