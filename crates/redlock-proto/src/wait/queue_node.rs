//! Choice of the queue node: the node that hosts a lock's queue between clients.
//!
//! A release notifies on as few nodes as possible. Each notifying node runs an `EXISTS` to check
//! for waiters, which takes about 1 us of server time. On all nodes, that would be a tenth of the
//! cost of a lock and its release.

use std::time::Duration;

use super::polling::POLL_MAX;
use crate::types::{Moment, NodeId};
use crate::{ListQuorum, NodeSet};

/// How much later than this client another one may find a returned node usable. It covers the
/// longest reconnect backoff and a handshake.
const RETURN_NOTICE_MAX: Duration = Duration::from_secs(5);

/// How long after a node's return other clients may still wait on the node that took over its queues.
/// A waiter moves back with its next poll, and the waiters of a long queue poll rarely.
const SETTLING_TIME: Duration = RETURN_NOTICE_MAX.saturating_add(POLL_MAX);

/// Returns the function from a node's id to its rendezvous hash for the lock with this key.
/// The queue is on the usable node with the highest value.
///
/// All clients compute the same values, whatever addresses they use for the nodes. When a node
/// fails, its queues spread over the other nodes.
///
/// The hash is FNV-1a over both strings with a SplitMix64 finalizer, because FNV alone mixes the
/// last bytes poorly.
pub fn rendezvous_hash(key: &str) -> impl Fn(&str) -> u64 + use<> {
    const OFFSET: u64 = 0xcbf2_9ce4_8422_2325;
    const PRIME: u64 = 0x0000_0100_0000_01b3;
    let step = |hash: u64, byte: u8| (hash ^ u64::from(byte)).wrapping_mul(PRIME);
    // The byte 0xff never occurs in UTF-8, so it can terminate each string.
    let of_key = step(key.bytes().fold(OFFSET, step), 0xff);
    move |node_id| {
        let mut hash = step(node_id.bytes().fold(of_key, step), 0xff);
        hash = (hash ^ (hash >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        hash = (hash ^ (hash >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        hash ^ (hash >> 31)
    }
}

/// Whether all nodes are usable as queue nodes for this client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QueueNodeHealth {
    All,
    /// Some nodes are unreachable, slow or unresponsive, or cannot notify the client.
    Partial,
}

impl QueueNodeHealth {
    /// Returns the health that a release must assume for [`nodes_to_notify`], if the client last knew
    /// a node to be unusable at `failed_at`.
    #[must_use]
    pub fn after_failure(self, failed_at: Moment, now: Moment) -> Self {
        if now < failed_at + SETTLING_TIME {
            Self::Partial
        } else {
            self
        }
    }
}

/// Returns the nodes on which a release notifies the next waiter. `reached` yields the nodes that
/// the release reaches, each with its [`rendezvous_hash`]. Below, "first" means highest hash.
///
/// If the client can use all nodes, and [has for a while](QueueNodeHealth::after_failure), the result
/// is the first node, where clients normally wait.
///
/// Otherwise other clients may see different failures and wait elsewhere. With n nodes and a quorum
/// of q, the release then notifies on the first n - q + 1 reachable nodes. A waiter that can still
/// win a quorum lacks at most n - q nodes, so it waits on one of the notifying nodes.
///
/// Example with n = 5, q = 3 and the order C A E B D: a waiter that cannot use C and A waits on E.
/// A release that reaches all nodes notifies on C, A and E.
///
/// If only the waiter sees a failure, the waiter's own polls find the free lock.
///
/// `subscribed` has the nodes that can notify this client. Waiters prefer such nodes, however low
/// their hashes are, and they need not be the same for every client. So if only some reachable nodes
/// are subscribed, the release notifies on every reachable node.
pub fn nodes_to_notify(
    list: ListQuorum,
    health: QueueNodeHealth,
    subscribed: NodeSet,
    reached: impl Iterator<Item = (u64, NodeId)>,
) -> NodeSet {
    match health {
        QueueNodeHealth::All => return reached.max().map(|(_, node)| node).into_iter().collect(),
        QueueNodeHealth::Partial => {}
    }
    let mut ranked: Vec<_> = reached.collect();
    let reachable: NodeSet = ranked.iter().map(|(_, node)| *node).collect();
    let subscribed = subscribed.intersection(reachable);
    if !subscribed.is_empty() && subscribed != reachable {
        return reachable;
    }
    ranked.sort_unstable_by(|one, other| other.cmp(one));
    let mut nodes = NodeSet::EMPTY;
    for (_, node) in ranked {
        if !list.is_met_without(nodes) {
            break;
        }
        nodes.insert(node);
    }
    nodes
}

#[cfg(test)]
mod tests;
