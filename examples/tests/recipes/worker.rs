//! A worker that loses its lock.

use std::future::pending;
use std::time::Duration;

use redlock_quorum::Drained;
use redlock_quorum::testing::{InProcessCluster, LocalCluster};
use tokio::time::sleep;

use crate::recipes::cancel_on_loss::rebuild_index;
use crate::recipes::worker_loop::{is_retryable, work};
use crate::{PATIENCE, connect};

const SECOND: Duration = Duration::from_secs(1);

/// The first renewal finds the keys gone, so a `check` fails in the middle of the batch.
#[tokio::test(start_paused = true)]
async fn a_worker_acquires_its_lock_again_after_a_loss_and_ends_with_the_drain() {
    let cluster = InProcessCluster::new();
    let redlock = cluster.connect().await;
    let faults = async {
        sleep(SECOND).await;
        cluster.remove("lock:batch");
        sleep(SECOND * 7).await;
        assert!(redlock.holder("lock:batch").await?.is_some());
        anyhow::Ok(redlock.drain(PATIENCE).await)
    };
    let _ = tokio::try_join!(work(&redlock), faults).unwrap();
}

/// An open stream keeps the client from draining. A batch that began late would be cut off.
#[tokio::test(start_paused = true)]
async fn a_worker_takes_no_further_batch_beside_a_request_that_never_ends() {
    let redlock = InProcessCluster::new().connect().await;
    let stop = async {
        sleep(SECOND).await;
        redlock.drain_after(SECOND * 25, pending()).await
    };
    let (worked, drained) = tokio::join!(work(&redlock), stop);
    worked.unwrap();
    let abandoned = Vec::new();
    assert_eq!(drained, Drained::TimedOut { abandoned });
}

/// The signal comes while the worker waits. It gets the lock too late for a whole batch of 10 s.
#[tokio::test(start_paused = true)]
async fn a_worker_begins_no_batch_with_a_lock_that_it_gets_after_the_signal() {
    let cluster = InProcessCluster::new();
    let held = cluster.connect().await.lock("lock:batch").await.unwrap();
    let redlock = cluster.connect().await;
    let request = async {
        sleep(SECOND * 17).await;
        drop(held);
        sleep(SECOND * 3).await;
    };
    let stop = async {
        sleep(SECOND).await;
        redlock.drain_after(SECOND * 25, request).await
    };
    let (worked, drained) = tokio::join!(work(&redlock), stop);
    assert_eq!(drained, Drained::InTime);
    worked.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_worker_retries_after_each_report_of_a_loss_but_not_after_a_mistake() {
    let cluster = InProcessCluster::new();
    let redlock = cluster.connect().await;
    let finished = redlock.lock("lock:finished").await.unwrap();
    let left = redlock.lock("lock:left").await.unwrap();
    let mistake = left.extend(Duration::ZERO).await.unwrap_err();
    assert!(!is_retryable(&mistake.into()));
    let (cancelled, ()) = tokio::join!(rebuild_index(&redlock), async {
        sleep(SECOND).await;
        cluster.cut_off();
        sleep(SECOND * 10).await;
    });
    for error in [
        cancelled.unwrap_err(),
        left.extend(SECOND).await.unwrap_err().into(),
        left.leave(SECOND * 20).await.unwrap_err().into(),
        finished.finish().await.unwrap_err().into(),
    ] {
        assert!(is_retryable(&error.context("batch 7")));
    }
}

/// The successor writes before the first holder has noticed its loss.
#[tokio::test]
async fn a_worker_retries_after_a_stale_fenced_write() -> anyhow::Result<()> {
    let cluster = LocalCluster::start(1)?;
    let redlock = connect(cluster.urls()).await;
    let data = redis::Client::open(cluster.url(0))?;
    let mut data = data.get_multiplexed_async_connection().await?;
    data.set_response_timeout(PATIENCE);
    let first = redlock.lock("lock:batch").await?;
    let stale = first.fenced("batch:fence")?;
    redlock.dangerous_break("lock:batch").await?;
    let successor = connect(cluster.urls()).await.lock("lock:batch").await?;
    let current = successor.fenced("batch:fence")?;
    let write = redis::Cmd::set("batch", 1);
    current.query_async::<()>(&write, &mut data).await?;
    let refused = stale.query_async::<()>(&write, &mut data).await;
    assert!(is_retryable(&refused.unwrap_err().into()));
    Ok(())
}
