//! Many locks at once.

use std::assert_matches;

use futures::future::try_join_all;

use crate::support::{client, give_back, servers, try_lock};
use crate::topology::Topology;

/// A guard keeps the late answers of its attempt. The bug: an answer whose command still waited for room in
/// the connection's queue kept that room. After a burst of locks nothing was sent to that node any more.
#[tokio::test(flavor = "multi_thread")]
async fn a_burst_of_held_locks_does_not_block_the_connection() {
    let world = Topology::three().start().await;
    for burst in 0..4 {
        let locks = (0..200).map(|i| try_lock(&world.redlock, format!("job-{burst}-{i}")));
        let guards = try_join_all(locks).await.unwrap();
        // With one node down both others are needed, and so is the queue of each connection.
        for node in world.living() {
            world.cluster.pause(node).unwrap();
            let one_more = try_lock(&world.redlock, format!("without {node}")).await;
            world.cluster.resume(node).unwrap();
            let one_more = one_more.unwrap_or_else(|error| panic!("burst {burst}: {error}"));
            give_back(one_more).await;
        }
        for guard in guards {
            give_back(guard).await;
        }
    }
    world.ends_without_keys().await;
}

/// Redis stores a small sorted set as a flat list, in which each fencing token costs the server
/// more than in a skip list. Valkey 9.2 has a B+ tree in place of the skip list.
#[tokio::test]
async fn the_fencing_tokens_of_a_busy_client_are_in_a_skip_list() {
    const FENCES: &str = "redlock-quorum:fences";
    let cluster = servers(1);
    let redlock = client(&cluster).await;
    for _ in 0..50 {
        give_back(try_lock(&redlock, "job").await.unwrap()).await;
    }
    let encoding = cluster.command(0, &["OBJECT", "ENCODING", FENCES]).unwrap();
    assert_matches!(encoding.text(), Some("skiplist" | "btree"), "{encoding:?}");
    assert_eq!(
        cluster.command(0, &["ZCARD", FENCES]).unwrap().int(),
        Some(1)
    );
}
