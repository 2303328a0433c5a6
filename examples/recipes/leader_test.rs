use std::time::Duration;

use redlock_quorum::Role;
use redlock_quorum::testing::InProcessCluster;
use tokio::time::sleep;

#[tokio::test(start_paused = true)]
async fn another_replica_replaces_a_leader_that_is_cut_off() -> anyhow::Result<()> {
    let cluster = InProcessCluster::new();
    let link = cluster.link();
    let first = link.connect().await.election("lock:outbox")?.spawn()?;
    sleep(Duration::from_secs(1)).await;
    let second = cluster.connect().await.election("lock:outbox")?.spawn()?;
    let Role::Leader(old) = first.role() else {
        panic!("the first replica leads");
    };

    link.cut_off();
    sleep(Duration::from_secs(15)).await; // longer than the TTL
    assert!(matches!(first.role(), Role::Follower));
    assert!(matches!(second.role(), Role::Leader(new) if new.term() > old.term()));
    Ok(())
}
