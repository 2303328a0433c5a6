use std::time::Duration;

use redlock_quorum::Redlock;
use tokio::task::JoinHandle;

const MINUTE: Duration = Duration::from_secs(60);
const HOUR: Duration = Duration::from_secs(3600);

pub fn schedule_report(redlock: &Redlock) -> anyhow::Result<JoinHandle<()>> {
    let nightly = redlock
        .periodic_job("lock:report")?
        .offset(3 * HOUR) // 03:00 UTC
        .max_lateness(10 * MINUTE)
        .max_hold(HOUR)
        .run_every(24 * HOUR, async |tick, guard| {
            let fence = guard.fencing_token();
            println!("the report of {tick:?}, with fencing token {fence}");
            anyhow::Ok(())
        })?;
    Ok(tokio::spawn(nightly))
}
