//! The queries with which a refused try confirms that its lock has a holder.

use std::sync::Arc;

use futures::future::FutureExt as _;
use tokio::time::timeout;

use crate::lease::Coordinator;
use crate::protocol::{Occupancy, QueryStep, QueryTicket};
use crate::types::{Claim, Moment};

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
        if nodes.query_key(key, limit).await == Occupancy::Held {
            return Occupancy::Held;
        }
    }
    nodes.query_occupancy(claim).await
}

/// Like [`query_holder`] for a permit or a read lock, with a query that is sent after `began`, and
/// that other tries may share.
///
/// # Cancel safety
///
/// Cancel safe. Each try can drive the query, so none depends on another being polled.
pub(super) async fn share_query(
    coordinator: &Coordinator,
    claim: &Claim,
    began: Moment,
) -> Occupancy {
    let Coordinator { nodes, queries, .. } = coordinator;
    // The query has no timer of its own, which would tie it to the runtime of one try.
    let start = || {
        let nodes = Arc::clone(nodes);
        let resource = claim.first_resource().clone();
        let query = async move { nodes.read_occupancy(&resource).await };
        query.boxed().shared()
    };
    let mut share = Share {
        coordinator,
        ticket: QueryTicket::new(claim, began),
    };
    loop {
        let now = nodes.now();
        let step = queries.lock().next_step(&mut share.ticket, now, start);
        match step {
            QueryStep::Outwait(query, until) => drop(timeout(now.until(until), query).await),
            QueryStep::Use(query, until) => {
                let occupancy = timeout(now.until(until), query).await;
                return occupancy.unwrap_or(Occupancy::Unknown);
            }
        }
    }
}

/// A try's share in the queries, which ends when it is dropped.
struct Share<'a> {
    coordinator: &'a Coordinator,
    ticket: QueryTicket,
}

impl Drop for Share<'_> {
    fn drop(&mut self) {
        self.coordinator.queries.lock().leave(&mut self.ticket);
    }
}
