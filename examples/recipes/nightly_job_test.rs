use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, UNIX_EPOCH};

use redlock_quorum::testing::InProcessCluster;
use tokio::time::sleep;

const HOUR: Duration = Duration::from_secs(3600);

#[tokio::test(start_paused = true)]
async fn one_of_two_replicas_runs_the_nightly_job() -> anyhow::Result<()> {
    static RUNS: AtomicU32 = AtomicU32::new(0);
    let cluster = InProcessCluster::new();
    let now = cluster.now().duration_since(UNIX_EPOCH)?.as_secs();
    let tick = now.next_multiple_of(86_400) + 3 * 3600; // 03:00 UTC
    sleep(Duration::from_secs(tick - now - 5)).await;

    for _replica in 0..2 {
        let redlock = cluster.connect().await;
        // Start your own schedule here.
        let job = redlock.periodic_job("lock:report")?.offset(3 * HOUR);
        tokio::spawn(job.run_every(24 * HOUR, async |_, _| {
            RUNS.fetch_add(1, Ordering::Relaxed);
            anyhow::Ok(())
        })?);
    }
    sleep(Duration::from_secs(60)).await;
    assert_eq!(RUNS.load(Ordering::Relaxed), 1);
    Ok(())
}
