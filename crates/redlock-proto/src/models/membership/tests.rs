//! The scenarios in which the membership model is checked.

use super::super::liveness::VOTES_RETURN;
use super::super::{
    NO_STATE_LIMIT, assert_finds_counterexample, assert_no_counterexample, assert_votes_return,
    cases_for_this_build,
};
use super::{MembershipModel, ONE_HOLDER, Recovery, Rule};

const ALL_NODES: u8 = 0b11111;
/// One node that is only on the old list, one that is only on the new list, and the shared node.
const MINIMAL_JOINT_QUORUM: u8 = 0b01101;
/// All nodes except the node that both lists share.
const ALL_BUT_SHARED_NODE: u8 = 0b11011;

fn membership_change_model(rule: Rule, both_reaches: &[u8]) -> MembershipModel {
    MembershipModel {
        rule,
        servers_of: [0..3, 0..5, 2..5],
        steps: 7,
        old_client_returns: true,
        both_reaches: both_reaches.to_vec(),
        has_side_connection: false,
        may_be_wiped: None,
        liveness: None,
    }
}

#[test]
fn no_two_leases_overlap_while_the_node_list_changes() {
    let nobody = MembershipModel {
        old_client_returns: false,
        steps: 5,
        ..membership_change_model(Rule::Shipped, &[ALL_NODES, MINIMAL_JOINT_QUORUM])
    };
    let two_connections = MembershipModel {
        has_side_connection: true,
        both_reaches: vec![ALL_NODES],
        ..nobody.clone()
    };
    for (name, model) in [
        ("members, two connections", two_connections),
        ("members, nobody uses the old list any more", nobody),
        (
            "members, a client of the old list comes back",
            membership_change_model(Rule::Shipped, &[ALL_NODES, ALL_BUT_SHARED_NODE]),
        ),
        (
            "members, clients of both lists reach few nodes",
            membership_change_model(Rule::Shipped, &[MINIMAL_JOINT_QUORUM, ALL_NODES]),
        ),
    ] {
        assert_no_counterexample(name, &model, &[ONE_HOLDER], NO_STATE_LIMIT);
    }
}

/// One node grows to three, and a new node gets a new id at any time. A client of the new list can
/// then intersect the old list without intersecting the recorded new one.
fn growth_with_new_id(rule: Rule) -> MembershipModel {
    MembershipModel {
        servers_of: [0..1, 0..3, 0..3],
        may_be_wiped: Some(2),
        steps: 6,
        ..membership_change_model(rule, &[0b111])
    }
}

#[test]
fn no_two_leases_overlap_while_the_list_changes_its_length() {
    let shrinking = MembershipModel {
        servers_of: [0..3, 0..3, 0..1],
        ..membership_change_model(Rule::Shipped, &[0b111, 0b011])
    };
    for (name, model) in [
        (
            "members, growth and a new id",
            growth_with_new_id(Rule::Shipped),
        ),
        ("members, three nodes shrink to one", shrinking),
    ] {
        assert_no_counterexample(name, &model, &[ONE_HOLDER], NO_STATE_LIMIT);
    }
    for rule in cases_for_this_build(0, &[Rule::NextNotAwaited, Rule::PresentNotClosed]) {
        let name = format!("members, growth, {rule:?}");
        assert_finds_counterexample(&name, growth_with_new_id(*rule), &[ONE_HOLDER]);
    }
}

#[test]
fn a_change_can_be_completed_from_every_state() {
    let model = MembershipModel {
        steps: 5,
        liveness: Some(Recovery::FollowProcedure),
        ..membership_change_model(Rule::Shipped, &[ALL_NODES, MINIMAL_JOINT_QUORUM])
    };
    assert_votes_return("members", &model);
}

fn wiped_during_change(node: usize, recovery: Recovery) -> MembershipModel {
    MembershipModel {
        steps: 6,
        old_client_returns: false,
        may_be_wiped: Some(node),
        liveness: Some(recovery),
        ..membership_change_model(Rule::Shipped, &[ALL_NODES])
    }
}

#[test]
fn a_change_can_be_completed_after_a_node_of_the_old_list_is_wiped() {
    for node in cases_for_this_build(1, &[2, 0]) {
        let model = wiped_during_change(*node, Recovery::FollowProcedure);
        assert_votes_return(&format!("members, node {node} is wiped"), &model);
    }
}

/// This is a limit that docs/safety.md states. It also shows that the liveness check can fail.
#[test]
fn a_change_is_stuck_after_an_added_node_is_wiped_until_announcements_are_forgotten() {
    let stuck = wiped_during_change(3, Recovery::FollowProcedure);
    assert_finds_counterexample("members, a new node is wiped", stuck, &[VOTES_RETURN]);
    let model = wiped_during_change(3, Recovery::ForgetFirst);
    assert_votes_return("members, a new node is wiped, forget", &model);
}

#[test]
fn omitting_any_membership_rule_allows_two_holders() {
    let rules = [
        Rule::OneListAtATime,
        Rule::NextNotAwaited,
        Rule::PresentNotClosed,
        Rule::ClosedTooEarly,
        Rule::OneNodeCloses,
    ];
    for rule in cases_for_this_build(1, &rules) {
        assert_finds_counterexample(
            &format!("members, {rule:?}"),
            membership_change_model(*rule, &[ALL_NODES]),
            &[ONE_HOLDER],
        );
    }
}
