//! Server products and versions word their replies differently, which must not affect the result.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, SystemTime};

use futures::FutureExt as _;
use redlock_quorum::testing::{LocalCluster, LocalClusterBuilder, Reply};
use redlock_quorum::{Fencing, Login, NodeFailure, NodeOptions};
use tokio::sync::Barrier;
use tokio::time::sleep;

use crate::lock_kinds::each_kind_works;
use crate::rate_limits::Lines;
use crate::support::{
    LONG, SLACK, all_replied, builder, builder_of, client, contended, eventually, everywhere,
    failures, give_back, is_kvrocks, key_set, no_keys, no_quorum, node_up, plant, run, servers,
    try_lock,
};
use crate::waiting::{queued, waits};

const KEY: &str = "job";

/// Settings that change a server's description of itself, each with what the server needs to support it.
#[tokio::test(flavor = "multi_thread")]
async fn locking_works_with_compatibility_zone_and_log_redaction_server_options() {
    for (key, value) in [
        ("extended-redis-compatibility", "yes"),
        ("availability-zone", "eu-1a:redis_mode:cluster"),
        ("hide-user-data-from-log", "yes"),
    ] {
        let Some(cluster) = known(LocalCluster::builder().directive(key, value)) else {
            println!("SKIPPED {key}: this server does not know it");
            continue;
        };
        let redlock = client(&cluster).await;
        give_back(try_lock(&redlock, KEY).await.unwrap()).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_kvrocks_needs_lost_writes_to_be_allowed() {
    let cluster = servers(1);
    let strict = builder(&cluster).dangerous_allow_lost_writes(false);
    let redlock = strict.connect().await.unwrap();
    if is_kvrocks() {
        let error = no_quorum(try_lock(&redlock, KEY).await);
        let is_explained = matches!(failures(&error)[..], [NodeFailure::MayLoseWrites { .. }]);
        assert!(is_explained, "{error}");
    } else {
        give_back(try_lock(&redlock, KEY).await.unwrap()).await;
    }
}

/// The provider returns only refused tokens after the first. Redis 7.2 and later omit the refusal of
/// an `AUTH` that they read behind other commands.
#[tokio::test]
async fn a_refused_token_under_traffic_interrupts_no_call() {
    let refusals = Lines::with("cannot replace the expiring credentials");
    let _listening = refusals.listen();
    let cluster = LocalCluster::builder().nodes(1);
    let cluster = cluster.directive("user", "locks on >valid ~* &* +@all");
    let cluster = cluster.start().unwrap();
    let refreshing = Arc::new(Barrier::new(2));
    let barrier = Arc::clone(&refreshing);
    let is_first = AtomicBool::new(true);
    let provider = move |_| {
        let is_first = is_first.swap(false, Ordering::Relaxed);
        let barrier = Arc::clone(&barrier);
        async move {
            if !is_first {
                barrier.wait().await;
                barrier.wait().await;
            }
            let login = Login::new(if is_first { "valid" } else { "stale" });
            #[expect(clippy::disallowed_methods, reason = "tokens expire by the wall clock")]
            Ok::<_, &str>(login.username("locks").expires_at(SystemTime::now()))
        }
    };
    let builder = builder(&cluster).credentials(provider);
    let redlock = builder.connect().await.unwrap();
    let held = redlock.lock(KEY).await.unwrap();

    // The paused server collects an attempt, the `AUTH`, and another attempt.
    refreshing.wait().await;
    cluster.pause(0).unwrap();
    let step = Duration::from_millis(50);
    let (before, _, behind, ()) = tokio::join!(
        try_lock(&redlock, "before"),
        sleep(step).then(|()| refreshing.wait()),
        sleep(step * 2).then(|()| try_lock(&redlock, "behind")),
        sleep(step * 3).map(|()| cluster.resume(0).unwrap()),
    );
    for guard in [before.unwrap(), behind.unwrap(), held] {
        give_back(guard).await;
    }
    eventually(SLACK, "the refusal is logged", || refusals.count() > 0).await;
}

/// Kvrocks runs with the option that makes it refuse undeclared keys.
#[tokio::test(flavor = "multi_thread")]
async fn each_kind_of_lock_passes_to_a_waiting_client_on_release() {
    let mut cluster = LocalCluster::builder();
    if is_kvrocks() {
        cluster = cluster.directive("lua-strict-key-accessing", "yes");
    }
    let cluster = cluster.start().unwrap();
    each_kind_works(&client(&cluster).await, &client(&cluster).await).await;
}

/// The `SET NX` of Kvrocks overwrites a key of another type. The bug: a waiting writer used that
/// command, ran concurrently with the readers, and destroyed an application's hash.
#[tokio::test(flavor = "multi_thread")]
async fn a_waiting_writer_overwrites_neither_readers_nor_a_foreign_hash() {
    let cluster = servers(3);
    let redlock = client(&cluster).await;
    let on_each_node =
        |command: &[&str]| [0, 1, 2].map(|node| cluster.command(node, command).unwrap());
    for writer in [builder(&cluster), builder(&cluster).fencing(Fencing::Off)] {
        let writer = writer.max_wait(LONG).connect().await.unwrap();
        let reader = redlock.lock_shared(KEY).await.unwrap();
        for node in 0..3 {
            key_set(&cluster, node, KEY).await;
        }
        everywhere(&cluster, &["HSET", "profile", "name", "Ada"]);
        let waiters = [KEY, "profile"].map(|name| waits(writer.lock(name)));
        for name in [KEY, "profile"] {
            queued(&cluster, name, 1).await;
        }
        assert!(waiters.iter().all(|waiter| !waiter.is_finished()));
        let expected = [const { Reply::Int(1) }; 3];
        assert_eq!(on_each_node(&["ZCARD", KEY]), expected);
        assert_eq!(on_each_node(&["HEXISTS", "profile", "name"]), expected);
        reader.extend(LONG * 2).await.unwrap();

        give_back(reader).await;
        everywhere(&cluster, &["DEL", "profile"]);
        for waiter in waiters {
            waiter.await.unwrap();
        }
        writer.shutdown().await;
    }
}

/// The first node is the server under test. `make matrix` names a Redis and a Valkey in
/// `OTHER_SERVERS` when it tests Kvrocks. Without that variable, all nodes run the same program.
#[tokio::test(flavor = "multi_thread")]
async fn any_two_servers_of_a_mixed_quorum_grant_and_keep_a_lock() {
    let programs = std::env::var("OTHER_SERVERS").ok();
    let one = || LocalCluster::builder().nodes(1);
    let nodes = match programs
        .as_deref()
        .map(|both| both.split_once(':').unwrap())
    {
        Some((second, third)) => [one(), one().server(second), one().server(third)],
        None => [one(), one(), one()],
    };
    let nodes = nodes.map(|node| node.start().unwrap());
    let first = NodeOptions::new(nodes[0].url(0)).dangerous_allow_lost_writes(true);
    let others = nodes[1..].iter().map(|node| NodeOptions::new(node.url(0)));
    let mixed = builder_of([first].into_iter().chain(others)).dangerous_allow_lost_writes(false);
    let redlock = mixed.clone().connect().await.unwrap();
    let other = mixed.connect().await.unwrap();
    if programs.is_some() {
        let statuses = redlock.nodes();
        let software = statuses.iter().map(|node| node.facts().unwrap().software());
        assert_eq!(Vec::from_iter(software), ["Kvrocks", "Redis", "Valkey"]);
    }
    each_kind_works(&redlock, &other).await;

    // Each pair of servers grants the lock once, and keeps it from the other client.
    let mut token = 0;
    for denying in 0..3 {
        for node in &nodes {
            no_keys(node).await;
        }
        plant(&nodes[denying], 0, KEY);
        let guard = redlock.lock(KEY).await.unwrap();
        assert!(guard.fence() > token);
        token = guard.fence();
        all_replied(&redlock).await;
        run(&nodes[denying], 0, &["DEL", KEY]);
        contended(try_lock(&other, KEY).await);
        give_back(guard).await;
    }
}

/// The errors of servers that do not know a directive; the second is for directives that might belong to a
/// module.
const UNKNOWN: [&str; 2] = ["Bad directive", "Module Configuration detected"];

/// `None` for a server that does not know a directive.
fn known(builder: LocalClusterBuilder) -> Option<LocalCluster> {
    match builder.start() {
        Ok(cluster) => Some(cluster),
        Err(error) if UNKNOWN.iter().any(|said| error.to_string().contains(said)) => None,
        Err(error) => panic!("{error}"),
    }
}

/// The bug: reported as "unreachable", with advice about address, port and firewall.
#[tokio::test(flavor = "multi_thread")]
async fn a_server_at_its_client_limit_is_reported() {
    let cluster = servers(1);
    run(&cluster, 0, &["CONFIG", "SET", "maxclients", "1"]);
    let occupant = occupant(cluster.port(0)).await;
    // Several rounds, because the server's last message before it closes must never get lost.
    for _ in 0..20 {
        let redlock = client(&cluster).await;
        let error = no_quorum(try_lock(&redlock, KEY).await);
        assert_eq!(failures(&error), [&NodeFailure::TooManyClients]);
        assert!(error.to_string().contains("maxclients"), "{error}");
    }
    drop(occupant);
    let redlock = client(&cluster).await;
    node_up(&redlock, 0).await;
}

/// Occupies the only free connection, as soon as the server has noticed that the previous client has left.
async fn occupant(port: u16) -> TcpStream {
    let mut occupant = None;
    let enters = || {
        let mut stream = TcpStream::connect(("127.0.0.1", port)).unwrap();
        stream.set_read_timeout(Some(SLACK)).unwrap();
        let mut first = [0];
        // A server that has no room answers with an error, or closes.
        let _ = stream.write_all(b"PING\r\n");
        let _ = stream.read_exact(&mut first);
        let is_in = first == *b"+";
        occupant = Some(stream);
        is_in
    };
    eventually(SLACK, "there is room for one", enters).await;
    occupant.unwrap()
}
