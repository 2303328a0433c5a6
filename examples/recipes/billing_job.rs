use std::time::Duration;

use anyhow::ensure;
use redlock_quorum::{Drained, Redlock};
use tokio::task::JoinHandle;

const SECOND: Duration = Duration::from_secs(1);

pub fn schedule_billing(jobs: &Redlock, redlock: Redlock) -> anyhow::Result<JoinHandle<()>> {
    let billing = jobs
        .periodic_job("lock:billing")?
        .max_wait(5 * SECOND)
        .max_hold(15 * SECOND)
        .run_every(60 * SECOND, async move |_, _| {
            for account in 0..20 {
                let guard = redlock.lock(format!("lock:account:{account}")).await?;
                tokio::time::sleep(SECOND / 10).await; // the work
                guard.finish().await?;
            }
            anyhow::Ok(())
        })?;
    Ok(tokio::spawn(billing))
}

pub async fn stop_jobs(jobs: Redlock, schedule: JoinHandle<()>) -> anyhow::Result<()> {
    let drained = jobs.drain(25 * SECOND).await;
    schedule.await?; // logs the result of the last run
    ensure!(drained == Drained::InTime, "a run was cut off: {drained:?}");
    Ok(())
}
