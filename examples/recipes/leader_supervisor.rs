use std::sync::Arc;
use std::time::Duration;

use redlock_quorum::{Error, Leadership, Redlock, Role};
use tokio::task::JoinSet;

pub async fn supervise(redlock: &Redlock) -> anyhow::Result<()> {
    let campaign = redlock.election("lock:consumer")?.spawn()?;
    let mut terms = campaign.subscribe();
    let mut worker = JoinSet::new();
    loop {
        let changed = terms.changed().await;
        worker.shutdown().await; // aborts the worker of the previous term
        match changed {
            Ok(Role::Leader(leader)) => _ = worker.spawn(consume(leader)),
            Ok(Role::Follower) => {}
            Err(Error::ShutDown) => return Ok(()),
            Err(error) => return Err(error.into()),
        }
    }
}

async fn consume(leader: Arc<Leadership>) {
    loop {
        println!("one message in term {}", leader.term());
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}
