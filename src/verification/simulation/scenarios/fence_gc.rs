//! Scenarios for the garbage collection of fencing tokens. They use each resource name only once,
//! and check which clients remove the old tokens.

use std::time::Duration;

use futures::future::join_all;
use tokio::time::sleep;

use crate::Redlock;
use crate::node::FENCES;
use crate::types::internal_key;
use crate::verification::simulation::rig::fleet::{Fleet, NODES};

const NAMES: usize = 500;
/// The number of old fencing tokens that one garbage collection step removes. A remainder smaller
/// than one batch may stay on a node.
const GC_BATCH_SIZE: usize = 100;
const MINUTE: Duration = Duration::from_mins(1);
const RETENTION: Duration = Duration::from_mins(10);
/// A client that connects this much earlier than the others takes on the periodic updates of the
/// node records.
const HEAD_START: Duration = Duration::from_millis(100);

async fn lock_each_name_once(redlock: &Redlock) {
    let locks = (0..NAMES).map(async |name| {
        let guard = redlock.lock(name.to_string()).await.unwrap();
        guard.finish().await.unwrap();
    });
    join_all(locks).await;
}

/// The largest number of fencing tokens that any node stores.
fn max_stored_fencing_tokens(fleet: &Fleet) -> usize {
    let counts = fleet.network.servers().iter().map(|server| {
        let now = server.wall_time();
        let key = internal_key(FENCES);
        server.with(|server| server.members_alive(0, key.as_bytes(), now).len())
    });
    counts.max().unwrap()
}

#[tokio::test(start_paused = true)]
async fn idle_clients_remove_the_old_fencing_tokens_of_a_dropped_client() {
    let fleet = Fleet::new();
    let gone = fleet.connect(0).await;
    let mut idle = Vec::new();
    for client in 1..=2 * NODES {
        sleep(HEAD_START).await;
        idle.push(fleet.connect(client).await);
    }
    lock_each_name_once(&gone).await;
    sleep(RETENTION - MINUTE).await;
    drop(gone);
    assert_eq!(max_stored_fencing_tokens(&fleet), NAMES);
    sleep(MINUTE * 2).await;
    assert!(
        max_stored_fencing_tokens(&fleet) <= GC_BATCH_SIZE,
        "{}",
        max_stored_fencing_tokens(&fleet)
    );
}

/// A client that takes locks must remove old fencing tokens itself. Here the client that updates
/// the node records removes none, because its `max_clock_skew` is too strict for every node.
#[tokio::test(start_paused = true)]
async fn a_client_that_adds_tokens_does_not_rely_on_others_to_remove_them() {
    let fleet = Fleet::new();
    lock_each_name_once(&fleet.connect(0).await).await;
    sleep(RETENTION - MINUTE).await;
    let strict = Fleet::builder().max_clock_skew(Duration::from_nanos(1));
    let _writer = fleet.connect_with(1, strict).await;
    sleep(HEAD_START).await;
    let busy = fleet.connect(2).await;
    assert_eq!(max_stored_fencing_tokens(&fleet), NAMES);
    let until = fleet.time.now() + MINUTE * 3 / 2;
    while fleet.time.now() < until {
        busy.lock("again").await.unwrap().finish().await.unwrap();
        sleep(HEAD_START).await;
    }
    assert!(
        max_stored_fencing_tokens(&fleet) <= GC_BATCH_SIZE,
        "{}",
        max_stored_fencing_tokens(&fleet)
    );
}
