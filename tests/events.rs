//! The events at the level `info` about slow calls and leaders, on in-process nodes.

#![cfg(feature = "testing")]
#![allow(clippy::unwrap_used, reason = "a test says what went wrong by failing")]

#[path = "support/thread_log.rs"]
mod thread_log;

use std::time::Duration;

use futures::future::join_all;
use redlock_quorum::testing::InProcessCluster;
use redlock_quorum::{Redlock, Retry};
use tokio::time::{sleep, timeout};
use tracing::{Instrument as _, info_span};

const NAME: &str = "lock:account:42";
const SECOND: Duration = Duration::from_secs(1);

async fn service() -> (InProcessCluster, Redlock) {
    thread_log::start();
    let cluster = InProcessCluster::new();
    let redlock = cluster.connect().await;
    (cluster, redlock)
}

/// The lines with the target of slow calls, which the manual promises.
fn slow_calls() -> Vec<String> {
    const TARGET: &str = "redlock_quorum::slow_wait";
    let manual = include_str!("../docs/monitoring.md");
    assert!(manual.contains(&format!("{TARGET}=off")));
    thread_log::lines_with(&format!(" {TARGET}: "))
}

#[track_caller]
fn assert_has(line: &str, parts: &[&str]) {
    for part in parts {
        assert!(line.contains(part), "{line} lacks {part}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_call_logs_the_holder_after_a_second_and_then_its_success_in_the_callers_span() {
    for retry in [Retry::fifo(), Retry::fixed(3, SECOND * 3)] {
        let (cluster, redlock) = service().await;
        let other = cluster.connect().await;
        let held = other.lock(NAME).owner("transfer-7").await.unwrap();
        let call = async move { redlock.lock(NAME).retry(retry).await };
        let call = tokio::spawn(call.instrument(info_span!("request")));
        sleep(SECOND * 99 / 100).await;
        assert_eq!(slow_calls(), [""; 0]);
        sleep(SECOND * 2 / 100).await;
        assert_eq!(slow_calls().len(), 1);
        sleep(SECOND * 2).await;
        drop(held);
        drop(call.await.unwrap().unwrap());

        let lines = slow_calls();
        thread_log::assert_documented("log-slow-call", &lines);
        for line in lines {
            assert_has(&line, &["INFO request:"]);
        }
    }
}

/// The waiter at the head of the client's queue logs nothing, so the slow call is a follower.
#[tokio::test(start_paused = true)]
async fn a_call_behind_another_is_logged_with_its_total_wait() {
    let (_cluster, redlock) = service().await;
    let held = redlock.lock(NAME).await.unwrap();
    let head = async { drop(redlock.lock(NAME).max_wait(SECOND * 61).await.unwrap()) };
    let follower = async {
        sleep(SECOND).await;
        drop(redlock.lock(NAME).await.unwrap());
    };
    let holder = async {
        sleep(SECOND * 7 / 2).await;
        drop(held);
    };
    tokio::join!(head, follower, holder);
    let [waiting, acquired] = slow_calls().try_into().unwrap();
    assert_has(&waiting, &["is held by this client"]);
    assert_has(&acquired, &["elapsed=2.5"]);
}

#[tokio::test(start_paused = true)]
async fn a_cancelled_call_has_logged_the_failed_nodes() {
    let (cluster, redlock) = service().await;
    cluster.cut_off();
    timeout(SECOND * 2, redlock.lock(NAME)).await.unwrap_err();
    let [waiting] = slow_calls().try_into().unwrap();
    assert_has(&waiting, &["no quorum", "a:6379: unreachable"]);
}

#[tokio::test(start_paused = true)]
async fn the_value_of_a_foreign_key_is_not_logged() {
    let (cluster, redlock) = service().await;
    cluster.take(NAME);
    redlock.lock(NAME).max_wait(SECOND * 2).await.unwrap_err();
    let [waiting] = slow_calls().try_into().unwrap();
    assert_has(&waiting, &["is held by \"another program\""]);
    assert!(!waiting.contains("another client"), "{waiting}");
}

/// Bursts of 100 calls begin every 4 s, and each is slow.
#[tokio::test(start_paused = true)]
async fn a_client_logs_one_slow_call_in_ten_seconds_and_counts_the_others() {
    let (_cluster, redlock) = service().await;
    for _ in 0..4 {
        let held = redlock.lock(NAME).await.unwrap();
        let calls = (0..100).map(async |_| drop(redlock.lock(NAME).await.unwrap()));
        let holder = async {
            sleep(SECOND * 2).await;
            drop(held);
        };
        tokio::join!(join_all(calls), holder, sleep(SECOND * 4));
    }
    let [first, _, second, _] = slow_calls().try_into().unwrap();
    assert!(first.ends_with("repeated=0"), "{first}");
    assert!(second.ends_with("repeated=299"), "{second}");
}

#[tokio::test(start_paused = true)]
async fn calls_that_are_short_or_expect_to_wait_log_nothing() {
    let (cluster, redlock) = service().await;
    let other = cluster.connect().await;
    let _held = other.lock(NAME).await.unwrap();
    let _permit = other.permit("exports", 1).await.unwrap();
    let election = redlock.election(NAME).unwrap().max_wait(SECOND * 5);
    election.campaign().await.unwrap_err();
    let permit = redlock.permit("exports", 1).max_wait(SECOND * 5);
    permit.await.unwrap_err();
    redlock.lock(NAME).max_wait(SECOND * 61).await.unwrap_err();
    redlock.lock(NAME).max_wait(SECOND).await.unwrap_err();
    cluster.delay(SECOND * 2);
    redlock.try_lock(NAME).await.unwrap_err();
    assert_eq!(slow_calls(), [""; 0]);
}

/// The terms end with a release, a drop, a loss and a drain.
#[tokio::test(start_paused = true)]
async fn each_term_logs_its_beginning_and_its_end() {
    const ELECTION: &str = "lock:outbox";
    let (cluster, redlock) = service().await;
    let election = redlock.election(ELECTION).unwrap();
    drop(redlock.lock(ELECTION).await.unwrap());

    let released = election.campaign().await.unwrap();
    let mut terms = vec![released.term()];
    released.finish().await.unwrap();
    terms.push(election.campaign().await.unwrap().term());
    let lost = election.campaign().await.unwrap();
    terms.push(lost.term());
    cluster.remove(ELECTION);
    lost.lost().await;
    drop(lost);
    let abandoned = election.campaign().await.unwrap();
    terms.push(abandoned.term());
    redlock.drain(SECOND).await;
    drop(abandoned);

    let lines = thread_log::lines_with(" the leader ");
    assert_eq!(lines.len(), 2 * terms.len(), "{lines:#?}");
    thread_log::assert_documented("log-leader", &lines[..2]);
    for ([began, ended], term) in lines.as_chunks().0.iter().zip(terms) {
        let fields = format!("resource={ELECTION:?} term={term}");
        assert_has(began, &["INFO", "became the leader", &fields]);
        assert_has(ended, &["INFO", "no longer the leader", &fields, "held="]);
    }
}
