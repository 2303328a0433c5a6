//! Measures the memory that a node retains for resources that are locked only once.
//!
//! `cargo run --release -p redlock-bench --bin names -- --names 1000000`
//!
//! The program has three phases:
//!
//! 1. It locks each name once.
//! 2. For comparison, it locks a few names repeatedly for ten seconds. It then sleeps for the rest
//!    of the ten minutes for which nodes retain a fencing token.
//! 3. It locks a few names repeatedly for as long as the first phase took, or stays idle for that
//!    time if `--idle` is given.
//!
//! For each phase, the report shows the locks per second, the memory growth of the first of the
//! three nodes, that node's slowest garbage collection step, and the memory of this client.

#![allow(clippy::disallowed_methods, reason = "the rule is for the library")]

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::{Duration, Instant};

use clap::Parser;
use redlock_bench::{Error, memory};
use redlock_quorum::testing::{Durability, LocalCluster, Reply};
use redlock_quorum::{Redlock, RedlockBuilder};
use tokio::task::JoinSet;

const TASKS: usize = 64;
/// How long nodes retain a fencing token.
const RETENTION: Duration = Duration::from_mins(10);
const BASELINE_DURATION: Duration = Duration::from_secs(10);

/// Measures the memory that a node retains for names that are locked once.
#[derive(Parser)]
struct Options {
    /// How many names are locked once
    #[arg(long, default_value_t = 1_000_000)]
    names: usize,
    /// Take no lock afterwards
    #[arg(long)]
    idle: bool,
}

#[tokio::main]
async fn main() -> Result<(), Error> {
    let options = Options::parse();
    let builder = LocalCluster::builder().nodes(3);
    let cluster = builder.durability(Durability::Volatile).start()?;
    for (setting, value) in [
        ("slowlog-log-slower-than", "50"),
        ("slowlog-max-len", "100000"),
    ] {
        cluster.command(0, &["CONFIG", "SET", setting, value])?;
    }
    let redlock = connect(&cluster, Redlock::builder()).await?;
    let before = used_memory(&cluster)?;
    let report = |phase: &str, locks: usize, took: Duration| -> Result<(), Error> {
        // Read and reset the slow log first, because it also uses memory on the node.
        let slowest = slowest_gc_step(&cluster)?;
        let left = used_memory(&cluster)?.saturating_sub(before);
        println!(
            "{phase}: {:.0} locks per second for {:.0} s; {:.1} MB on a node; slowest cleanup step {slowest} us; client {:.0} MB",
            locks as f64 / took.as_secs_f64(),
            took.as_secs_f64(),
            left as f64 / 1e6,
            memory("VmRSS") as f64 / 1e6,
        );
        Ok(())
    };

    let began = Instant::now();
    let names = options.names;
    lock(&redlock, move |number| {
        (number < names).then(|| format!("invoice:{number:09}"))
    })
    .await?;
    let took = began.elapsed();
    report("each name once", names, took)?;

    let again = lock_again(&redlock, BASELINE_DURATION).await?;
    report("a few names repeatedly", again, BASELINE_DURATION)?;
    tokio::time::sleep(RETENTION - BASELINE_DURATION).await;
    let again = if options.idle {
        tokio::time::sleep(took).await;
        0
    } else {
        lock_again(&redlock, took).await?
    };
    report("ten minutes later", again, took)?;
    redlock.shutdown().await;
    Ok(())
}

async fn connect(cluster: &LocalCluster, builder: RedlockBuilder) -> Result<Redlock, Error> {
    Ok(builder.nodes(cluster.urls()).connect().await?)
}

/// Locks a few names repeatedly for `length`. Returns the number of locks acquired.
async fn lock_again(redlock: &Redlock, length: Duration) -> Result<usize, Error> {
    let end = Instant::now() + length;
    let name = move |number| (Instant::now() < end).then(|| format!("again:{}", number % TASKS));
    lock(redlock, name).await
}

/// Locks and releases `name(0)`, `name(1)` and so on from many tasks, until `name` returns `None`.
/// Returns the number of locks acquired.
async fn lock(
    redlock: &Redlock,
    name: impl Fn(usize) -> Option<String> + Clone + Send + 'static,
) -> Result<usize, Error> {
    let next = Arc::new(AtomicUsize::new(0));
    let mut tasks = JoinSet::new();
    for _ in 0..TASKS {
        let redlock = redlock.clone();
        let next = Arc::clone(&next);
        let name = name.clone();
        tasks.spawn(async move {
            let mut locks = 0;
            while let Some(name) = name(next.fetch_add(1, Relaxed)) {
                redlock.lock(name).await?.release().await?;
                locks += 1;
            }
            Ok::<usize, Error>(locks)
        });
    }
    let locks: Result<Vec<usize>, Error> = tasks.join_all().await.into_iter().collect();
    Ok(locks?.into_iter().sum())
}

fn used_memory(cluster: &LocalCluster) -> Result<usize, Error> {
    let info = cluster.command(0, &["INFO", "memory"])?;
    let used = info.text().unwrap_or_default().lines();
    let mut used = used.filter_map(|line| line.strip_prefix("used_memory:"));
    Ok(used
        .next()
        .ok_or("the server does not report its memory")?
        .trim()
        .parse()?)
}

/// Returns the duration of the slowest garbage collection of fencing tokens since the last call, in
/// microseconds.
fn slowest_gc_step(cluster: &LocalCluster) -> Result<i64, Error> {
    let log = cluster.command(0, &["SLOWLOG", "GET", "-1"])?;
    cluster.command(0, &["SLOWLOG", "RESET"])?;
    let Reply::Array(entries) = log else {
        return Err("no list of slow commands".into());
    };
    let steps = entries.iter().filter_map(|entry| {
        let Reply::Array(fields) = entry else {
            return None;
        };
        let [_, _, took, Reply::Array(words), ..] = &fields[..] else {
            return None;
        };
        let is_script = words.first()?.text() == Some("EVALSHA");
        let names_floor = |word: &Reply| word.text() == Some("redlock-quorum:floor");
        (is_script && words.iter().any(names_floor)).then(|| took.int())?
    });
    Ok(steps.max().unwrap_or(0))
}
