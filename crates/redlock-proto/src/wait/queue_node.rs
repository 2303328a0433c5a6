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
    /// Some nodes are unreachable, slow, unresponsive or full, or cannot notify the client.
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
/// `subscribed` has the nodes that can notify this client, and are not full. Waiters prefer such nodes,
/// however low their hashes are, and they need not be the same for every client. So if only some
/// reachable nodes are subscribed, the release notifies on every reachable node.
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
mod tests {
    use super::*;
    use crate::{Quorum, QuorumSize};

    const IDS: [&str; 5] = [
        "3f2a9c1d00aa45be",
        "00000000000000a1",
        "a7d3e5f100000000",
        "9b1c2d3e4f506172",
        "00000000000000a2",
    ];

    fn ranked<'a>(key: &'a str, nodes: &'a [usize]) -> impl Iterator<Item = (u64, NodeId)> + 'a {
        nodes
            .iter()
            .map(move |node| (rendezvous_hash(key)(IDS[*node]), NodeId(*node)))
    }

    fn among(key: &str, nodes: &[usize]) -> usize {
        ranked(key, nodes).max().unwrap().1.0
    }

    #[test]
    fn the_choice_of_the_queue_node_does_not_depend_on_the_order_of_nodes() {
        for i in 0..100 {
            let key = format!("job-{i}");
            assert_eq!(among(&key, &[0, 1, 2, 3, 4]), among(&key, &[3, 1, 4, 0, 2]));
        }
    }

    #[test]
    fn queues_are_spread_over_nodes_even_after_a_node_is_lost() {
        let (mut kept, mut taken_over) = ([0; 5], [0; 5]);
        for i in 0..1000 {
            let key = format!("job-{i}");
            let node = among(&key, &[0, 1, 2, 3, 4]);
            kept[node] += 1;
            let without_two = among(&key, &[0, 1, 3, 4]);
            if node == 2 {
                taken_over[without_two] += 1;
            } else {
                assert_eq!(without_two, node, "only the locks of the lost node move");
            }
        }
        assert!(
            kept.iter().all(|locks| (150..250).contains(locks)),
            "{kept:?}"
        );
        assert!(
            [0, 1, 3, 4].iter().all(|node| taken_over[*node] > 25),
            "{taken_over:?}"
        );
    }

    #[test]
    fn a_release_normally_notifies_only_on_the_queue_node() {
        let quorum = Quorum::new(5, QuorumSize::Majority).unwrap().current_list();
        let all = [0, 1, 2, 3, 4];
        for i in 0..20 {
            let key = format!("job-{i}");
            let called: Vec<_> = nodes_to_notify(
                quorum,
                QueueNodeHealth::All,
                quorum.nodes(),
                ranked(&key, &all),
            )
            .iter()
            .collect();
            assert_eq!(called, [NodeId(among(&key, &all))]);
        }
    }

    /// If the waiter's queue is on a node that the releaser reaches, the release notifies there,
    /// whatever other nodes the waiter cannot use or the releaser cannot reach.
    #[test]
    fn during_faults_a_release_notifies_on_every_possible_queue_node() {
        let subsets = |mask: u32| {
            (0..5)
                .filter(|node| mask & (1 << node) != 0)
                .collect::<Vec<usize>>()
        };
        let mut left_out = 0;
        for size in 3..=5 {
            let quorum = Quorum::new(5, QuorumSize::Exactly(size))
                .unwrap()
                .current_list();
            for i in 0..20 {
                let key = format!("job-{i}");
                for mask in (0..32_u32).filter(|mask| mask.count_ones() as usize >= size) {
                    let queue = NodeId(among(&key, &subsets(mask)));
                    for reached in (0..32_u32).filter(|reached| reached & (1 << queue.0) != 0) {
                        let called = nodes_to_notify(
                            quorum,
                            QueueNodeHealth::Partial,
                            quorum.nodes(),
                            ranked(&key, &subsets(reached)),
                        );
                        assert!(called.contains(queue), "{key} {mask:b} {reached:b}");
                        left_out += reached.count_ones() as usize - called.len();
                    }
                }
            }
        }
        assert!(left_out > 0, "and not everywhere");
    }

    /// Clients of different versions must choose the same queue node.
    #[test]
    fn the_hash_that_chooses_the_queue_node_matches_its_pinned_value() {
        assert_eq!(rendezvous_hash("job")(IDS[0]), 0x1f6b_9cd8_01bc_ff09);
    }
}
