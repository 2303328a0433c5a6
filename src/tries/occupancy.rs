//! The queries that tell whether a lock has a holder, or a semaphore a free permit.

use std::time::Duration;

use futures::StreamExt as _;
use futures::future::join_all;
use futures::stream::FuturesUnordered;

use crate::error::NodeFailure;
use crate::group::NodeGroup;
use crate::monitoring::{Inspection, LockState};
use crate::node::inspect_slots;
use crate::protocol::Occupancy;
use crate::types::{Claim, LockValue, Resource, TRY_READERS_MAX};

impl NodeGroup {
    /// Whether any key of a claim is held or, for a semaphore, whether all its permits are held.
    pub(super) async fn query_occupancy(&self, claim: &Claim) -> Occupancy {
        let limit = self.settings.node_timeout();
        let keys = claim.resources().iter();
        let parts = join_all(keys.map(|key| self.query_key(key, limit))).await;
        parts.into_iter().max().unwrap_or(Occupancy::Unknown)
    }

    /// Whether one resource is held; `Unknown` after `limit`.
    pub(super) async fn query_key(&self, key: &Resource, limit: Duration) -> Occupancy {
        let reading = tokio::time::timeout(limit, self.read_occupancy(key));
        let read = reading.await;
        read.map_or(Occupancy::Unknown, |(occupancy, _)| occupancy)
    }

    /// Like [`query_key`](Self::query_key), without a time limit. Also returns a holder, except
    /// for a semaphore.
    pub(super) async fn read_occupancy(&self, key: &Resource) -> (Occupancy, Option<LockValue>) {
        let limit = self.settings.node_timeout();
        if key.slot_keys().len() > 0 {
            return (self.query_slots(key, limit).await, None);
        }
        let claim = Claim::Exclusive { key: key.clone() };
        let (state, inspection) = self.read_lock_state(claim, limit, TRY_READERS_MAX).await;
        let holder = match &state {
            LockState::Held(holder) => Some(holder),
            LockState::HeldByReaders(readers) => readers.first(),
            LockState::Unknown | LockState::NotHeld => None,
        };
        // A value that is not UTF-8 is another program's, and so is the text that stands in for it.
        let text = holder.map(|holder| holder.token().unwrap_or(holder.owner()));
        let value = text.map(|text| LockValue::new(text.as_bytes()));
        (occupancy_of(&state, &inspection), value)
    }

    /// Reads all slots with one command on each node, and returns as soon as the replies decide.
    async fn query_slots(&self, semaphore: &Resource, limit: Duration) -> Occupancy {
        let command = inspect_slots(semaphore);
        let mut answers = FuturesUnordered::new();
        let mut silent = Vec::new();
        for (node, link) in self.node_ids().zip(self.links()) {
            let failure = match link {
                Ok(link) => {
                    let command = command.clone();
                    answers.push(async move { (node, link.mux.send(command).await) });
                    NodeFailure::NoAnswer { after: limit }
                }
                Err(failure) => failure,
            };
            silent.push(self.build_node_inspection(node, Err(failure)));
        }
        let active_quorums = self.tracker.snapshot().active_quorums();
        let inspect = |number| {
            let claim = Claim::slot(semaphore, number);
            Inspection::new(
                claim,
                self.settings.quorum,
                active_quorums.clone(),
                silent.clone(),
            )
        };
        let mut slots: Vec<_> = (0..semaphore.slot_keys().len()).map(inspect).collect();
        while let Some((node, answer)) = answers.next().await {
            for (slot, seen) in slots.iter_mut().zip(answer.unwrap_or_default()) {
                slot.nodes[node.0] = self.build_node_inspection(node, Ok(seen));
            }
            let least = slots
                .iter()
                .map(|slot| occupancy_of(&slot.state(), slot))
                .min();
            if let Some(occupancy @ (Occupancy::Free | Occupancy::Split | Occupancy::Held)) = least
            {
                return occupancy;
            }
        }
        Occupancy::Unknown
    }
}

fn occupancy_of(state: &LockState, inspection: &Inspection) -> Occupancy {
    match state {
        LockState::Held(_) => Occupancy::Held,
        LockState::HeldByReaders(_) => Occupancy::HeldByReaders,
        LockState::Unknown => Occupancy::Unknown,
        LockState::NotHeld if inspection.may_deny_attempts() => Occupancy::Split,
        LockState::NotHeld => Occupancy::Free,
    }
}
