//! The kinds of URL that redis-rs accepts, against real servers.

use std::assert_matches;

use redlock_quorum::testing::LocalCluster;
use redlock_quorum::{LockError, NodeFailure};

use crate::support::{
    SLACK, builder_of, calls, client_of, eventually, give_back, servers, set_user, try_lock,
};

const KEY: &str = "job";

#[tokio::test(flavor = "multi_thread")]
async fn clients_on_a_unix_socket_and_on_tcp_exclude_each_other() {
    let directory = tempfile::tempdir().unwrap();
    let socket = directory.path().join("redis.sock");
    let socket = socket.display();
    let cluster = LocalCluster::builder().nodes(1);
    let cluster = cluster.directive("unixsocket", &socket).start().unwrap();
    set_user(&cluster, &[]);
    let local = client_of([format!("unix://{socket}?db=2&user=locks&pass=secret")]).await;
    // The cluster has declared only database 0 as new.
    local.dangerous_declare_new().await[0].result().unwrap();
    let remote = client_of([cluster.url(0).replace("redis:", "valkey:") + "/2"]).await;
    let guard = local.lock(KEY).await.unwrap();
    let denied = try_lock(&remote, KEY).await;
    assert_matches!(denied, Err(LockError::Contended { .. }));
    give_back(guard).await;
    give_back(remote.lock(KEY).await.unwrap()).await;

    // Two URLs of one server do not make two votes.
    let twice = builder_of([format!("unix://{socket}"), cluster.url(0)]);
    let twice = twice.connect_lazy().unwrap();
    assert!(try_lock(&twice, KEY).await.is_err());

    let missing = builder_of([format!("unix://{socket}.missing")]);
    let missing = missing.connect().await.unwrap();
    let error = try_lock(&missing, KEY).await.unwrap_err().to_string();
    assert!(
        error.contains("cannot connect to the Unix socket"),
        "{error}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn the_protocol_in_the_url_is_the_only_one_that_is_tried() {
    let cluster = servers(1);
    let redlock = client_of([cluster.url(0) + "?protocol=resp2"]).await;
    give_back(redlock.lock(KEY).await.unwrap()).await;
    assert_eq!(calls(&cluster, 0, "hello"), 0);

    let cluster = LocalCluster::builder().nodes(1);
    let cluster = cluster
        .directive("rename-command", "HELLO \"\"")
        .start()
        .unwrap();
    give_back(client_of(cluster.urls()).await.lock(KEY).await.unwrap()).await;
    let redlock = builder_of([cluster.url(0) + "?protocol=resp3"]);
    let redlock = redlock.connect_lazy().unwrap();
    eventually(SLACK, "the node refuses RESP3", || {
        matches!(
            redlock.nodes()[0].failure(),
            Some(NodeFailure::Refused { .. })
        )
    })
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn ipv6_address_in_brackets_connects() {
    if std::net::TcpListener::bind("[::1]:0").is_err() {
        return println!("SKIPPED IPv6: this machine has no address ::1");
    }
    let cluster = LocalCluster::builder().nodes(1);
    let cluster = cluster.directive("bind", "127.0.0.1 ::1").start().unwrap();
    let redlock = client_of([format!("redis://[::1]:{}", cluster.port(0))]).await;
    give_back(redlock.lock(KEY).await.unwrap()).await;
}
