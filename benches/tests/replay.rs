//! Each replay makes a node run the same commands as the side of this library that it replays.

#![cfg(unix)]
#![allow(clippy::unwrap_used, reason = "a test says what went wrong by failing")]

use std::collections::BTreeMap;
use std::time::Duration;

use redlock_bench::sides::{REPLAYS, Side};
use redlock_quorum::Redlock;
use redlock_quorum::testing::LocalCluster;
use redlock_quorum::testing::support::command_counts;

/// Enough cycles that the library's periodic commands round to none per cycle.
const CYCLES: usize = 500;

#[tokio::test]
async fn benchmark_baselines_send_the_same_commands_as_the_library() {
    let cluster = LocalCluster::start(1).unwrap();
    for (side, replay) in REPLAYS {
        let expected = calls_per_cycle(&cluster, side).await;
        assert_eq!(calls_per_cycle(&cluster, replay).await, expected, "{side}");
        assert!(expected.contains_key("evalsha"), "{side}: {expected:?}");
    }
}

/// Returns how often the node runs each command in one cycle, including the calls from scripts.
async fn calls_per_cycle(cluster: &LocalCluster, side: Side) -> BTreeMap<String, usize> {
    let builder = Redlock::builder().node_timeout(Duration::from_secs(4));
    let locker = side.connect(&cluster.urls(), builder).await.unwrap();
    cluster.command(0, &["CONFIG", "RESETSTAT"]).unwrap();
    for cycle in 0..CYCLES {
        locker.cycle(&format!("{side:?}:{cycle}")).await.unwrap();
    }
    let counts = command_counts(cluster, 0).unwrap().into_iter();
    let calls = counts.map(|(command, calls)| (command, (calls + CYCLES / 2) / CYCLES));
    calls.filter(|(_, calls)| *calls > 0).collect()
}
