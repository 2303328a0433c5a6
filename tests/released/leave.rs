//! A client that leaves its data on the nodes, for `take_over.rs`. `scripts/released.sh` builds it with the library of
//! the first release, of the last release and of today, so it uses what all three have.
//!
//! `leave URL...` holds a lock of each kind, and waits for another, until it is killed. It prints the nodes' ids and the
//! fencing token of its mutex.

use std::error::Error;
use std::pin::pin;
use std::time::Duration;

use redlock_quorum::Redlock;

/// The locks must outlast their inspection on a busy machine.
const TTL: Duration = Duration::from_secs(10);
/// Time for a waiter to join the queue.
const QUEUEING: Duration = Duration::from_secs(2);

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let builder = Redlock::builder().nodes(std::env::args().skip(1));
    let builder = builder.owner("the one before").ttl(TTL).max_ttl(TTL * 2);
    let redlock = builder.connect().await?;
    let mutex = redlock.mutex("left")?.lock().await?;
    let index = redlock.rwlock("left index")?;
    let _reader = index.read().await?;
    // Both permits, because a client picks its slot at random.
    let exports = redlock.semaphore("left exports", 2)?;
    let _permits = [exports.acquire().await?, exports.acquire().await?];
    let election = redlock.election("left scheduler")?.value("10.0.0.7:80");
    let _leadership = election.campaign().await?;
    let mut writer = pin!(index.write());
    let _ = tokio::time::timeout(QUEUEING, &mut writer).await;
    let nodes = redlock.nodes();
    let ids: Vec<&str> = nodes
        .iter()
        .map(|node| node.id().unwrap_or("none"))
        .collect();
    println!("{} {}", ids.join(","), mutex.fencing_token());
    let _ = writer.await;
    std::future::pending().await
}
