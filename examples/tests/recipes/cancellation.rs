//! Work whose caller is cancelled, or whose lock is lost.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering::SeqCst};
use std::time::Duration;

use redlock_quorum::testing::{InProcessCluster, LocalCluster};
use redlock_quorum::{Loss, Redlock};
use tokio::sync::{Notify, mpsc};
use tokio::time::{sleep, timeout};

use crate::connect;
use crate::recipes::blocking_work::export;
use crate::recipes::cancel_on_loss::rebuild_index;
use crate::recipes::detached_work::update_order;

const SECOND: Duration = Duration::from_secs(1);

/// A counter whose increments are lost if they overlap.
#[derive(Default)]
struct Counter {
    value: AtomicU32,
    was_read: Notify,
}

async fn export_increments(redlock: &Redlock, counter: Arc<Counter>) -> anyhow::Result<()> {
    export(redlock, move |_page| {
        let value = counter.value.load(SeqCst);
        counter.was_read.notify_one();
        std::thread::sleep(SECOND / 5);
        counter.value.store(value + 1, SeqCst);
        Ok(())
    })
    .await
}

/// A handler is dropped between its thread's read and write, and the retry reaches another replica.
/// The bug: the handler owned the guard, so both threads wrote at once.
#[tokio::test]
async fn blocking_work_keeps_its_lock_when_the_caller_is_cancelled() {
    let cluster = LocalCluster::start(3).unwrap();
    let first = connect(cluster.urls()).await;
    let second = connect(cluster.urls()).await;
    let counter = Arc::new(Counter::default());
    tokio::select! {
        biased;
        () = counter.was_read.notified() => {}
        result = export_increments(&first, counter.clone()) => panic!("{result:?}"),
    }
    export_increments(&second, counter.clone()).await.unwrap();
    assert_eq!(counter.value.load(SeqCst), 6);
}

#[tokio::test]
async fn blocking_work_stops_at_the_next_page_after_a_loss() {
    let redlock = InProcessCluster::new().connect().await;
    let client = redlock.clone();
    let (pages, mut written) = mpsc::unbounded_channel();
    let result = export(&redlock, move |page| {
        pages.send(page).unwrap();
        tokio::runtime::Handle::current().block_on(client.shutdown());
        Ok(())
    });
    assert!(result.await.unwrap_err().is::<Loss>());
    assert_eq!(written.recv().await, Some(0));
    assert_eq!(written.recv().await, None);
}

/// A database call: once it is sent, it takes effect even if its future is dropped.
async fn increment_remotely(counter: Arc<Counter>) -> anyhow::Result<()> {
    let database = tokio::spawn(async move {
        let value = counter.value.load(SeqCst);
        sleep(SECOND * 15).await;
        counter.value.store(value + 1, SeqCst);
    });
    Ok(database.await?)
}

#[tokio::test(start_paused = true)]
async fn a_database_call_keeps_its_lock_when_the_caller_is_cancelled() {
    let cluster = InProcessCluster::new();
    let first = cluster.connect().await;
    let second = cluster.connect().await;
    let counter = Arc::new(Counter::default());
    let request = update_order(&first, increment_remotely(counter.clone()));
    timeout(SECOND, request).await.unwrap_err();
    let retry = update_order(&second, increment_remotely(counter.clone()));
    retry.await.unwrap();
    assert_eq!(counter.value.load(SeqCst), 2);
}

#[tokio::test(start_paused = true)]
async fn work_under_a_lock_is_cancelled_within_one_ttl_after_a_partition() {
    let cluster = InProcessCluster::new();
    let redlock = cluster.connect().await;
    let work = tokio::spawn(async move { rebuild_index(&redlock).await });
    sleep(SECOND).await;
    cluster.cut_off();
    let result = timeout(SECOND * 10, work).await.unwrap().unwrap();
    assert!(result.unwrap_err().is::<Loss>());
}
