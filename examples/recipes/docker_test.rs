use redlock_quorum::Redlock;
use redlock_quorum::testing::{Data, DockerNodes, Linked, Nemesis, Nodes};

#[tokio::test]
async fn locking_stops_without_a_quorum_and_resumes() -> anyhow::Result<()> {
    let image = std::env::var("REDLOCK_NODE_IMAGE").unwrap_or("docker.io/redis:7-alpine".into());
    let nodes = Linked::new(DockerNodes::start(&image, 5)?, 1)?; // five nodes, one client
    let redlock = Redlock::connect(nodes.urls(0)).await?;
    nodes.apply(0, &Nemesis::Kill { data: Data::Kept })?;
    nodes.apply(1, &Nemesis::Pause)?;
    redlock.lock("lock:job").await?.finish().await?;

    nodes.apply(2, &Nemesis::Cut)?;
    assert!(redlock.try_lock("lock:job").await.is_err());
    nodes.heal(2, &Nemesis::Cut)?;
    redlock.lock("lock:job").await?.finish().await?;
    Ok(())
}
