//! A lock on five local masters. One task holds the lock while another task waits for it.
//!
//! `cargo run -p redlock-examples --example quickstart`

#![allow(clippy::disallowed_methods, reason = "the rule is for the library")]

use std::time::{Duration, Instant};

use redlock_quorum::testing::LocalCluster;
use redlock_quorum::{OptionalExt, Redlock};

/// How long the demo waits for its local nodes. The default is too short for a busy machine.
const NODE_TIMEOUT: Duration = Duration::from_secs(2);

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let cluster = LocalCluster::start(5)?;
    let redlock = Redlock::builder()
        .nodes(cluster.urls())
        .node_timeout(NODE_TIMEOUT)
        .connect_timeout(NODE_TIMEOUT)
        .connect()
        .await?;

    let guard = redlock.lock("lock:invoice:42").await?;
    println!("held by {}, {:?} left", guard.token(), guard.remaining());

    match redlock.try_lock("lock:invoice:42").await.optional()? {
        Some(second) => println!("somebody else gets: {}", second.token()),
        None => println!("somebody else gets: None"),
    }

    let waiter = tokio::spawn(redlock.lock("lock:invoice:42"));
    println!("two of five nodes die while the lock is held");
    cluster.kill(0)?;
    cluster.kill(1)?;
    println!("still valid: {}", guard.is_valid());
    guard.finish().await?;
    let next = waiter.await??;
    println!("the waiter has it: {}", next.token());
    next.finish().await?;

    let started = Instant::now();
    for _ in 0..1000 {
        redlock.lock("lock:invoice:42").await?.finish().await?;
    }
    println!(
        "1000 times lock and release with two nodes down: {:?}",
        started.elapsed()
    );
    redlock.shutdown().await;
    Ok(())
}
