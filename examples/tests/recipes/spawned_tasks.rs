//! A lost lock aborts the tasks of a `JoinSet`, but not those of `tokio::spawn`.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use redlock_quorum::Redlock;
use redlock_quorum::testing::InProcessCluster;
use tokio::task::JoinSet;
use tokio::time::sleep;

const SECOND: Duration = Duration::from_secs(1);

/// Starts tasks that never end, and counts those that are alive.
struct Workers {
    uses_join_set: bool,
    alive: Arc<()>,
}

impl Workers {
    async fn work(&self) -> anyhow::Result<()> {
        let alive = Arc::clone(&self.alive);
        let task = async move {
            let _alive = alive;
            pending::<()>().await;
        };
        if self.uses_join_set {
            JoinSet::from_iter([task]).join_all().await;
        } else {
            tokio::spawn(task).await?;
        }
        Ok(())
    }

    fn count(&self) -> usize {
        Arc::strong_count(&self.alive) - 1
    }
}

/// Counts the tasks of a service before, during and after an outage that costs it the lock.
async fn assert_only_a_join_set_ends_the_task(service: impl AsyncFn(&Redlock, &Workers)) {
    for (uses_join_set, expected) in [(true, [1, 0, 1]), (false, [1, 1, 2])] {
        let cluster = InProcessCluster::new();
        let redlock = cluster.connect().await;
        let workers = Workers {
            uses_join_set,
            alive: Arc::default(),
        };
        let outage = async {
            sleep(SECOND * 15).await;
            let before = workers.count();
            cluster.cut_off();
            sleep(SECOND * 15).await;
            let during = workers.count();
            cluster.reconnect();
            sleep(SECOND * 30).await;
            [before, during, workers.count()]
        };
        tokio::select! {
            () = service(&redlock, &workers) => panic!("the service has ended"),
            counts = outage => assert_eq!(counts, expected),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_tasks_of_a_leader_end_with_its_term() {
    assert_only_a_join_set_ends_the_task(async |redlock, workers| {
        let election = redlock.election("lock:job").unwrap();
        let _ = election.lead(async |_| workers.work().await).await;
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn the_tasks_of_run_flat_end_with_the_lock() {
    assert_only_a_join_set_ends_the_task(async |redlock, workers| {
        let mutex = redlock.mutex("lock:job").unwrap();
        while mutex
            .run_flat(async |_| workers.work().await)
            .await
            .is_err()
        {}
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn the_tasks_of_a_periodic_job_end_with_its_run() {
    assert_only_a_join_set_ends_the_task(async |redlock, workers| {
        let job = redlock.periodic_job("lock:job").unwrap();
        let schedule = job.run_every(SECOND * 10, async |_, _| workers.work().await);
        schedule.unwrap().await;
    })
    .await;
}
