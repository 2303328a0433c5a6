use std::time::Duration;

use redlock_quorum::Redlock;
use tokio::signal::unix::{SignalKind, signal};

pub async fn drain_on_sigterm(redlock: Redlock) -> anyhow::Result<()> {
    signal(SignalKind::terminate())?.recv().await;
    redlock.drain(Duration::from_secs(20)).await;
    Ok(())
}
