use std::time::Duration;

use redlock_quorum::{Campaign, Election, FencingToken, LeaderState, Role};

/// `campaign` is `election.value(own_address).spawn()`. Returns the HTTP status.
pub async fn handle(election: &Election, campaign: &Campaign, own_address: &str) -> u16 {
    if let Role::Leader(leader) = campaign.role() {
        return serve(leader.term()).await;
    }
    if let LeaderState::Leads(leader) = election.leader().await
        && leader.value() != own_address
    {
        return forward(leader.value()).await;
    }
    503
}

async fn serve(_term: FencingToken) -> u16 {
    tokio::time::sleep(Duration::from_secs(2)).await;
    200
}

async fn forward(_address: &str) -> u16 {
    307 // redirect or proxy the request
}
