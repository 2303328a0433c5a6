use std::time::Duration;

use anyhow::ensure;
use redlock_quorum::{Drained, Redlock};
use tokio::signal::unix::{SignalKind, signal};

pub async fn drain_on_sigterm(redlock: Redlock) -> anyhow::Result<()> {
    signal(SignalKind::terminate())?.recv().await;
    let drained = redlock.drain_after(Duration::from_secs(25), async {}).await;
    ensure!(drained == Drained::InTime, "work was cut off: {drained:?}");
    Ok(())
}
