//! The queue node: the node that keeps the queue of a lock.
//!
//! A release notifies on few nodes, because each asks with one `EXISTS` whether somebody waits, which takes
//! about 1 us of the server. On every node that would be a tenth of what a lock and its release take.

use crate::protocol::{ListQuorum, NodeSet};
use crate::types::NodeId;

/// The rank of a node for one lock, computed from the lock's key and the node's id (rendezvous hashing). The queue
/// is on the node with the highest rank that a client can use. The ranks are the same for all clients, whatever
/// names they give to the nodes. When a node fails, its locks spread over the others.
///
/// FNV-1a of both texts, finished by SplitMix64, because FNV alone does not mix the last bytes well.
pub(crate) fn queue_rank(key: &str, node_id: &str) -> u64 {
    const OFFSET: u64 = 0xcbf2_9ce4_8422_2325;
    const PRIME: u64 = 0x0000_0100_0000_01b3;
    let mut hash = OFFSET;
    for text in [key, node_id] {
        // The byte 255 occurs in no text, so it marks the end of one.
        for byte in text.bytes().chain([0xff]) {
            hash = (hash ^ u64::from(byte)).wrapping_mul(PRIME);
        }
    }
    hash = (hash ^ (hash >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    hash = (hash ^ (hash >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    hash ^ (hash >> 31)
}

/// Whether a client can use all nodes to wait on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Health {
    All,
    /// Some nodes are unreachable, do not answer, or cannot notify the client.
    Partial,
}

/// Returns the nodes on which a release notifies, out of the nodes that it reaches. They come with their
/// [ranks](queue_rank), and the highest rank is the first in the order.
///
/// While the client can use all nodes, that is the first node in the order, where clients normally wait.
/// Otherwise other clients may see other failures and wait elsewhere, and the release notifies on the first
/// nodes that it reaches, until the other nodes are not enough for a quorum: n - q + 1 nodes of one list. A
/// waiter that can still win lacks fewer nodes, so its queue is on one of them.
///
/// An example with n = 5, q = 3 and the order C A E B D: a waiter that cannot use C and A waits on E. A
/// release that reaches all nodes notifies on C, A and E.
///
/// Failures that only the waiter sees are found by the waiter's own checks.
pub(crate) fn nodes_to_notify(
    list: ListQuorum,
    health: Health,
    reached: impl Iterator<Item = (u64, NodeId)>,
) -> NodeSet {
    match health {
        Health::All => return reached.max().map(|(_, node)| node).into_iter().collect(),
        Health::Partial => {}
    }
    let mut ranked: Vec<_> = reached.collect();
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
