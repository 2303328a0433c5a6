//! The renewer, the task that renews a client's leases: when it starts and stops, and what it
//! needs.

use std::assert_matches;
use std::time::Duration;

use futures::future::try_join_all;
use redlock_quorum::{Loss, NodeFailure, NodeVote};

use crate::keep_alive::{KEY, TTL, hold, renewing_client, stays_held};
use crate::support::{
    LONG, SLACK, builder, eventually, everywhere, give_back, lost, now, on_one_thread, plant, run,
    runtime, servers, tasks, tasks_at_rest,
};

/// The bug: the renewer exited after a released lease, but slept forever after a lost one.
#[tokio::test(flavor = "multi_thread")]
async fn renewer_exits_when_its_last_lease_ends_for_any_reason() {
    let cluster = servers(3);
    let redlock = renewing_client(&cluster).await;
    let at_rest = tasks_at_rest(&redlock).await;
    for end in ["released", "dropped", "expired", "denied"] {
        let lock = redlock.lock(KEY).ttl(TTL / 2);
        let guard = lock.keep_alive(end != "expired").await.unwrap();
        assert_eq!(tasks(), at_rest + 1, "{end}");
        match end {
            "released" => give_back(guard).await,
            "dropped" => drop(guard),
            _ => {
                if end == "denied" {
                    everywhere(&cluster, &["DEL", KEY]);
                }
                lost(&guard).await;
            }
        }
        eventually(SLACK, end, || tasks() == at_rest).await;
    }
}

/// The bug: the renewer ran where the first lock was acquired, and ended with that runtime. The
/// leases of other runtimes then expired, and their holders were not notified.
#[test]
fn renewer_outlives_the_runtime_of_the_first_lock() {
    let cluster = servers(3);
    let home = runtime();
    let guest = runtime();
    let redlock = home.block_on(renewing_client(&cluster));
    let first = guest.block_on(redlock.lock("first")).unwrap();
    let second = home.block_on(redlock.lock("second")).unwrap();
    drop(guest);
    home.block_on(stays_held(&first));
    assert!(second.is_valid());
    for guard in [first, second] {
        home.block_on(give_back(guard));
    }
}

/// The bug: the first renewal was due a part of the TTL after the lock was acquired. A lease counts from its
/// request, so a lease that took long to acquire was over by then.
#[tokio::test(flavor = "multi_thread")]
async fn a_slowly_acquired_lease_is_renewed_in_time() {
    let cluster = servers(3);
    let ttl = Duration::from_secs(20);
    let delay = Duration::from_millis(15_700);
    let redlock = builder(&cluster)
        .ttl(ttl)
        .node_timeout(ttl - Duration::from_millis(50))
        .max_ttl(LONG)
        // The nodes do not answer for longer than an observation stays valid.
        .dangerous_no_restart_guard()
        .keep_alive(true);
    let redlock = redlock
        .min_validity(Duration::from_millis(50))
        .connect()
        .await
        .unwrap();
    // Several leases, because each has another time for its first renewal.
    let locks = ["a", "b", "c", "d"].map(|name| redlock.lock(name));
    (0..2).for_each(|node| cluster.pause(node).unwrap());
    let delayed = async {
        tokio::time::sleep(delay).await;
        (0..2).for_each(|node| cluster.resume(node).unwrap());
    };
    let began = now();
    let (guards, ()) = tokio::join!(try_join_all(locks), delayed);
    let guards = guards.unwrap();
    assert!(began.elapsed() >= delay, "they were slow to win");
    eventually(SLACK, "renewed", || {
        guards.iter().all(|guard| guard.remaining() > ttl - delay)
    })
    .await;
    for guard in guards {
        give_back(guard).await;
    }
}

/// The bug: the shutdown gave up after a fixed time, however many locks had to be released.
#[test]
fn shutdown_waits_for_all_releases_while_a_slow_node_keeps_replying() {
    const PART: i64 = 512;
    let cluster = servers(1);
    let runtime = on_one_thread();
    // Longer than the node is silent below, even if the machine pauses for a while.
    let limit = Duration::from_secs(8);
    let redlock = runtime
        .block_on(builder(&cluster).connect_timeout(limit).connect())
        .unwrap();
    // In parts, because a slow machine does not get the answers to so many at once within the node timeout.
    let mut guards = Vec::new();
    for part in 0..24 {
        let locks = (0..500).map(|i| redlock.lock(format!("job-{part}-{i}")));
        guards.extend(runtime.block_on(try_join_all(locks)).unwrap());
    }
    let keys = || cluster.command(0, &["DBSIZE"]).unwrap().int().unwrap();
    std::thread::scope(|scope| {
        // For longer than the limit, the node answers only a part of the releases at a time: enough of them
        // that the kernel sees progress, because otherwise it drops the connection after five seconds.
        scope.spawn(|| {
            for _ in 0..18 {
                cluster.pause(0).unwrap();
                std::thread::sleep(limit / 16);
                cluster.resume(0).unwrap();
                let resumed = now();
                let before = keys();
                if before <= PART {
                    break;
                }
                while before - keys() < PART && resumed.elapsed() < limit / 16 {}
            }
        });
        drop(guards);
        runtime.block_on(redlock.shutdown());
        assert_eq!(cluster.keys(0).unwrap(), [""; 0]);
    });
}

/// The loss is announced at once, although the extension itself waits for nodes that may still extend.
/// The bug: the loss was announced only when the extension gave up.
#[tokio::test(flavor = "multi_thread")]
async fn a_loss_found_by_an_extension_is_reported_at_once() {
    let cluster = servers(3);
    plant(&cluster, 0, KEY);
    let patient = builder(&cluster).node_timeout(LONG / 2);
    let redlock = patient.connect().await.unwrap();
    let guard = redlock.lock(KEY).await.unwrap();
    let token = guard.cancellation_token();
    run(&cluster, 1, &["DEL", KEY]);
    for node in [0, 2] {
        cluster.pause(node).unwrap();
    }
    tokio::select! {
        () = token.cancelled() => {}
        extended = guard.extend(LONG) => panic!("{extended:?}"),
        () = tokio::time::sleep(SLACK) => panic!("the loss was not reported"),
    }
    assert_matches!(lost(&guard).await, Loss::Denied { .. });
}

/// A loss includes the reasons of the nodes that did not renew, not only the fact.
#[tokio::test(flavor = "multi_thread")]
async fn a_loss_includes_the_node_replies() {
    let cluster = servers(3);
    let redlock = renewing_client(&cluster).await;
    let guard = hold(&redlock).await;
    cluster.pause(0).unwrap();
    let no_writes = ["CONFIG", "SET", "min-replicas-to-write", "1"];
    run(&cluster, 1, &no_writes);
    let loss = lost(&guard).await;
    let Loss::Expired { votes, .. } = &loss else {
        panic!("{loss}")
    };
    let votes: Vec<_> = votes.iter().map(|(_, vote)| vote).collect();
    assert_matches!(
        votes[1],
        NodeVote::Unknown(NodeFailure::Refused { .. }),
        "{loss}"
    );
    assert_eq!(votes[2], &NodeVote::Granted, "{loss}");
}

/// A client that was stopped itself has not asked any node, and must not report that the nodes did not
/// answer.
#[tokio::test]
async fn expiry_without_renewal_reports_all_nodes_as_not_awaited() {
    let cluster = servers(3);
    let redlock = renewing_client(&cluster).await;
    // Otherwise a thread of the library renews the lease.
    let lock = redlock.lock(KEY).ttl(TTL / 8).keep_alive(false);
    let guard = lock.await.unwrap();
    // Nothing else runs on this runtime.
    std::thread::sleep(TTL / 8);
    assert!(
        guard.cancellation_token().is_cancelled(),
        "by the clock, before any timer was polled"
    );
    let loss = lost(&guard).await;
    let Loss::Expired { votes, .. } = &loss else {
        panic!("{loss}")
    };
    assert!(
        votes.iter().all(|(_, vote)| *vote == NodeVote::NotAwaited),
        "{loss}"
    );
}
