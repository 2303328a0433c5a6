//! Other implementations of Redlock against ours: on the same keys of the same nodes they exclude us, and we
//! exclude them.
//!
//! Two of them are crates, and two are libraries from PyPI, with their default prefixes. Their Python environment is made
//! by the first run under `target/tmp`, and reused by later runs, also offline. If Python or its registry is missing, the
//! tests say so and leave these libraries out; `FOREIGN_CLIENTS=required` makes that a failure.
//! docs/migrating.md, "Other libraries", has the table of all implementations.

mod client;
mod contend;
mod environment;
mod programs;
mod promises;
mod served;

use std::future::pending;
use std::time::Duration;

use redlock_quorum::testing::{LocalCluster, Reply};
use redlock_quorum::{Redlock, RedlockBuilder};
use redlock_serve::{Options, serve};
use tokio::net::TcpListener;

/// Five nodes tolerate two failures, and are the number in the description of Redlock.
const NODES: usize = 5;

/// Longer than any test runs, so that a key of ours that is gone was removed and did not expire.
const LONG: Duration = Duration::from_mins(1);

/// How much longer than the protocols promise anything may take on a machine that is busy or pauses
/// for a while.
const SLACK: Duration = Duration::from_secs(15);

/// The key of pottery and RedLock.net for `job`, by default. The others add nothing to their names.
const RESOURCE: &str = "redlock:job";

fn ours(cluster: &LocalCluster) -> RedlockBuilder {
    Redlock::builder()
        .nodes(cluster.urls())
        .ttl(LONG)
        .max_ttl(LONG)
        .node_timeout(Duration::from_secs(5))
        .connect_timeout(Duration::from_secs(5))
}

/// The value of [`RESOURCE`] on each node.
fn values(cluster: &LocalCluster) -> Vec<Reply> {
    let value = |node| cluster.command(node, &["GET", RESOURCE]).unwrap();
    (0..cluster.len()).map(value).collect()
}

/// Starts `redlock serve` on these nodes, and returns its port.
async fn start_server(nodes: RedlockBuilder, options: Options) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let redlock = nodes.max_ttl(options.max_ttl).connect().await.unwrap();
    redlock.ready(SLACK).await.unwrap();
    tokio::spawn(serve(redlock, listener, options, pending()));
    port
}
