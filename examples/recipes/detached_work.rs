use redlock_quorum::Redlock;

pub async fn update_order(
    redlock: &Redlock,
    update: impl Future<Output = anyhow::Result<()>> + Send + 'static,
) -> anyhow::Result<()> {
    let guard = redlock.lock("lock:order:7").await?;
    let task = tokio::spawn(async move {
        update.await?;
        Ok(guard.finish().await?)
    });
    task.await?
}
