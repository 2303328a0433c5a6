//! Scenarios for the garbage collection of fencing tokens: resource names that are used only once,
//! and which clients remove their tokens.

use std::time::Duration;

use futures::future::join_all;
use tokio::time::sleep;

use super::fleet::{Fleet, NODES};
use crate::Redlock;
use crate::node::FENCES;
use crate::types::internal_key;

const NAMES: usize = 500;
/// Fewer old tokens stay than one step removes.
const STEP: usize = 100;
const MINUTE: Duration = Duration::from_secs(60);
const RETENTION: Duration = Duration::from_secs(10 * 60);
/// The client that is earlier by this writes the records.
const LATER: Duration = Duration::from_millis(100);

async fn use_names(redlock: &Redlock) {
    let locks = (0..NAMES).map(async |name| {
        let guard = redlock.lock(name.to_string()).await.unwrap();
        guard.finish().await.unwrap();
    });
    join_all(locks).await;
}

/// How many tokens the fullest node remembers.
fn remembered(crowd: &Fleet) -> usize {
    let counts = crowd.internet.servers().iter().map(|server| {
        let now = server.wall();
        let key = internal_key(FENCES);
        server.with(|server| server.members_alive(0, key.as_bytes(), now).len())
    });
    counts.max().unwrap()
}

#[tokio::test(start_paused = true)]
async fn idle_clients_remove_the_tokens_of_one_that_has_gone() {
    let crowd = Fleet::new();
    let gone = crowd.connect(0).await;
    let mut idle = Vec::new();
    for client in 1..=2 * NODES {
        sleep(LATER).await;
        idle.push(crowd.connect(client).await);
    }
    use_names(&gone).await;
    sleep(RETENTION - MINUTE).await;
    drop(gone);
    assert_eq!(remembered(&crowd), NAMES);
    sleep(MINUTE * 2).await;
    assert!(remembered(&crowd) <= STEP, "{}", remembered(&crowd));
}

/// No node agrees with the clock of the client that writes the records, so that one removes
/// nothing.
#[tokio::test(start_paused = true)]
async fn a_client_that_adds_tokens_does_not_rely_on_others_to_remove_them() {
    let crowd = Fleet::new();
    use_names(&crowd.connect(0).await).await;
    sleep(RETENTION - MINUTE).await;
    let strict = Fleet::builder().max_clock_skew(Duration::from_nanos(1));
    let _writer = crowd.connect_with(1, strict).await;
    sleep(LATER).await;
    let busy = crowd.connect(2).await;
    assert_eq!(remembered(&crowd), NAMES);
    let until = crowd.time.now() + MINUTE * 3 / 2;
    while crowd.time.now() < until {
        busy.lock("again").await.unwrap().finish().await.unwrap();
        sleep(LATER).await;
    }
    assert!(remembered(&crowd) <= STEP, "{}", remembered(&crowd));
}
