//! The recipe for long work, whose replica stops in the middle of a run.

use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use anyhow::Result;
use redlock_quorum::testing::InProcessCluster;
use redlock_quorum::{Drained, FencingToken, Redlock};
use tokio::task::JoinHandle;
use tokio::time::sleep;

use crate::recipes::resumable_job::{Invoices, schedule_invoices};

const SECOND: Duration = Duration::from_secs(1);
/// Each invoice takes a second, so a run outlasts several ticks.
const INVOICES: u64 = 200;

/// One replica's connection to the database. It accepts every write, so that a repeated one shows.
#[derive(Clone)]
struct Database {
    replica: usize,
    written: Arc<Mutex<Vec<Row>>>,
}

#[derive(Clone, Copy)]
struct Row {
    invoice: u64,
    replica: usize,
}

impl Invoices for Database {
    async fn next_due(&self, _: SystemTime) -> Result<Option<u64>> {
        let written = self.written.lock().unwrap();
        let next = written.last().map_or(0, |row| row.invoice + 1);
        Ok((next < INVOICES).then_some(next))
    }

    async fn write(&self, invoice: u64, _: FencingToken) -> Result<()> {
        sleep(SECOND).await;
        let replica = self.replica;
        self.written.lock().unwrap().push(Row { invoice, replica });
        Ok(())
    }
}

struct Replica {
    link: InProcessCluster,
    redlock: Redlock,
    schedule: JoinHandle<()>,
}

/// Starts three replicas, and stops the one that runs the job after 30 invoices.
async fn the_others_finish_the_run(stop: impl AsyncFnOnce(Replica)) {
    let cluster = InProcessCluster::new();
    let written = Arc::<Mutex<Vec<Row>>>::default();
    let mut replicas = Vec::new();
    for replica in 0..3 {
        let link = cluster.link();
        let redlock = link.connect().await;
        let written = Arc::clone(&written);
        let schedule = schedule_invoices(&redlock, Database { replica, written }).unwrap();
        replicas.push(Replica {
            link,
            redlock,
            schedule,
        });
    }
    let rows = || written.lock().unwrap().clone();
    let begun = async {
        while rows().len() < 30 {
            sleep(SECOND / 3).await;
        }
    };
    tokio::time::timeout(SECOND * 120, begun).await.unwrap();
    let runner = rows()[0].replica;
    stop(replicas.remove(runner)).await;

    // A killed replica's lock lasts for a TTL, and a tick in that time is skipped. Whether there is one depends on the
    // system's time, at which the cluster's clock starts. Then come the next tick, and the rest of the work.
    sleep(SECOND * (10 + 60 + 170 + 1)).await;
    assert!(rows().iter().map(|row| row.invoice).eq(0..INVOICES));
    assert!(rows()[31..].iter().all(|row| row.replica != runner));
}

#[tokio::test(start_paused = true)]
async fn a_run_survives_a_deploy() {
    the_others_finish_the_run(async |replica| {
        let drained = replica.redlock.drain_after(SECOND * 25, async {}).await;
        assert_eq!(drained, Drained::InTime);
        replica.schedule.await.unwrap();
    })
    .await;
}

/// As after SIGKILL, the work ends at once, and no release reaches the nodes.
#[tokio::test(start_paused = true)]
async fn a_run_survives_a_kill() {
    the_others_finish_the_run(async |replica| {
        replica.link.cut_off();
        replica.schedule.abort();
    })
    .await;
}
