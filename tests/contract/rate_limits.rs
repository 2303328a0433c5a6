//! Limits on a client's activity: reconnections, repeated releases, and log lines.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::future::{join_all, try_join_all};
use redlock_quorum::FailureCause;
use redlock_quorum::testing::{Clients, Durability, Link, Linked, LocalCluster};
use tracing::field::Field;
use tracing::span::{Attributes, Id, Record};
use tracing::subscriber::{DefaultGuard, set_default};
use tracing::{Dispatch, Event, Level, Metadata, Subscriber};

use crate::support::{
    LONG, NODE_TIMEOUT, SLACK, builder_of, calls, client, client_of, eventually, info, leases_of,
    node_down, node_up, now, run, servers, try_lock, uptime,
};

/// Counts the user-facing log lines whose message or reason contains a text.
#[derive(Clone)]
pub(crate) struct Lines {
    text: &'static str,
    count: Arc<AtomicUsize>,
}

impl Lines {
    pub(crate) fn with(text: &'static str) -> Self {
        let count = Arc::default();
        Self { text, count }
    }

    /// Counts what this thread logs until the result is dropped. With a single subscriber, tracing disables an
    /// event for all if another test's thread reaches it first.
    pub(crate) fn listen(&self) -> (DefaultGuard, Dispatch) {
        let second = Dispatch::new(Self::with(self.text));
        (set_default(self.clone()), second)
    }

    pub(crate) fn count(&self) -> usize {
        self.count.load(Ordering::Relaxed)
    }
}

impl Subscriber for Lines {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.target().starts_with("redlock_quorum") && *metadata.level() <= Level::INFO
    }

    fn new_span(&self, _: &Attributes<'_>) -> Id {
        Id::from_u64(1)
    }

    fn event(&self, event: &Event<'_>) {
        let mut has_text = false;
        event.record(&mut |field: &Field, value: &dyn std::fmt::Debug| {
            has_text |= matches!(field.name(), "message" | "reason")
                && format!("{value:?}").contains(self.text);
        });
        self.count.fetch_add(has_text.into(), Ordering::Relaxed);
    }

    fn record(&self, _: &Id, _: &Record<'_>) {}
    fn record_follows_from(&self, _: &Id, _: &Id) {}
    fn enter(&self, _: &Id) {}
    fn exit(&self, _: &Id) {}
}

/// The bug: the client reconnected at once to a peer that accepts, greets and closes: 1,586 times in 5 s with
/// 3,405 log lines.
#[tokio::test]
async fn a_flapping_node_causes_few_reconnects_and_few_log_lines() {
    let lines = Lines::with("");
    let _listening = lines.listen();
    let cluster = servers(3);
    // One node refuses the handshake after `SCRIPT LOAD`, another takes no writes although it is a master, and
    // the third closes each connection.
    run(&cluster, 0, &["ACL", "SETUSER", "default", "-evalsha"]);
    let no_writes = ["CONFIG", "SET", "min-replicas-to-write", "1"];
    run(&cluster, 1, &no_writes);
    let connections = |node| info(&cluster, node, "total_connections_received");
    let before = [0, 1, 2].map(connections);
    let clients = join_all([0, 1, 2].map(|node| client_of([cluster.url(node)]))).await;
    let started = now();
    let mut closed = 0;
    while started.elapsed() < Duration::from_secs(10) {
        for redlock in &clients {
            // Uses the connections, if there are any. The result does not matter.
            let _ = try_lock(redlock, "job").await;
        }
        kill_connections(&cluster, 2);
        closed += 1;
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    // This test connects for each of its own commands, too.
    for (node, ours) in [(0, 1), (1, 1), (2, 1 + 2 * closed)] {
        let count = connections(node) - before[node] - ours;
        assert!((3..20).contains(&count), "node {node}: {count} connections");
    }
    let count = lines.count();
    assert!((3..12).contains(&count), "{count} lines for three nodes");
}

pub(crate) fn kill_connections(cluster: &LocalCluster, node: usize) {
    // A subscribed client counts as another type.
    for kind in ["normal", "pubsub"] {
        run(cluster, node, &["CLIENT", "KILL", "TYPE", kind]);
    }
}

/// The bug: each command that might still arrive from an abandoned connection was released by a command of
/// its own, every second for a whole TTL.
#[tokio::test(flavor = "multi_thread")]
async fn retries_of_a_thousand_pending_releases_keep_a_low_command_rate() {
    // The bug would cause this many commands a second, far above the limits asserted below.
    const STRAYS_MIN: u64 = 1_000;
    let linked = Linked::new(servers(3), 1).unwrap();
    let cluster = linked.nodes();
    // A long node timeout, so that the connection is not abandoned before it is broken.
    // No lease may end before the releases are counted.
    let redlock = builder_of(linked.urls(0))
        .ttl(LONG * 10)
        .max_ttl(LONG * 10)
        .node_timeout(SLACK * 4);
    let redlock = redlock.connect().await.unwrap();
    let pending = || redlock.stats().nodes[0].releases_pending;
    // In parts, because the kernel drops a connection that makes no progress for five seconds. A slow machine
    // needs more.
    for part in 0..50 {
        if pending() >= STRAYS_MIN {
            break;
        }
        linked.set_link(Clients::All, 0, Link::Cut);
        let began = now();
        let mut guards = Vec::new();
        while guards.len() < 2_900 && began.elapsed() < Duration::from_secs(2) {
            let numbers = guards.len()..guards.len() + 100;
            let locks = numbers.map(|number| redlock.lock(format!("job-{part}-{number}")));
            guards.extend(try_join_all(locks).await.unwrap());
        }
        drop(guards);
        linked.set_link(Clients::All, 0, Link::Reset);
        node_down(&redlock, 0).await;
        linked.set_link(Clients::All, 0, Link::Open);
        node_up(&redlock, 0).await;
    }
    let strays = pending();
    assert!(strays >= STRAYS_MIN, "{strays} releases are pending");
    let all = || info(cluster, 0, "total_commands_processed");
    let scripts = || calls(cluster, 0, "evalsha");
    let before = (all(), scripts());
    let started = now();
    // The pace is measured in seconds.
    tokio::time::sleep(Duration::from_secs(16)).await;
    let seconds = started.elapsed().as_secs();
    let all = all() - before.0;
    let scripts = scripts() - before.1;
    // A release that has found its key is done; the others are repeated, because a `SET` may still come.
    assert!(pending() > 0, "they are forgotten");
    assert!(scripts / seconds < 50, "{scripts} calls in {seconds} s");
    assert!(all / seconds < 200, "{all} commands in {seconds} s");
}

/// The bug: a client that was refused half way through its first observation had loaded its scripts
/// already. All others mistook the server for one that had lost its locks, and waited for 22 s.
#[tokio::test(flavor = "multi_thread")]
async fn an_aborted_handshake_causes_no_quarantine() {
    let volatile = LocalCluster::builder().durability(Durability::Volatile);
    let cluster = volatile.nodes(1).undeclared().start().unwrap();
    eventually(SLACK, "it is older than any lease", || {
        uptime(&cluster, 0) >= 8
    })
    .await;
    let connect = || {
        leases_of(Duration::from_secs(4))
            .nodes(cluster.urls())
            .connect()
    };
    run(&cluster, 0, &["ACL", "SETUSER", "default", "-evalsha"]);
    drop(connect().await.unwrap());
    run(&cluster, 0, &["ACL", "SETUSER", "default", "+evalsha"]);
    drop(try_lock(&connect().await.unwrap(), "job").await.unwrap());
}

/// All services start at once. The bugs: each client loaded all scripts, and opened two more connections to see whether the
/// address leads to several masters.
#[tokio::test(flavor = "multi_thread")]
async fn each_later_client_sends_only_one_hello_and_one_script_load() {
    const CLIENTS: u64 = 50;
    let cluster = servers(1);
    drop(client(&cluster).await);
    let before = ["hello", "script|load"].map(|command| calls(&cluster, 0, command));
    let clients = join_all((0..CLIENTS).map(|_| client(&cluster))).await;
    let after = ["hello", "script|load"].map(|command| calls(&cluster, 0, command));
    assert_eq!([after[0] - before[0], after[1] - before[1]], [CLIENTS; 2]);
    drop(clients);
}

/// A server that is busy with others, or hangs for a while. The bug: each client reconnected every
/// second, and the server had to answer all of these connections.
#[tokio::test(flavor = "multi_thread")]
async fn a_handshake_slower_than_the_connect_timeout_causes_no_reconnect() {
    let cluster = servers(1);
    let before = calls(&cluster, 0, "hello");
    cluster.pause(0).unwrap();
    let redlock = builder_of(cluster.urls()).max_wait(NODE_TIMEOUT + SLACK);
    let redlock = redlock.connect().await.unwrap();
    let failure = redlock.nodes()[0].failure().cloned();
    assert_eq!(
        failure.and_then(|failure| failure.cause()),
        Some(FailureCause::NoGreeting)
    );
    let resumed = async {
        // Connecting has taken one connect timeout. The handshake timeout is two.
        tokio::time::sleep(NODE_TIMEOUT / 2).await;
        cluster.resume(0).unwrap();
    };
    let (guard, ()) = tokio::join!(redlock.lock("job"), resumed);
    drop(guard.unwrap());
    // One more client runs the load-balancer probe, over eight connections.
    assert_eq!(calls(&cluster, 0, "hello") - before, 1 + 8);
}
