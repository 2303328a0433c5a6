//! The recipes for periodic jobs.

use std::sync::mpsc;
use std::thread;
use std::time::{Duration, UNIX_EPOCH};

use redlock_quorum::testing::{InProcessCluster, LocalCluster};
use redlock_quorum::{Drained, Redlock, TickOutcome};
use tokio::time::sleep;

use crate::PATIENCE;
use crate::recipes::blocking_job::clean_up_regularly;
use crate::recipes::manual_run::run_report;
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

/// An administrator calls at odd times: during a scheduled run of 20 s, and again after it.
#[tokio::test(start_paused = true)]
async fn a_manual_run_waits_for_a_scheduled_one_and_costs_no_tick() {
    const INTERVAL: Duration = Duration::from_mins(1);
    let cluster = InProcessCluster::new();
    let now = cluster.now().duration_since(UNIX_EPOCH).unwrap().as_secs();
    sleep(Duration::from_secs(now.next_multiple_of(60) - now)).await;
    let job = cluster.connect().await.periodic_job("lock:report").unwrap();
    let (finished, runs) = mpsc::channel();
    let schedule = job.run_every(INTERVAL, async move |tick, _| {
        sleep(Duration::from_secs(20)).await;
        finished.send(tick)
    });
    tokio::spawn(schedule.unwrap());
    let redlock = cluster.connect().await;
    for pause in [5, 30] {
        sleep(Duration::from_secs(pause)).await;
        let now = cluster.now() + Duration::from_nanos(123);
        let outcome = run_report(&redlock, now).await.unwrap();
        assert_eq!(outcome, TickOutcome::Ran(()));
        assert_eq!(runs.try_iter().count(), usize::from(pause == 5));
    }
    sleep(INTERVAL).await;
    assert_eq!(runs.try_iter().count(), 1);
}

/// The job's lateness equals its interval, so the first run begins at once.
#[test]
fn a_blocking_job_takes_blocking_locks_while_a_node_is_down_and_ends_with_the_drain() {
    let cluster = LocalCluster::start(3).unwrap();
    let builder = Redlock::builder()
        .nodes(cluster.urls())
        .node_timeout(Duration::from_secs(3))
        .connect_timeout(Duration::from_secs(4));
    let redlock = builder.connect_blocking().unwrap();
    cluster.kill(0).unwrap();
    let (deleted, batches) = mpsc::channel();
    let client = redlock.clone();
    let schedule = thread::spawn(move || {
        clean_up_regularly(&client, |batch| {
            client.lock(format!("lock:batch:{batch}"))?.finish()?;
            Ok(deleted.send(batch)?)
        })
    });
    assert_eq!(batches.recv_timeout(PATIENCE), Ok(0));
    let drained = redlock.wait(redlock.drain_after(PATIENCE, async {}));
    assert_eq!(drained, Drained::InTime);
    schedule.join().unwrap().unwrap();
    assert_eq!(batches.iter().take(2).collect::<Vec<_>>(), [1, 2]);
}
