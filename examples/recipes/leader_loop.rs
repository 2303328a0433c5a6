use std::time::Duration;

use redlock_quorum::{Error, FencingToken, Redlock};

pub async fn relay_outbox(redlock: &Redlock) -> anyhow::Result<()> {
    let election = redlock.election("lock:outbox")?;
    let leading = election.lead(async |leader| {
        while !leader.is_draining() {
            send_batch(leader.fencing_token()).await;
        }
    });
    match leading.await {
        // The leader returns `Ok`. A follower stops waiting with `ShutDown`.
        Ok(()) | Err(Error::ShutDown) => Ok(()),
        Err(error) => Err(error.into()),
    }
}

async fn send_batch(_term: FencingToken) {
    tokio::time::sleep(Duration::from_secs(1)).await;
}
