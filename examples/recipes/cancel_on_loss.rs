use std::time::Duration;

use redlock_quorum::Redlock;

pub async fn rebuild_index(redlock: &Redlock) -> anyhow::Result<()> {
    let fence = redlock
        .mutex("lock:index")?
        .run_flat(async |guard| {
            tokio::time::sleep(Duration::from_secs(60)).await; // the work
            anyhow::Ok(guard.fencing_token())
        })
        .await?;
    println!("rebuilt with fencing token {fence}");
    Ok(())
}
