//! Background campaigns in a deploy, and after a crash.

use std::time::Duration;

use futures::FutureExt as _;
use redlock_quorum::testing::InProcessCluster;
use redlock_quorum::{Drained, Redlock};
use tokio::time::{sleep, timeout};

use crate::PATIENCE;
use crate::recipes::leader_supervisor::supervise;
use crate::recipes::leader_timer::schedule;
use crate::recipes::serve_or_forward::handle;

const SECOND: Duration = Duration::from_secs(1);

/// Stops the client, and awaits its `recipe`. Checks that both take `seconds`, and that the next
/// replica gets the lock `name` no earlier and no later.
async fn assert_hands_over_in(
    seconds: u32,
    cluster: &InProcessCluster,
    redlock: &Redlock,
    name: &str,
    recipe: impl Future<Output = anyhow::Result<()>>,
) {
    let next = cluster.connect().await;
    let signal = cluster.now();
    let elapsed = || cluster.now().duration_since(signal).unwrap().as_secs();
    let elected = next.lock(name).map(|guard| guard.map(|_| elapsed()));
    let stopping = redlock.drain_after(SECOND * 25, async {});
    let (drained, ended, elected) = tokio::join!(stopping, timeout(PATIENCE, recipe), elected);
    ended.unwrap().unwrap();
    assert_eq!(drained, Drained::InTime);
    assert_eq!([elected.unwrap(), elapsed()], [u64::from(seconds); 2]);
}

/// The step lasts from second 60 to 75, which is longer than the TTL.
#[tokio::test(start_paused = true)]
async fn a_timer_hands_over_after_its_step_and_at_once_from_its_sleep() {
    for (signal_at, seconds) in [(30.5, 0), (60.5, 14)] {
        let cluster = InProcessCluster::new();
        let redlock = cluster.connect().await;
        let mut timer = Box::pin(schedule(&redlock));
        let running = timeout(SECOND.mul_f64(signal_at), &mut timer);
        running.await.unwrap_err();
        assert_hands_over_in(seconds, &cluster, &redlock, "lock:mails", timer).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_supervisor_outlasts_a_lost_term_and_hands_over_at_once() {
    let cluster = InProcessCluster::new();
    let redlock = cluster.connect().await;
    let mut supervisor = Box::pin(supervise(&redlock));
    timeout(SECOND, &mut supervisor).await.unwrap_err();
    cluster.remove("lock:consumer");
    timeout(SECOND * 15, &mut supervisor).await.unwrap_err();
    assert!(redlock.holder("lock:consumer").await.unwrap().is_some());
    assert_hands_over_in(0, &cluster, &redlock, "lock:consumer", supervisor).await;
}

/// Replica `a` resigns during a request. Replica `b` takes over, crashes, and restarts.
#[tokio::test(start_paused = true)]
async fn a_replica_never_forwards_to_itself() {
    let cluster = InProcessCluster::new();
    let start = async |link: &InProcessCluster, address: &str| {
        let election = link.connect().await.election("lock:api").unwrap();
        let campaign = election.clone().value(address).spawn().unwrap();
        sleep(SECOND).await;
        (election, campaign)
    };
    let link = cluster.link();
    let (election, a) = start(&cluster, "a").await;
    let (election_of_b, b) = start(&link, "b").await;
    assert_eq!(handle(&election_of_b, &b, "b").await, 307);

    let during_request = async {
        sleep(SECOND).await;
        a.resign().await;
        handle(&election, &a, "a").await
    };
    let statuses = tokio::join!(handle(&election, &a, "a"), during_request);
    assert_eq!(statuses, (200, 503));
    sleep(SECOND).await;
    assert_eq!(handle(&election, &a, "a").await, 307);

    link.cut_off();
    let (election, b) = start(&cluster, "b").await;
    assert_eq!(handle(&election, &b, "b").await, 503);
    sleep(SECOND * 12).await;
    assert_eq!(handle(&election, &b, "b").await, 200);
}
