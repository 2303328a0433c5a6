//! The recipe for a nightly job.

use std::time::{Duration, UNIX_EPOCH};

use redlock_quorum::testing::InProcessCluster;
use tokio::time::sleep;

use crate::PATIENCE;
use crate::recipes::nightly_job::schedule_report;

#[tokio::test(start_paused = true)]
async fn the_nightly_job_runs_its_tick_of_03_00_after_an_outage_of_a_minute() {
    let cluster = InProcessCluster::new();
    let now = cluster.now().duration_since(UNIX_EPOCH).unwrap().as_secs();
    let tick = now.next_multiple_of(86_400) + 3 * 3600;
    sleep(Duration::from_secs(tick - now - 5)).await;
    let redlock = cluster.connect().await;
    let schedule = schedule_report(&redlock).unwrap();
    cluster.cut_off();
    sleep(Duration::from_secs(60)).await;
    cluster.reconnect();
    sleep(Duration::from_secs(30)).await;
    let claim = redlock.holder(format!("lock:report:{tick}000")).await;
    assert!(claim.unwrap().is_some());
    assert_eq!(redlock.stats().attempts.won, 2, "the claim and the run");
    redlock.drain(PATIENCE).await;
    schedule.await.unwrap();
}
