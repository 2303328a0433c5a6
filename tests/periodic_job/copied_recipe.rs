//! The recipe in the guide of version 0.1.6. Users have copied it, so never change it.

use std::time::{Duration, UNIX_EPOCH};

use anyhow::{Result, ensure};
use redlock_quorum::Redlock;
use tokio::time::sleep;

/// How long after its scheduled time a tick may still be claimed.
const MAX_LATENESS: Duration = Duration::from_secs(30);
/// How long a tick stays claimed: longer than `MAX_LATENESS` plus the replicas' clock skew.
const CLAIM_TIME: Duration = Duration::from_secs(180);

/// Runs `job` on one replica at each multiple of `interval` since 1970, until the client drains.
pub async fn run_every<F: Future<Output = Result<()>>>(
    redlock: Redlock,
    name: &str,
    interval: Duration,
    job: impl Fn(Duration) -> F,
) {
    let start = now();
    let since_last_tick = Duration::from_nanos((start.as_nanos() % interval.as_nanos()) as u64);
    let mut tick = start - since_last_tick + interval;
    while !redlock.is_draining() {
        if let Some(wait) = tick.checked_sub(now()) {
            sleep(wait.min(Duration::from_secs(1))).await;
            continue;
        }
        if let Err(error) = run_once(&redlock, name, tick, || job(tick)).await {
            eprintln!("{name}, tick {tick:?}: {error}"); // the job may not have run
        }
        tick += interval;
    }
}

/// Runs `job` unless another replica has claimed `tick`, the scheduled time since 1970.
pub async fn run_once<F: Future<Output = Result<()>>>(
    redlock: &Redlock,
    name: &str,
    tick: Duration,
    job: impl FnOnce() -> F,
) -> Result<()> {
    let tick_name = format!("{name}:{}", tick.as_millis());
    let is_in_time = || now() < tick + MAX_LATENESS;
    ensure!(is_in_time(), "too late for this tick");
    let claim = loop {
        match redlock.try_lock(&tick_name).await {
            Ok(Some(claim)) => break claim,
            Ok(None) => return Ok(()),
            Err(error) if error.is_retryable() && is_in_time() && !redlock.is_draining() => {
                sleep(Duration::from_millis(100)).await;
            }
            Err(error) => return Err(error.into()),
        }
    };
    // Check again: this process may have been paused until another replica's claim had expired.
    ensure!(is_in_time(), "too late for this tick");
    claim.leave(CLAIM_TIME).await?;

    // The lock with the fixed name keeps the runs of different ticks from overlapping.
    redlock.mutex(name)?.run_flat(async |_| job().await).await
}

fn now() -> Duration {
    UNIX_EPOCH.elapsed().unwrap_or_default()
}
