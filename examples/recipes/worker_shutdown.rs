use std::time::Duration;

use anyhow::ensure;
use redlock_quorum::{Drained, Redlock};
use tokio::signal::unix::{SignalKind, signal};
use tokio::time::Instant;

pub async fn drain_on_sigterm(
    redlock: Redlock,
    stop_jobs: impl Future<Output = anyhow::Result<()>>,
) -> anyhow::Result<()> {
    signal(SignalKind::terminate())?.recv().await;
    let deadline = Instant::now() + Duration::from_secs(25);
    let jobs = stop_jobs.await;
    let drained = redlock.drain(deadline - Instant::now()).await;
    jobs?;
    ensure!(drained == Drained::InTime, "work was cut off: {drained:?}");
    Ok(())
}
