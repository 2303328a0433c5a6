//! Servers as managed services run them by default.

use std::time::Duration;

use redlock_quorum::NodeFailure;
use redlock_quorum::testing::{ClusterMode, LocalCluster, LocalClusterBuilder};

use crate::support::{
    SLACK, client_of, eventually, failures, give_back, info, leases_of, no_quorum, try_lock, uptime,
};

/// The commands that managed services disable.
const KEPT: [&str; 10] = [
    "bgrewriteaof",
    "bgsave",
    "config",
    "debug",
    "migrate",
    "replicaof",
    "save",
    "slaveof",
    "shutdown",
    "sync",
];

fn managed() -> LocalClusterBuilder {
    let server = LocalCluster::builder().nodes(1).directive("databases", 1);
    KEPT.iter().fold(server, |server, command| {
        server.directive("rename-command", format!("{command} \"\""))
    })
}

/// Idle connections are closed after 2 s here, and after some minutes by services.
#[tokio::test(flavor = "multi_thread")]
async fn a_server_with_disabled_commands_votes_and_stays_connected() {
    let cluster = managed().directive("timeout", 2).start().unwrap();
    let redlock = leases_of(Duration::from_secs(4)).nodes(cluster.urls());
    let redlock = redlock.connect().await.unwrap();
    let before = uptime(&cluster, 0);
    let connections = || info(&cluster, 0, "total_connections_received");
    let mut asked = 1;
    let first = connections();
    eventually(SLACK, "it has been idle for longer", || {
        asked += 1;
        uptime(&cluster, 0) > before + 4
    })
    .await;
    assert_eq!(connections(), first + asked, "only this test has connected");
    give_back(try_lock(&redlock, "job").await.unwrap()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_missing_database_is_reported() {
    let cluster = LocalCluster::builder().nodes(1);
    let cluster = cluster.cluster_mode(ClusterMode::Alone);
    for server in [managed(), cluster] {
        let server = server.start().unwrap();
        let redlock = client_of([format!("{}/1", server.url(0))]).await;
        let error = no_quorum(try_lock(&redlock, "job").await);
        let [NodeFailure::Refused { detail }] = failures(&error)[..] else {
            panic!("{error}")
        };
        assert!(detail.contains("has no such database"), "{error}");
    }
}
