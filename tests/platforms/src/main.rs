//! A fault test of the library against three real servers: `fault-test URL URL URL`.
//! It covers the blocking client, renewal while the runtime is blocked, a waiter, a killed and a
//! hung node, the loss of a lock, reconnection and shutdown.
//!
//! The program may run under an emulator or in a container, where it cannot signal the servers. It
//! prints a line `FAULT action node` instead, which `run.sh` carries out.

use std::thread;
use std::time::Duration;

use redlock_quorum::monitoring::{KeyContent, LockState};
use redlock_quorum::{Guard, OptionalExt as _, Redlock, RedlockBuilder, blocking};
use tokio::runtime::Builder;
use tokio::time::{sleep, timeout};

type Result<T = ()> = std::result::Result<T, Box<dyn std::error::Error>>;

const TTL: Duration = Duration::from_secs(4);
/// The limit of every wait for a state. Long enough for an emulator on a busy machine.
const WAIT_LIMIT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

fn main() -> Result {
    // A blocking client has its own runtime, so it works while the holder's runtime is blocked.
    let rival = builder().connect_blocking()?;
    rival.lock("blocking")?.finish()?;
    println!("ok: the blocking client locks and releases");

    let runtime = Builder::new_current_thread().enable_all().build()?;
    let redlock = runtime.block_on(async { builder().connect().await })?;
    let guard = runtime.block_on(async { redlock.lock("job").await })?;
    thread::sleep(2 * TTL);
    guard.check()?;
    assert!(is_held(&rival, "job")?);
    println!("ok: the watchdog renews while the runtime is blocked");

    runtime.block_on(async {
        let guard = hand_over(guard).await?;
        survive_one_fault_and_lose_at_the_second(&redlock, guard).await?;
        recover(&redlock).await
    })?;

    let guard = runtime.block_on(async { redlock.lock("last").await })?;
    runtime.block_on(redlock.shutdown());
    assert!(!guard.is_valid());
    assert!(is_held(&rival, "last")?);
    drop(guard);
    runtime.block_on(redlock.shutdown());
    assert!(!is_held(&rival, "last")?);
    println!("ok: after a shutdown, the guard's drop releases");
    println!("PASSED");
    Ok(())
}

fn builder() -> RedlockBuilder {
    Redlock::builder()
        .nodes(std::env::args().skip(1))
        .ttl(TTL)
        .max_ttl(TTL)
        .node_timeout(Duration::from_millis(900))
        .connect_timeout(Duration::from_secs(3))
        .dangerous_no_locks_on_new_nodes()
}

fn is_held(rival: &blocking::Redlock, name: &str) -> Result<bool> {
    Ok(rival.try_lock(name).optional()?.is_none())
}

/// Passes the lock to a waiter of another client, and returns that client's guard.
async fn hand_over(guard: Guard) -> Result<Guard> {
    let other = builder().connect().await?;
    let waiter = tokio::spawn(other.lock("job"));
    let second = other.try_lock("job").await.optional()?;
    assert!(second.is_none(), "two holders");
    let first_token = guard.fencing_token();
    guard.finish().await?;
    let guard = waiter.await??;
    assert!(guard.fencing_token() > first_token);
    println!("ok: a waiter gets the lock, with a higher fencing token");
    Ok(guard)
}

async fn survive_one_fault_and_lose_at_the_second(rival: &Redlock, guard: Guard) -> Result {
    timeout(WAIT_LIMIT, wait_until_on_all_nodes(rival, "job")).await??;
    println!("FAULT kill 0");
    wait_until(|| !rival.nodes()[0].is_connected()).await?;
    sleep(2 * TTL).await;
    guard.check()?;
    let second = rival.try_lock("job").await.optional()?;
    assert!(second.is_none(), "two holders");
    println!("ok: the lock is renewed while a node is down");

    println!("FAULT pause 1");
    let loss = timeout(WAIT_LIMIT, guard.lost()).await?;
    assert!(!guard.is_valid());
    println!("ok: the loss is reported when a second node hangs: {loss}");
    Ok(())
}

async fn recover(redlock: &Redlock) -> Result {
    println!("FAULT resume 1");
    println!("FAULT start 0");
    wait_until(|| redlock.nodes().iter().all(|node| node.is_connected())).await?;
    redlock.lock("job").await?.finish().await?;
    println!("ok: the client reconnects to both nodes, and locks again");
    Ok(())
}

/// A waiter can win a quorum while one node still has the previous holder's key. That node gets the
/// new key only after a renewal.
async fn wait_until_on_all_nodes(redlock: &Redlock, name: &str) -> Result {
    loop {
        let seen = redlock.inspect(name).await?;
        if let LockState::Held(holder) = seen.state() {
            let mut keys = seen.nodes().map(|node| node.content());
            if keys.all(|key| matches!(key, Some(KeyContent::Lock(it)) if it.is_still(&holder))) {
                return Ok(());
            }
        }
        sleep(POLL_INTERVAL).await;
    }
}

async fn wait_until(condition: impl Fn() -> bool) -> Result {
    let polling = async {
        while !condition() {
            sleep(POLL_INTERVAL).await;
        }
    };
    Ok(timeout(WAIT_LIMIT, polling).await?)
}
