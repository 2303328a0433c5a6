use redlock_quorum::Redlock;

pub async fn export(
    redlock: &Redlock,
    write_page: impl Fn(u32) -> std::io::Result<()> + Send + 'static,
) -> anyhow::Result<()> {
    let guard = redlock.lock("lock:export").await?;
    let thread = tokio::task::spawn_blocking(move || {
        for page in 0..3 {
            guard.check()?;
            write_page(page)?;
        }
        anyhow::Ok(guard)
    });
    let guard = thread.await??;
    Ok(guard.finish().await?)
}
