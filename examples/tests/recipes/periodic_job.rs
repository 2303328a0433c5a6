//! The periodic job. Where tokio's time is paused, the wall clock hardly advances, so a sleep ages
//! the locks as if the next replica's clock were that far behind.

use std::cell::Cell;
use std::sync::{Arc, Mutex};
use std::time::{Duration, UNIX_EPOCH};

use redlock_quorum::Redlock;
use redlock_quorum::testing::support::eventually;
use redlock_quorum::testing::{
    Clients, Data, Durability, InProcessCluster, Link, Linked, LocalCluster,
};
use tokio::task::{JoinSet, block_in_place};
use tokio::time::{sleep, timeout};

use crate::recipes::periodic_job::{run_every, run_once};
use crate::{PATIENCE, connect};

const JOB: &str = "lock:report";
const SECOND: Duration = Duration::from_secs(1);

fn now() -> Duration {
    UNIX_EPOCH.elapsed().unwrap()
}

/// Three durable nodes. Each of three replicas is nearest to another node, so that votes split.
fn three_zones() -> Linked<LocalCluster> {
    let nodes = LocalCluster::builder().nodes(3);
    let nodes = nodes.durability(Durability::Always).start().unwrap();
    let zones = Linked::new(nodes, 3).unwrap();
    for replica in 0..3 {
        for distance in [1, 2] {
            let link = Link::Slow {
                latency: Duration::from_millis(distance as u64),
                jitter: Duration::ZERO,
            };
            zones.set_link(Clients::One(replica), (replica + distance) % 3, link);
        }
    }
    zones
}

#[tokio::test(flavor = "multi_thread")]
async fn each_of_200_ticks_runs_once_while_nodes_restart() {
    const TICKS: usize = 200;
    const INTERVAL: Duration = Duration::from_millis(60);
    let zones = three_zones();
    let runs = Arc::new(Mutex::new(Vec::new()));
    let mut replicas = Vec::new();
    let mut schedules = JoinSet::new();
    for zone in 0..3 {
        let redlock = connect(zones.urls(zone)).await;
        replicas.push(redlock.clone());
        let runs = runs.clone();
        schedules.spawn(run_every(redlock, JOB, INTERVAL, move |tick| {
            runs.lock().unwrap().push(tick);
            async { Ok(()) }
        }));
    }
    let start = now();
    let window = start..start + INTERVAL * TICKS as u32;

    let mut restarts = 0;
    while now() < window.end {
        let node = restarts % 3;
        block_in_place(|| zones.nodes().kill(node)).unwrap();
        sleep(INTERVAL * 5).await;
        block_in_place(|| zones.nodes().restart(node, Data::Kept)).unwrap();
        eventually(PATIENCE, "the node votes again", || {
            let mut nodes = replicas.iter().flat_map(Redlock::nodes);
            nodes.all(|node| node.failure().is_none())
        })
        .await;
        sleep(INTERVAL * 10).await;
        restarts += 1;
    }
    println!("{restarts} restarts");

    let ticks = || {
        let mut ticks = runs.lock().unwrap().clone();
        ticks.retain(|tick| window.contains(tick));
        ticks.sort();
        ticks
    };
    eventually(PATIENCE, "each tick has run", || ticks().len() >= TICKS).await;
    for replica in replicas {
        replica.drain(PATIENCE).await;
    }
    schedules.join_all().await;
    for pair in ticks().windows(2) {
        assert_eq!(pair[1] - pair[0], INTERVAL, "{pair:?}");
    }
}

/// A job that counts its runs, and panics if they overlap.
#[derive(Default)]
struct Job {
    duration: Duration,
    started: Cell<u32>,
    finished: Cell<u32>,
}

impl Job {
    fn lasting(duration: Duration) -> Self {
        Self {
            duration,
            ..Self::default()
        }
    }

    async fn run(&self, redlock: &Redlock, tick: Duration) -> anyhow::Result<()> {
        run_once(redlock, JOB, tick, || async {
            assert_eq!(self.started, self.finished);
            self.started.set(self.started.get() + 1);
            sleep(self.duration).await;
            self.finished.set(self.finished.get() + 1);
            Ok(())
        })
        .await
    }
}

#[tokio::test(start_paused = true)]
async fn a_replica_with_the_largest_skew_and_lateness_repeats_no_run() {
    let cluster = InProcessCluster::new();
    let job = Job::default();
    let tick = now();
    job.run(&cluster.connect().await, tick).await.unwrap();
    sleep(SECOND * 179).await;
    job.run(&cluster.connect().await, tick).await.unwrap();
    assert_eq!(job.started.get(), 1);
}

#[tokio::test]
async fn a_tick_that_is_too_old_before_or_after_the_attempt_is_skipped() {
    let cluster = InProcessCluster::new();
    let patient = Redlock::builder().node_timeout(SECOND * 3);
    let redlock = cluster.connect_with(patient).await.unwrap();
    cluster.delay(SECOND / 2);
    let job = Job::default();
    for lateness in [SECOND * 31, SECOND * 30 - SECOND / 4] {
        let error = job.run(&redlock, now() - lateness).await.unwrap_err();
        assert_eq!(error.to_string(), "too late for this tick");
    }
    assert_eq!(job.started.get(), 0);
}

#[tokio::test(start_paused = true)]
async fn an_outage_at_the_tick_delays_the_run() {
    let cluster = InProcessCluster::new();
    let redlock = cluster.connect().await;
    cluster.cut_off();
    tokio::spawn(async move {
        sleep(SECOND * 20).await;
        cluster.reconnect();
    });
    let job = Job::default();
    job.run(&redlock, now()).await.unwrap();
    assert_eq!(job.finished.get(), 1);
}

#[tokio::test(start_paused = true)]
async fn an_interrupted_run_is_not_repeated_and_the_next_tick_runs() {
    let cluster = InProcessCluster::new();
    let crashing = cluster.connect().await;
    let tick = now() - SECOND;
    let interrupted = Job::lasting(SECOND * 60);
    let mut run = Box::pin(interrupted.run(&crashing, tick));
    timeout(SECOND, &mut run).await.unwrap_err();
    assert_eq!(interrupted.started.get(), 1);
    // As in a crash, the lock is neither renewed nor released.
    crashing.drain(Duration::ZERO).await;
    sleep(SECOND * 11).await;

    let survivor = cluster.connect().await;
    let job = Job::default();
    job.run(&survivor, tick).await.unwrap();
    assert_eq!(job.started.get(), 0);
    job.run(&survivor, tick + SECOND).await.unwrap();
    assert_eq!(job.finished.get(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_long_run_delays_the_next_tick_and_after_max_wait_skips_it() {
    for (duration, runs) in [(SECOND * 20, 2), (SECOND * 40, 1)] {
        let cluster = InProcessCluster::new();
        let first = cluster.connect().await;
        let second = cluster.connect().await;
        let job = Job::lasting(duration);
        let (earlier, later) = tokio::join!(job.run(&first, now() - SECOND), async {
            sleep(SECOND).await;
            job.run(&second, now()).await
        });
        earlier.unwrap();
        assert_eq!(later.is_ok(), runs == 2);
        assert_eq!(job.finished.get(), runs);
    }
}
