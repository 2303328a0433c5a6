//! Tests of when an attempt's round ends, and of the cause of a missed quorum.

use super::Awaited::{Nothing, Outcome};
use super::*;
use crate::Vote;
use crate::types::NodeId;

fn nodes_with(nodes: &str, letters: &str) -> NodeSet {
    let found = nodes.match_indices(|letter| letters.contains(letter));
    found.map(|(node, _)| NodeId(node)).collect()
}

/// Each letter is a node that has granted, has denied, has failed (`x`), or has not replied (`-`).
fn round(nodes: &str) -> Round {
    let mut round = Round::new(Quorum::majority(nodes.len()));
    for (letter, vote) in [
        ("g", Vote::Granted),
        ("d", Vote::Denied),
        ("x", Vote::Unknown),
    ] {
        for node in nodes_with(nodes, letter).iter() {
            round.handle_vote(node, vote);
        }
    }
    round
}

#[test]
fn a_denied_round_goes_on_only_while_an_awaited_quorum_can_still_reply() {
    let attempt = Attempt {
        reports_holder: false,
        ..Attempt::without_queue(Duration::MAX)
    };
    for (nodes, usually, if_awaited) in [
        ("g-x", Outcome, Outcome),
        ("gg-", Nothing, Nothing),
        ("d-x", Nothing, Awaited::Quorum),
        ("dd--", Nothing, Awaited::Quorum),
        ("dd-", Nothing, Nothing),
        ("dgx", Nothing, Nothing),
        ("dxx", Nothing, Nothing),
        ("d-xxx", Nothing, Nothing),
    ] {
        let round = round(nodes);
        assert_eq!(attempt.awaited(&round, || 1, || false), usually, "{nodes}");
        assert_eq!(
            attempt.awaited(&round, || 1, || true),
            if_awaited,
            "{nodes}"
        );
    }
}

#[test]
fn a_caller_that_reports_the_holder_reads_on_until_a_quorum_names_one() {
    let attempt = Attempt::without_queue(Duration::MAX);
    for (rival, expected) in [(0, Nothing), (1, Outcome), (2, Nothing)] {
        let awaited = attempt.awaited(&round("dd-"), || rival, || false);
        assert_eq!(awaited, expected, "{rival}");
    }
}

/// An `r` is a node that has refused the claim.
#[test]
fn only_refusals_that_alone_prevent_a_quorum_leave_other_claims_possible() {
    let quarantined = Duration::from_secs(1);
    let refused = RetryableFailure::Refused(quarantined);
    let outage = RetryableFailure::Outage(quarantined);
    for (nodes, expected) in [
        ("rrx", refused),
        ("rx-", refused),
        ("rxx", outage),
        ("xx-", outage),
        ("x--", outage),
    ] {
        let failed = nodes_with(nodes, "rx");
        let refusing = nodes_with(nodes, "r");
        let cause = RetryableFailure::without_quorum(
            Quorum::majority(nodes.len()),
            failed,
            refusing,
            quarantined,
        );
        assert_eq!(cause, expected, "{nodes}");
    }
}

#[test]
fn the_time_left_limits_all_rounds_and_never_lengthens_one() {
    let round = Duration::from_secs(2);
    for left in [1, 3].map(Duration::from_secs) {
        let mut attempt = Attempt::without_queue(round);
        attempt.set_time_left(left);
        assert_eq!(attempt.total_limit, left);
        assert_eq!(attempt.limit, round.min(left));
    }
}
