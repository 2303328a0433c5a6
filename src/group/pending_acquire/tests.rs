//! Tests of a client whose clock stops, as on a frozen virtual machine.

#![allow(clippy::unwrap_used, reason = "a test says what went wrong by failing")]

use std::sync::Arc;
use std::time::Duration;

use futures::future::{join, join_all};

use crate::Redlock;
use crate::testing::LocalCluster;
use crate::verification::support::WrongClock;

const TTL: Duration = Duration::from_secs(8);
const PAUSE: Duration = Duration::from_secs(1);

/// Several attempts see that the nodes' clocks have jumped ahead, and the jump is applied once. New
/// locks wait for as long as a lease of another client may outlast its keys. The bug: the clock of
/// the client was put forward once for each attempt that shared a reading. Leases ended early, and
/// so did the quarantine of a node that had forgotten locks.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn held_locks_stay_valid_and_new_locks_succeed_after_a_short_clock_pause() {
    let cluster = LocalCluster::start(3).unwrap();
    let clock = WrongClock::default();
    let builder = Redlock::builder()
        .nodes(cluster.urls())
        .ttl(TTL)
        .max_ttl(TTL)
        .node_timeout(TTL * 3 / 4)
        .connect_timeout(TTL * 2)
        .keep_alive(false);
    let redlock = builder.connect_with(Arc::new(clock.clone())).await.unwrap();
    let guard = redlock.lock("job").await.unwrap();
    // Nothing reaches the client meanwhile, because the nodes are paused, too.
    (0..3).for_each(|node| cluster.pause(node).unwrap());
    clock.pause();
    tokio::time::sleep(PAUSE).await;
    clock.resume();
    let attempts = join_all((0..40).map(|i| redlock.lock(format!("other-{i}"))));
    let resumed = async { (0..3).for_each(|node| cluster.resume(node).unwrap()) };
    let (locked, ()) = join(attempts, resumed).await;
    assert!(locked.iter().all(Result::is_ok), "{locked:?}");
    assert!(guard.is_valid(), "its lease is shorter by the pause only");
}
