use std::time::Duration;

use redlock_quorum::blocking::Redlock;
use tokio::task::block_in_place;

const MINUTE: Duration = Duration::from_secs(60);

pub fn clean_up_regularly(
    redlock: &Redlock,
    delete_batch: impl Fn(u32) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let job = redlock.periodic_job("lock:cleanup")?;
    let job = job.max_lateness(MINUTE).max_hold(MINUTE);
    let schedule = job.run_every(MINUTE, async |_, guard| {
        for batch in 0..3 {
            guard.check()?;
            block_in_place(|| delete_batch(batch))?;
        }
        anyhow::Ok(())
    })?;
    redlock.wait(schedule); // until another thread stops the client
    Ok(())
}
