//! The queries with which a try learns whether its lock has a holder.

use std::mem::DropGuard;
use std::sync::Arc;

use futures::future::FutureExt as _;
use tokio::time::timeout;

use crate::lease::Coordinator;
use crate::protocol::{Occupancy, QueryStep, QueryTicket};
use crate::types::{Claim, LockValue, Moment, Resource};

/// Asks the nodes whether `claim` is held. `denied` is the index of a key that an attempt has just
/// found taken. Of several keys, it is read first, because one holder is enough.
pub(super) async fn query_holder(
    coordinator: &Coordinator,
    claim: &Claim,
    denied: Option<usize>,
) -> Occupancy {
    let Coordinator { nodes, queues, .. } = coordinator;
    let keys = claim.keys();
    if let Some(key) = denied.and_then(|i| keys.get(i)).filter(|_| keys.len() > 1) {
        // Do not wait for a hung node here, because the query of all keys may wait for it again.
        let limit = queues.late_threshold().min(nodes.settings.node_timeout());
        let occupancy = nodes.query_key(key, limit).await;
        if occupancy >= Occupancy::HeldByReaders {
            return occupancy;
        }
    }
    nodes.query_occupancy(claim).await
}

/// Like [`query_holder`] for one resource, with a query that is sent after `began`, and that other
/// tries may share. Also returns a holder, except for a semaphore.
///
/// # Cancel safety
///
/// Cancel safe. Each try can drive the query, so none depends on another being polled.
pub(super) async fn share_query(
    coordinator: &Coordinator,
    resource: &Resource,
    began: Moment,
) -> (Occupancy, Option<LockValue>) {
    let Coordinator { nodes, queries, .. } = coordinator;
    // The query has no timer of its own, which would tie it to the runtime of one try.
    let start = || {
        let nodes = Arc::clone(nodes);
        let resource = resource.clone();
        let query = async move { nodes.read_occupancy(&resource).await };
        query.boxed().shared()
    };
    let ticket = QueryTicket::new(resource, began);
    let mut ticket = DropGuard::new(ticket, |mut ticket| queries.lock().leave(&mut ticket));
    loop {
        let now = nodes.now();
        let step = queries.lock().next_step(&mut ticket, now, start);
        match step {
            QueryStep::Outwait(query, until) => drop(timeout(now.until(until), query).await),
            QueryStep::Use(query, until) => {
                let occupancy = timeout(now.until(until), query).await;
                return occupancy.unwrap_or((Occupancy::Unknown, None));
            }
        }
    }
}
