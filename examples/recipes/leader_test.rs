use std::time::Duration;

use redlock_quorum::testing::InProcessCluster;
use tokio::time::sleep;

#[tokio::test(start_paused = true)]
async fn another_replica_replaces_a_leader_that_is_cut_off() -> anyhow::Result<()> {
    let cluster = InProcessCluster::new();
    let link = cluster.link();
    let first = link.connect().await.election("lock:outbox")?.spawn()?;
    sleep(Duration::from_secs(1)).await;
    let second = cluster.connect().await.election("lock:outbox")?.spawn()?;
    let old_term = first.term().expect("the first replica leads");

    link.cut_off();
    sleep(Duration::from_secs(15)).await; // longer than the TTL
    assert!(!first.is_leader());
    assert!(second.term() > Some(old_term));
    Ok(())
}
