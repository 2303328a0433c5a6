//! Test suites of users that start or flush their own servers, as `docs/testing.md` describes them.

use std::time::Duration;

use redlock_quorum::testing::{Data, LocalCluster};
use redlock_quorum::{QuarantineCause, Redlock, RedlockBuilder};

use crate::support::{
    builder, default_builder, everywhere, in_quarantine, is_kvrocks, leases_of, no_quorum, servers,
    try_lock,
};

fn new_servers(nodes: usize) -> LocalCluster {
    let cluster = LocalCluster::builder().nodes(nodes).undeclared();
    cluster.start().unwrap()
}

async fn connect_for_tests(builder: RedlockBuilder, cluster: &LocalCluster) -> Redlock {
    let builder = builder.nodes(cluster.urls());
    let connecting = builder.dangerous_no_locks_on_new_nodes().connect();
    connecting.await.unwrap()
}

/// The bug: the error named no remedy that a test could use.
#[tokio::test(flavor = "multi_thread")]
async fn a_try_on_a_new_server_fails_with_the_remedies_for_tests() {
    let cluster = new_servers(1);
    let redlock = builder(&cluster).connect().await.unwrap();
    let error = no_quorum(try_lock(&redlock, "job").await);
    // `?` in a test prints the first form with anyhow, and `unwrap` prints the second.
    for printed in [format!("{error}"), format!("{error:?}")] {
        assert!(printed.contains("`Redlock::ready`"), "{printed}");
        let setting = "only in tests, set `dangerous_no_locks_on_new_nodes`";
        assert!(printed.contains(setting), "{printed}");
    }
}

/// The client may be a production service, whose log must not suggest the setting on a patch night.
#[tokio::test(flavor = "multi_thread")]
async fn a_client_that_has_held_a_lock_names_the_setting_for_tests_only_after_a_flush() {
    if is_kvrocks() {
        eprintln!("SKIPPED: a flush of Kvrocks looks like a restart");
        return;
    }
    for is_flushed in [true, false] {
        let cluster = servers(1);
        let connecting = default_builder().nodes(cluster.urls()).connect();
        let redlock = connecting.await.unwrap();
        redlock.lock("job").await.unwrap().finish().await.unwrap();
        if is_flushed {
            everywhere(&cluster, &["FLUSHALL"]);
        } else {
            cluster.restart(0, Data::Lost).unwrap();
            in_quarantine(&redlock, QuarantineCause::NewOrWiped).await;
        }
        let error = no_quorum(try_lock(&redlock, "job").await);
        for printed in [format!("{error}"), format!("{error:?}")] {
            assert_eq!(printed.contains("dangerous_"), is_flushed, "{printed}");
        }
    }
}

/// The service keeps running, and each case also connects a client of its own.
///
/// The bug: on three nodes, about half of the cases met a quarantine.
#[tokio::test(flavor = "multi_thread")]
async fn a_suite_that_flushes_between_its_cases_meets_no_refusal() {
    for nodes in [1, 3] {
        let cluster = new_servers(nodes);
        // A short `max_ttl` makes the service observe the nodes often.
        let service = connect_for_tests(leases_of(Duration::from_secs(4)), &cluster).await;
        for case in 0..100 {
            everywhere(&cluster, &["FLUSHALL"]);
            tokio::time::sleep(Duration::from_millis(case % 10 * 5)).await;
            let own = connect_for_tests(builder(&cluster), &cluster).await;
            for (client, name) in [(&service, "service"), (&own, "own")] {
                let guard = try_lock(client, name).await;
                let guard = guard.unwrap_or_else(|error| panic!("{nodes}, {case}: {error}"));
                guard.finish().await.unwrap();
            }
            own.shutdown().await;
        }
    }
}
