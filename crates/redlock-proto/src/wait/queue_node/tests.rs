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
