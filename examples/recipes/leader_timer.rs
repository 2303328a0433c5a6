use std::time::Duration;

use redlock_quorum::{Error, FencingToken, Redlock, Role};

pub async fn schedule(redlock: &Redlock) -> anyhow::Result<()> {
    let campaign = redlock.election("lock:mails")?.spawn()?;
    let mut terms = campaign.subscribe();
    let mut timer = tokio::time::interval(Duration::from_secs(60));
    loop {
        tokio::select! {
            _ = timer.tick() => {}
            changed = terms.changed() => match changed {
                Ok(_) => continue,
                Err(Error::ShutDown) => return Ok(()),
                Err(error) => return Err(error.into()),
            },
        }
        if let Role::Leader(leader) = campaign.role() {
            send_mails(leader.term()).await;
        }
    }
}

async fn send_mails(_term: FencingToken) {
    tokio::time::sleep(Duration::from_secs(15)).await;
}
