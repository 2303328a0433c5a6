//! Tests of the features for services: helper tasks, periodic work, and health checks.

use std::assert_matches;
use std::sync::LazyLock;
use std::time::Duration;

use redlock_quorum::testing::{Data, InProcessCluster, LocalCluster};
use redlock_quorum::{ExtendError, Loss, Redlock, Released};

use crate::keep_alive::{KEY, TTL, hold, renewing_client};
use crate::support::{
    LONG, SLACK, builder, client, eventually, failed, give_back, lost, name, no_keys, now, pttl,
    servers, tasks, try_lock,
};

#[tokio::test(flavor = "multi_thread")]
async fn a_lease_handle_observes_the_lock_without_holding_it() {
    let cluster = servers(3);
    let redlock = renewing_client(&cluster).await;
    let guard = hold(&redlock).await;
    let lease = guard.lease();
    assert_eq!(lease.fencing_token(), guard.fencing_token());
    assert!(lease.is_valid() && lease.deadline() > now());
    let helper = tokio::spawn({
        let lease = lease.clone();
        async move { lease.lost().await }
    });
    drop(guard);
    assert_eq!(helper.await.unwrap(), None, "released");
    assert!(!lease.is_valid() && lease.remaining().is_zero());
    no_keys(&cluster).await;

    let guard = hold(&redlock).await;
    let lease = guard.lease();
    redlock.shutdown().await;
    assert_matches!(lease.lost().await, Some(Loss::ShutDown { .. }));
    drop((guard, redlock));
    assert_eq!(lease.lost().await, None);
    eventually(SLACK, "the client has ended", || tasks() == 0).await;
}

/// The bug: after a holder had cancelled its token, to end its own tasks, it was not notified of
/// the deadline.
#[tokio::test(flavor = "multi_thread")]
async fn cancelling_a_cancellation_token_does_not_affect_the_guard() {
    let cluster = servers(1);
    let redlock = renewing_client(&cluster).await;
    let lock = redlock.lock(KEY).ttl(Duration::from_secs(3));
    let guard = lock.keep_alive(false).await.unwrap();
    guard.cancellation_token().cancel();
    assert!(!guard.cancellation_token().is_cancelled());
    assert_matches!(lost(&guard).await, Loss::Expired { .. });
}

#[tokio::test(flavor = "multi_thread")]
async fn leave_keeps_the_lock_for_the_given_time_then_frees_it() {
    let cluster = servers(3);
    let redlock = renewing_client(&cluster).await;
    // Keys that are gone before this time were released.
    let lock = || redlock.lock(KEY).ttl(LONG);
    let at_least = TTL / 4;
    let acquired = now();
    let guard = lock().await.unwrap();
    let waiting = tokio::spawn(lock());
    eventually(SLACK, "it waits", || redlock.stats().waiting == 1).await;
    guard.leave(at_least).await.unwrap();
    // The third node may be about to answer.
    let left = (0..3)
        .filter(|node| pttl(&cluster, *node, KEY) < TTL / 2)
        .count();
    assert!(
        left >= 2 || waiting.is_finished(),
        "it is left to its TTL on {} nodes",
        3 - left
    );
    let next = waiting.await.unwrap().unwrap();
    assert!(acquired.elapsed() >= at_least);

    next.leave(Duration::ZERO).await.unwrap();
    no_keys(&cluster).await;
    let too_long = lock().await.unwrap().leave(Duration::MAX).await;
    assert_matches!(too_long, Err(ExtendError::Invalid(_)));
    no_keys(&cluster).await;
}

/// The number of permits is a key that all holders share.
#[tokio::test(flavor = "multi_thread")]
async fn leaving_a_permit_does_not_affect_other_permits() {
    let cluster = servers(1);
    let redlock = client(&cluster).await;
    let first = redlock.permit("exports", 2).await.unwrap();
    let second = redlock.permit("exports", 2).await.unwrap();
    let keys = || cluster.keys(0).unwrap().len();
    let before = keys();
    first.leave(Duration::from_millis(100)).await.unwrap();
    eventually(SLACK, "the first permit is free", || keys() < before).await;
    assert_eq!(redlock.inspect("exports").await.unwrap().permits(), Some(2));
    second.extend(LONG * 2).await.unwrap();
    let number = pttl(&cluster, 0, "redlock-quorum:semaphore:exports");
    assert!(number > LONG, "{number:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn ready_fails_without_a_quorum_and_succeeds_when_it_returns() {
    let cluster = servers(3);
    let redlock = renewing_client(&cluster).await;
    redlock.ready(LONG).await.unwrap();
    cluster.kill(0).unwrap();
    cluster.kill(1).unwrap();
    eventually(SLACK, "the nodes are missed", || !redlock.has_quorum()).await;
    let error = redlock.ready(Duration::ZERO).await.unwrap_err().to_string();
    let first = format!("2 of 3 nodes must vote; {}: ", name(&cluster, 0));
    assert!(error.contains(&first), "{error}");
    let (ready, ()) = tokio::join!(redlock.ready(LONG), async {
        cluster.restart(0, Data::Kept).unwrap();
    });
    ready.unwrap();
    assert!(redlock.has_quorum());
    drop(hold(&redlock).await);
    redlock.shutdown().await;
    assert!(!redlock.has_quorum(), "it takes no locks");
}

/// The bug: a service was ready although a quorum had just stopped, because the check sent no
/// request.
#[tokio::test(flavor = "multi_thread")]
async fn a_service_is_not_ready_if_a_quorum_does_not_answer() {
    let cluster = servers(3);
    let redlock = renewing_client(&cluster).await;
    redlock.ready(LONG).await.unwrap();
    for node in [0, 1] {
        cluster.pause(node).unwrap();
    }
    let error = redlock.ready(Duration::ZERO).await.unwrap_err();
    assert_eq!(failed(error.votes()), [0, 1]);
}

/// Without the wait for the connections, the first attempt would find nodes that are "not connected
/// yet".
#[tokio::test(flavor = "multi_thread")]
async fn a_client_in_a_static_connects_at_its_first_use() {
    static CLUSTER: LazyLock<LocalCluster> = LazyLock::new(|| servers(3));
    static REDLOCK: LazyLock<Redlock> = LazyLock::new(|| builder(&CLUSTER).connect_lazy().unwrap());
    give_back(try_lock(&REDLOCK, KEY).await.unwrap()).await;
    let shown = format!("{:?}", *REDLOCK);
    let names = [0, 1, 2].map(|node| name(&CLUSTER, node));
    assert_eq!(shown, format!("Redlock {{ nodes: {names:?}, .. }}"));
    REDLOCK.shutdown().await;
}

#[cfg(feature = "serde")]
#[tokio::test(flavor = "multi_thread")]
async fn status_types_are_serializable() {
    let cluster = servers(1);
    let redlock = renewing_client(&cluster).await;
    let guard = hold(&redlock).await;
    let written =
        serde_json::to_value((guard.fencing_token(), redlock.nodes(), redlock.stats())).unwrap();
    assert_eq!(written[0], guard.fencing_token().get());
    let node = serde_json::json!({ "name": name(&cluster, 0), "votes": true, "failure": null });
    assert_eq!(written[1], serde_json::json!([node]));
    let stats = &written[2];
    assert_eq!(
        (&stats["attempts"]["won"], &stats["nodes"][0]["failure"]),
        (&1.into(), &().into())
    );
    assert!(
        stats["nodes"][0]["round_trip_ms"].as_f64() > Some(0.0),
        "{stats}"
    );
}

/// The bug: the first lock future owned the first observation of the nodes. When that future was no
/// longer polled, every other lock of the client waited forever.
#[tokio::test(flavor = "multi_thread")]
async fn an_unpolled_first_lock_future_of_a_lazy_client_blocks_no_other_lock() {
    let cluster = servers(3);
    let redlock = builder(&cluster).connect_lazy().unwrap();
    let mut parked = std::pin::pin!(redlock.lock("parked").into_future());
    assert!(futures::poll!(&mut parked).is_pending());
    let guard = tokio::time::timeout(SLACK, redlock.lock("job").into_future());
    give_back(guard.await.unwrap().unwrap()).await;
}

#[tokio::test(start_paused = true)]
#[expect(deprecated, reason = "the warnings name our methods")]
async fn deprecated_guard_aliases_name_and_unlock_work() {
    let redlock = InProcessCluster::new().connect().await;
    let guard = redlock.lock(KEY).await.unwrap();
    assert_eq!(guard.name(), KEY);
    assert_eq!(guard.unlock().await, Ok(Released::InTime));
    assert_eq!(redlock.holder(KEY).await.unwrap(), None);
}
