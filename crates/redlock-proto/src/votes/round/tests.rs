use super::*;
use crate::QuorumSize;

const VOTES: [Vote; 3] = [Vote::Granted, Vote::Denied, Vote::Unknown];

fn quorums(nodes: usize) -> impl Iterator<Item = Quorum> {
    (nodes / 2 + 1..=nodes).map(move |q| Quorum::new(nodes, QuorumSize::Exactly(q)).unwrap())
}

fn vectors(nodes: usize) -> impl Iterator<Item = Vec<Vote>> {
    (0..3usize.pow(u32::try_from(nodes).unwrap())).map(move |code| {
        (0..nodes)
            .map(|i| VOTES[code / 3usize.pow(u32::try_from(i).unwrap()) % 3])
            .collect()
    })
}

fn count(votes: &[Vote], wanted: Vote) -> usize {
    votes.iter().filter(|vote| **vote == wanted).count()
}

/// Whether the votes that are still open can complete a quorum, by brute force.
fn can_still_win(votes: &[Vote], quorum: Quorum) -> bool {
    count(votes, Vote::Granted) + (quorum.node_count() - votes.len())
        >= quorum.smallest_quorum_size()
}

#[test]
fn every_vote_vector_of_1_to_7_nodes_is_decided_as_early_as_possible() {
    let mut seen = 0;
    for nodes in 1..=7 {
        for quorum in quorums(nodes) {
            for votes in vectors(nodes) {
                let mut round = Round::new(quorum);
                for (i, vote) in votes.iter().enumerate() {
                    round.handle_vote(NodeId(i), *vote);
                    let decision = round.decision();
                    let so_far = &votes[..=i];
                    let expected = if count(so_far, Vote::Granted) >= quorum.smallest_quorum_size()
                    {
                        Decision::Won
                    } else if !can_still_win(so_far, quorum) {
                        Decision::Failed
                    } else {
                        Decision::Pending
                    };
                    assert_eq!(decision, expected, "{quorum:?} {so_far:?}");
                }
                assert_ne!(round.decision(), Decision::Pending, "all votes decide");
                let no_quorum =
                    nodes - count(&votes, Vote::Unknown) < quorum.smallest_quorum_size();
                assert_eq!(
                    round.outcome() == Err(RoundFailure::NoQuorum),
                    no_quorum,
                    "{quorum:?} {votes:?}"
                );
                seen += 1;
            }
        }
    }
    // All quorum sizes from the majority to n, times 3^n vectors of votes.
    let expected: usize = (1..=7usize)
        .map(|n| (n - n / 2) * 3usize.pow(u32::try_from(n).unwrap()))
        .sum();
    assert_eq!(seen, expected);
}

#[test]
fn every_arrival_order_of_five_nodes_ends_in_the_same_decision() {
    let quorum = Quorum::new(5, QuorumSize::Majority).unwrap();
    let orders = permutations(5);
    assert_eq!(orders.len(), 120);
    for votes in vectors(5) {
        let won = count(&votes, Vote::Granted) >= 3;
        for order in &orders {
            let mut round = Round::new(quorum);
            let mut first = None;
            for node in order {
                round.handle_vote(NodeId(*node), votes[*node]);
                let decision = round.decision();
                match (first, decision) {
                    (None, Decision::Pending) => {}
                    (None, Decision::Won | Decision::Failed) => first = Some(decision),
                    (Some(earlier), later) => assert_eq!(earlier, later, "a decision is final"),
                }
            }
            assert_eq!(
                first == Some(Decision::Won),
                won,
                "{votes:?} in order {order:?}"
            );
        }
    }
}

#[test]
fn a_second_vote_from_the_same_node_is_ignored() {
    let mut round = Round::new(Quorum::new(3, QuorumSize::Majority).unwrap());
    round.handle_vote(NodeId(0), Vote::Granted);
    round.handle_vote(NodeId(0), Vote::Granted);
    round.handle_vote(NodeId(1), Vote::Unknown);
    round.handle_vote(NodeId(1), Vote::Granted);
    assert_eq!(round.decision(), Decision::Pending);
}

#[test]
fn a_failed_round_is_contended_only_if_a_quorum_of_nodes_has_replied() {
    for (granted, denied, expected) in [
        (0, 0, Err(RoundFailure::NoQuorum)),
        (2, 0, Err(RoundFailure::NoQuorum)),
        (2, 1, Err(RoundFailure::Contended)),
        (3, 0, Ok(())),
    ] {
        let mut round = Round::new(Quorum::majority(5));
        (0..granted).for_each(|node| round.handle_vote(NodeId(node), Vote::Granted));
        (0..denied).for_each(|node| round.handle_vote(NodeId(4 - node), Vote::Denied));
        assert_eq!(round.outcome(), expected);
    }
}

#[test]
fn a_lock_is_denied_when_no_quorum_can_have_its_keys() {
    let mut round = Round::new(Quorum::majority(3));
    round.handle_vote(NodeId(0), Vote::Denied);
    round.handle_vote(NodeId(1), Vote::Unknown);
    assert_eq!(round.decision(), Decision::Failed);
    assert!(!round.is_denied(), "node 1 may have them");
    round.asked.remove(NodeId(1));
    assert!(round.is_denied(), "it never had them");
}

/// The bug: a round ended early with one denial, and the others seemed to be down.
#[test]
fn a_denial_and_a_grant_together_are_a_quorum_of_replies() {
    let mut round = Round::new(Quorum::new(3, QuorumSize::Majority).unwrap());
    round.handle_vote(NodeId(0), Vote::Denied);
    assert!(!round.has_quorum_of_replies());
    round.handle_vote(NodeId(1), Vote::Granted);
    assert!(round.has_quorum_of_replies());
}

#[test]
fn two_grants_and_two_denials_of_four_nodes_fail_the_round_as_contended() {
    // node-redlock waits forever in this case, because it gives up only on a quorum of denials.
    let mut round = Round::new(Quorum::new(4, QuorumSize::Majority).unwrap());
    round.handle_vote(NodeId(0), Vote::Granted);
    round.handle_vote(NodeId(1), Vote::Granted);
    round.handle_vote(NodeId(2), Vote::Denied);
    assert_eq!(round.decision(), Decision::Pending);
    round.handle_vote(NodeId(3), Vote::Denied);
    assert_eq!(round.decision(), Decision::Failed);
    assert_eq!(round.outcome(), Err(RoundFailure::Contended));
}

fn permutations(n: usize) -> Vec<Vec<usize>> {
    fn extend(prefix: &mut Vec<usize>, n: usize, all: &mut Vec<Vec<usize>>) {
        if prefix.len() == n {
            all.push(prefix.clone());
            return;
        }
        for next in (0..n).filter(|i| !prefix.contains(i)).collect::<Vec<_>>() {
            prefix.push(next);
            extend(prefix, n, all);
            prefix.pop();
        }
    }
    let mut all = Vec::new();
    extend(&mut Vec::new(), n, &mut all);
    all
}

#[test]
fn a_lock_is_in_doubt_until_a_quorum_has_granted_or_cannot_have_the_key() {
    for votes in vectors(3) {
        let mut round = Round::new(Quorum::majority(3));
        for (node, vote) in votes.iter().enumerate() {
            round.handle_vote(NodeId(node), *vote);
        }
        let is_certain = count(&votes, Vote::Granted) >= 2 || count(&votes, Vote::Denied) >= 2;
        assert_eq!(round.is_in_doubt(), !is_certain, "{votes:?}");
    }
}

#[test]
fn a_vote_is_split_if_we_have_a_grant_and_no_rival_has_a_quorum() {
    use Vote::{Denied, Granted, Unknown};
    for (votes, rival, is_split) in [
        ([Granted, Denied, Denied], 1, true),
        ([Granted, Denied, Unknown], 1, true),
        ([Granted, Denied, Denied], 2, false),
        ([Denied, Denied, Denied], 1, false),
        ([Granted, Unknown, Unknown], 0, false),
    ] {
        let mut round = Round::new(Quorum::majority(3));
        for (node, vote) in votes.into_iter().enumerate() {
            round.handle_vote(NodeId(node), vote);
        }
        assert_eq!(round.is_split_vote(rival), is_split, "{votes:?} {rival}");
    }
}

#[test]
fn a_round_is_pending_until_it_is_won_or_has_failed() {
    for vote in VOTES {
        let mut round = Round::new(Quorum::majority(3));
        round.handle_vote(NodeId(0), vote);
        assert!(round.is_pending(), "{vote:?}");
        round.handle_vote(NodeId(1), vote);
        assert!(!round.is_pending(), "{vote:?}");
    }
}
