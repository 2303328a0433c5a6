//! The in-process cluster, on which services test their own logic. Time is paused, so no test
//! waits. `fake_parity.rs` tests the behaviour that it shares with real servers.

use std::assert_matches;
use std::time::Duration;

use futures::future::join_all;
use redlock_quorum::testing::{InProcessCluster, contended, expired, fencing_token, no_quorum};
use redlock_quorum::{LockError, Loss, OptionalExt as _, Retry};

const KEY: &str = "job";

#[tokio::test(start_paused = true)]
async fn injected_faults_cause_contention_lock_loss_and_no_quorum() {
    let cluster = InProcessCluster::new();
    let redlock = cluster.connect().await;
    let mutex = redlock.mutex(KEY).unwrap();
    cluster.take(KEY);
    assert!(mutex.lock().await.unwrap_err().is_contended());
    cluster.remove(KEY);
    let guard = mutex.lock().await.unwrap();
    cluster.remove(KEY);
    assert_matches!(guard.lost().await, Loss::Denied { .. });

    cluster.delay(Duration::from_secs(1));
    assert_matches!(
        mutex.try_lock().await,
        Err(LockError::NoQuorum { .. }),
        "nodes have 250 ms to answer"
    );
    cluster.delay(Duration::ZERO);
    redlock.ready(Duration::from_secs(30)).await.unwrap();

    let guard = mutex.lock().await.unwrap();
    cluster.cut_off();
    assert_matches!(guard.lost().await, Loss::Expired { .. });
    assert!(!redlock.has_quorum());
    assert_matches!(mutex.try_lock().await, Err(LockError::NoQuorum { .. }));
    cluster.reconnect();
    drop(mutex.lock().await.unwrap());
}

#[tokio::test(start_paused = true)]
async fn a_link_has_its_own_faults_and_those_of_its_cluster() {
    let cluster = InProcessCluster::new();
    let link = cluster.link();
    let clients = [link.connect().await, cluster.link().connect().await];
    let can_lock = async || {
        // Long enough for a client to reconnect.
        tokio::time::sleep(Duration::from_secs(5)).await;
        let first = clients[0].try_lock("first").await.optional();
        let second = clients[1].try_lock("second").await.optional();
        [first.is_ok(), second.is_ok()]
    };
    link.clone().cut_off();
    cluster.reconnect();
    assert_eq!(can_lock().await, [false, true]);
    cluster.cut_off();
    link.reconnect();
    assert_eq!(can_lock().await, [false, false]);
    cluster.reconnect();
    link.delay(Duration::from_millis(150));
    assert_eq!(can_lock().await, [true, true]);
    // Only the sum exceeds the node timeout.
    cluster.delay(Duration::from_millis(150));
    assert_eq!(can_lock().await, [false, true]);
}

/// The bug: a node applied the delay to each of a client's commands in sequence, so ten concurrent
/// locks got no quorum.
#[tokio::test(start_paused = true)]
async fn delayed_replies_arrive_concurrently() {
    let cluster = InProcessCluster::new();
    let redlock = cluster.connect().await;
    let delay = Duration::from_millis(130);
    cluster.delay(delay);
    let locks = (0..10).map(|i| {
        let mutex = redlock.mutex(format!("job {i}")).unwrap();
        async move {
            tokio::time::sleep(Duration::from_millis(7 * i)).await;
            tokio::time::timeout(delay + Duration::from_millis(10), mutex.try_lock()).await
        }
    });
    for lock in join_all(locks).await {
        drop(lock.expect("as late as one alone").unwrap());
    }
}

/// `advance` would jump over the renewals, as the documentation says.
#[tokio::test(start_paused = true)]
async fn in_paused_time_a_lock_survives_sleep_but_expires_on_advance() {
    let redlock = InProcessCluster::new().connect().await;
    let guard = redlock.lock(KEY).await.unwrap();
    tokio::time::sleep(Duration::from_mins(10)).await;
    assert!(guard.is_valid() && redlock.has_quorum());
    tokio::time::advance(Duration::from_secs(60)).await;
    assert!(!guard.is_valid());
}

#[test]
fn testing_helpers_construct_errors_losses_and_fencing_tokens() {
    assert!(contended(KEY).is_contended());
    assert_eq!(
        no_quorum(KEY).to_string(),
        "no quorum for \"job\": 2 of 3 nodes must answer (a: unreachable: connection refused; b: unreachable: \
         connection refused; c: unreachable: connection refused)"
    );
    assert_matches!(expired(KEY), Loss::Expired { resource, .. } if resource == KEY);
    assert!(fencing_token(8) > fencing_token(7));
}

/// The bug: a client that was shut down joined the queue of a contended lock, and slept there for
/// seconds.
#[tokio::test(start_paused = true)]
#[expect(clippy::disallowed_methods, reason = "tokio's time, which is paused")]
async fn lock_fails_immediately_after_shutdown() {
    let cluster = InProcessCluster::new();
    let redlock = cluster.connect().await;
    cluster.take(KEY);
    assert!(redlock.try_lock(KEY).await.optional().unwrap().is_none());
    redlock.shutdown().await;
    let began = tokio::time::Instant::now();
    assert_eq!(redlock.lock(KEY).await.unwrap_err(), LockError::ShutDown);
    assert_eq!(began.elapsed(), Duration::ZERO);
}

/// The end of the wait cuts the third attempt short, which says nothing about the nodes.
#[tokio::test(start_paused = true)]
async fn a_wait_for_a_held_lock_that_expires_mid_attempt_reports_contention() {
    let cluster = InProcessCluster::new();
    let redlock = cluster.connect().await;
    cluster.take(KEY);
    cluster.delay(Duration::from_millis(10));
    let retry = Retry::fixed(u32::MAX, Duration::ZERO);
    let lock = redlock.lock(KEY).retry(retry);
    let error = lock.max_wait(Duration::from_millis(25)).await.unwrap_err();
    assert!(error.is_contended(), "{error}");
}

/// The bug: the outage was reported as contention. A job then silently runs on no host.
#[tokio::test(start_paused = true)]
async fn a_read_wait_that_expires_before_any_reply_does_not_report_contention() {
    let cluster = InProcessCluster::new();
    let redlock = cluster.connect().await;
    cluster.delay(Duration::from_millis(200));
    let lock = redlock.lock_shared(KEY);
    let error = lock.max_wait(Duration::from_millis(100)).await.unwrap_err();
    assert!(!error.is_contended(), "{error}");
}

/// Clients that all want one lock all the time. The release goes to the queue node, which notifies the next client, whose
/// attempt goes to all nodes.
#[tokio::test(start_paused = true)]
#[expect(clippy::disallowed_methods, reason = "the time of the simulated nodes")]
async fn a_lock_takes_two_round_trips_from_one_process_to_the_next() {
    const ROUND_TRIP: Duration = Duration::from_millis(10);
    const WORK: Duration = Duration::from_millis(30);
    const TURNS: usize = 4;
    for clients in [4, 16] {
        let cluster = InProcessCluster::new();
        let clients = join_all((0..clients).map(|_| cluster.connect())).await;
        cluster.delay(ROUND_TRIP);
        let began = tokio::time::Instant::now();
        let taken = clients.iter().map(async |redlock| {
            let mut taken = Vec::new();
            for _ in 0..TURNS {
                let guard = redlock.lock(KEY).await.unwrap();
                taken.push(began.elapsed());
                tokio::time::sleep(WORK).await;
                guard.finish().await.unwrap();
            }
            taken
        });
        let mut taken = join_all(taken).await.concat();
        taken.sort_unstable();
        // In the first turn the clients come all at once, and find their order.
        for pair in taken[clients.len()..].windows(2) {
            assert_eq!(pair[1] - pair[0] - WORK, ROUND_TRIP * 2, "{taken:?}");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn remove_ends_all_permits_of_a_semaphore() {
    let cluster = InProcessCluster::new();
    let redlock = cluster.connect().await;
    let permits = join_all((0..64).map(|_| redlock.permit(KEY, 64).into_future())).await;
    cluster.remove(KEY);
    tokio::time::sleep(Duration::from_secs(10)).await;
    for permit in permits {
        assert_matches!(permit.unwrap().check(), Err(Loss::Denied { .. }));
    }
}

#[tokio::test(start_paused = true)]
async fn the_error_of_a_full_semaphore_names_its_permits() {
    let redlock = InProcessCluster::new().connect().await;
    let semaphore = redlock.semaphore(KEY, 2).unwrap();
    let _permits = join_all([semaphore.acquire(), semaphore.acquire()]).await;
    for refused in [semaphore.try_acquire().await, semaphore.acquire().await] {
        let message = refused.unwrap_err().to_string();
        assert!(message.contains("no free permit"), "{message}");
    }
}
