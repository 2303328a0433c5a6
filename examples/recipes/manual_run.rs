use std::time::{Duration, SystemTime, UNIX_EPOCH};

use redlock_quorum::{Redlock, TickOutcome};

const MINUTE: Duration = Duration::from_secs(60);

/// Pass `SystemTime::now()`.
pub async fn run_report(redlock: &Redlock, now: SystemTime) -> anyhow::Result<TickOutcome<()>> {
    let seconds = now.duration_since(UNIX_EPOCH)?.as_secs();
    let tick = UNIX_EPOCH + Duration::from_secs(seconds);
    let job = redlock
        .periodic_job("lock:report")?
        .max_lateness(10 * MINUTE)
        .max_hold(60 * MINUTE);
    let run = job.run_once(tick, async |tick, guard| {
        let fence = guard.fencing_token();
        println!("the report of {tick:?}, with fencing token {fence}");
        anyhow::Ok(())
    });
    Ok(run.await?)
}
