//! A replica that drains while it starts a tick.

use std::assert_matches;
use std::time::Duration;

use redlock_quorum::TickOutcome::{AlreadyClaimed, Ran};
use redlock_quorum::testing::InProcessCluster;
use redlock_quorum::{Drained, LockError, TickError};
use tokio::time::{sleep, timeout};

use crate::run_once::{replica, run};
use crate::{JOB, SECOND, millis};

const MILLISECOND: Duration = Duration::from_millis(1);
const DRAIN_TIMEOUT: Duration = Duration::from_secs(20);

async fn after<T>(pause: Duration, future: impl Future<Output = T>) -> T {
    sleep(pause).await;
    future.await
}

/// The bug: a replica set the keys of a claim, and the others skipped the tick. The replica then
/// began to drain, which refused the claim or the lock of the run.
#[tokio::test(start_paused = true)]
async fn a_tick_runs_at_whichever_step_its_replica_begins_to_drain() {
    for drains_at in (1..100).step_by(7) {
        let cluster = InProcessCluster::new();
        let redlock = cluster.connect().await;
        let job = redlock.periodic_job(JOB).unwrap();
        let other = replica(&cluster).await;
        cluster.delay(MILLISECOND * 20);
        let tick = cluster.now();
        let results = tokio::join!(
            run(&job, tick),
            after(MILLISECOND, run(&other, tick)),
            after(MILLISECOND * drains_at, redlock.drain(DRAIN_TIMEOUT)),
        );
        let expected = (Ok(Ran(())), Ok(AlreadyClaimed), Drained::InTime);
        assert_eq!(results, expected, "{drains_at}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_run_gets_other_locks_at_whichever_step_its_replica_calls_drain_after() {
    for drains_at in (1..200).step_by(7) {
        let cluster = InProcessCluster::new();
        let redlock = cluster.connect().await;
        let job = redlock.periodic_job(JOB).unwrap();
        cluster.delay(MILLISECOND * 20);
        let billing = job.run_once(cluster.now(), async |_, guard| {
            sleep(SECOND).await;
            assert!(guard.is_draining());
            assert_eq!(
                run(&job, cluster.now()).await,
                Err(TickError::NotClaimed(LockError::ShutDown))
            );
            redlock.lock("lock:account").await?.finish().await
        });
        let draining = redlock.drain_after(DRAIN_TIMEOUT, async {});
        let results = tokio::join!(billing, after(MILLISECOND * drains_at, draining));
        assert_eq!(results, (Ok(Ran(())), Drained::InTime), "{drains_at}");
    }
}

/// The nodes have executed the attempt, so other replicas may have skipped the tick.
#[tokio::test(start_paused = true)]
async fn a_claim_whose_replies_are_late_is_retried_during_a_drain() {
    let cluster = InProcessCluster::new();
    let redlock = cluster.connect().await;
    let job = redlock.periodic_job(JOB).unwrap();
    cluster.delay(MILLISECOND * 300);
    let results = tokio::join!(run(&job, cluster.now()), async {
        sleep(MILLISECOND * 100).await;
        cluster.delay(Duration::ZERO);
        redlock.drain(DRAIN_TIMEOUT).await
    });
    assert_eq!(results, (Ok(Ran(())), Drained::InTime));
}

/// The retry of a refused attempt joins a wait queue, which must still be open.
#[tokio::test(start_paused = true)]
async fn a_claim_that_collides_with_a_failed_attempt_is_retried_during_a_drain() {
    let cluster = InProcessCluster::new();
    let redlock = cluster.connect().await;
    let job = redlock.periodic_job(JOB).unwrap();
    let tick = cluster.now();
    let claim = format!("{JOB}:{}", millis(tick));
    cluster.take(&claim);
    cluster.delay(MILLISECOND * 20);
    let results = tokio::join!(run(&job, tick), async {
        sleep(MILLISECOND * 10).await;
        cluster.remove(&claim);
        redlock.drain(DRAIN_TIMEOUT).await
    });
    assert_eq!(results, (Ok(Ran(())), Drained::InTime));
}

#[tokio::test(start_paused = true)]
async fn a_claimed_tick_waits_for_the_previous_run_until_the_drain_times_out() {
    let not_started = Err(TickError::NotStarted(LockError::ShutDown));
    for (previous_takes, expected) in [(SECOND * 15, Ok(Ran(()))), (SECOND * 25, not_started)] {
        let cluster = InProcessCluster::new();
        let previous = cluster.connect().await.lock(JOB).await.unwrap();
        tokio::spawn(after(previous_takes, previous.finish()));
        let redlock = cluster.connect().await;
        let job = redlock.periodic_job(JOB).unwrap();
        let limit = previous_takes.min(DRAIN_TIMEOUT) + SECOND * 2;
        let results = tokio::join!(
            timeout(limit, run(&job, cluster.now())),
            timeout(limit, after(SECOND, redlock.drain(DRAIN_TIMEOUT))),
        );
        assert_eq!(results, (Ok(expected), Ok(Drained::InTime)));
    }
}

/// Without its place, the tick would poll in vain while the others hand the lock to each other.
#[tokio::test(start_paused = true)]
async fn a_claimed_tick_keeps_its_place_in_the_queue_during_a_drain() {
    let cluster = InProcessCluster::new();
    for _ in 0..2 {
        let other = cluster.connect().await;
        tokio::spawn(async move {
            while let Ok(_guard) = other.lock(JOB).await {
                sleep(SECOND * 2).await;
            }
        });
    }
    let redlock = cluster.connect().await;
    let job = redlock.periodic_job(JOB).unwrap();
    sleep(SECOND * 5).await;
    let draining = after(SECOND / 2, redlock.drain(SECOND * 5));
    let results = tokio::join!(run(&job, cluster.now()), draining);
    assert_eq!(results, (Ok(Ran(())), Drained::InTime));
}

#[tokio::test(start_paused = true)]
async fn a_shutdown_ends_the_wait_of_a_claimed_tick_at_once() {
    let cluster = InProcessCluster::new();
    let redlock = cluster.connect().await;
    let job = redlock.periodic_job(JOB).unwrap();
    cluster.take(JOB);
    let waiting = timeout(SECOND + MILLISECOND * 10, run(&job, cluster.now()));
    let (result, ()) = tokio::join!(waiting, after(SECOND, redlock.shutdown()));
    assert_eq!(result, Ok(Err(TickError::NotStarted(LockError::ShutDown))));
}

#[tokio::test(start_paused = true)]
async fn a_drain_does_not_wait_for_a_claim_during_an_outage() {
    let cluster = InProcessCluster::new();
    let redlock = cluster.connect().await;
    let job = redlock.periodic_job(JOB).unwrap();
    cluster.cut_off();
    let (result, drained) = tokio::join!(run(&job, cluster.now()), async {
        sleep(SECOND * 5).await;
        timeout(SECOND, redlock.drain(DRAIN_TIMEOUT)).await
    });
    assert_matches!(result, Err(TickError::NotClaimed(_)));
    assert_eq!(drained, Ok(Drained::InTime));
}

#[tokio::test(start_paused = true)]
async fn a_draining_replica_leaves_a_new_tick_to_the_others() {
    let cluster = InProcessCluster::new();
    let redlock = cluster.connect().await;
    let job = redlock.periodic_job(JOB).unwrap();
    let _work = redlock.lock("lock:other").await.unwrap();
    timeout(SECOND, redlock.drain(DRAIN_TIMEOUT))
        .await
        .unwrap_err();
    let tick = cluster.now();
    let refused = Err(TickError::NotClaimed(LockError::ShutDown));
    assert_eq!(run(&job, tick).await, refused);
    assert_eq!(run(&replica(&cluster).await, tick).await, Ok(Ran(())));
}
