//! The log lines about a connected node that has no vote.

use std::time::Duration;

use redlock_quorum::testing::Data;

use crate::rate_limits::Lines;
use crate::support::{SLACK, eventually, leases_of, run, servers};

/// The client is idle, and the other two nodes remain a quorum.
#[tokio::test]
async fn a_full_or_emptied_node_is_logged_until_it_votes_again() {
    let cluster = servers(3);
    let builder = leases_of(Duration::from_secs(2)).nodes(cluster.urls());
    let _redlock = builder.connect().await.unwrap();
    run(&cluster, 0, &["CONFIG", "SET", "maxmemory", "1"]);
    await_line("out of memory").await;
    run(&cluster, 0, &["CONFIG", "SET", "maxmemory", "1gb"]);
    await_line("node votes again").await;
    cluster.restart(1, Data::Lost).unwrap();
    await_line("in quarantine").await;
    await_line("node votes again").await;
}

/// The client runs on this thread, so it logs nothing between two of these calls.
async fn await_line(text: &'static str) {
    let lines = Lines::with(text);
    let _listening = lines.listen();
    eventually(SLACK * 2, text, || lines.count() > 0).await;
}
