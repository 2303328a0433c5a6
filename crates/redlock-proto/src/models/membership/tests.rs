//! The scenarios in which the membership model is checked.

use super::super::liveness::VOTES_RETURN;
use super::super::{
    NO_STATE_LIMIT, assert_finds_counterexample, assert_safe, assert_votes_return,
    cases_for_this_build,
};
use super::{MembershipModel, ONE_HOLDER, Recovery, Rule, SEARCH_START};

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

/// No client uses the old list any more.
fn old_list_unused(rule: Rule) -> MembershipModel {
    MembershipModel {
        old_client_returns: false,
        steps: 5,
        ..membership_change_model(rule, &[ALL_NODES, MINIMAL_JOINT_QUORUM])
    }
}

/// The client with both lists has two connections to the shared node.
fn two_connections(rule: Rule) -> MembershipModel {
    MembershipModel {
        has_side_connection: true,
        both_reaches: vec![ALL_NODES],
        ..old_list_unused(rule)
    }
}

/// One node grows to three.
fn growth(rule: Rule) -> MembershipModel {
    MembershipModel {
        servers_of: [0..1, 0..3, 0..3],
        steps: SEARCH_START + 1,
        ..membership_change_model(rule, &[0b111])
    }
}

/// One node grows to three, and a new node gets a new id at any time. A client of the new list can
/// then intersect the old list without intersecting the recorded new one.
fn growth_with_new_id(rule: Rule) -> MembershipModel {
    MembershipModel {
        may_be_wiped: Some(2),
        steps: 6,
        ..growth(rule)
    }
}

/// Three nodes shrink to one.
fn shrinkage(rule: Rule) -> MembershipModel {
    MembershipModel {
        servers_of: [0..3, 0..3, 0..1],
        ..membership_change_model(rule, &[0b111, 0b011])
    }
}

/// A name, the model, and the wrong rules that must allow two holders in it.
type Scenario = (&'static str, fn(Rule) -> MembershipModel, &'static [Rule]);

const SCENARIOS: [Scenario; 7] = [
    (
        "members, growth",
        growth,
        &[Rule::NextNotAwaited, Rule::PresentNotClosed],
    ),
    (
        "members, growth and a new id",
        growth_with_new_id,
        &[Rule::NextNotAwaited, Rule::PresentNotClosed],
    ),
    (
        "members, three nodes shrink to one",
        shrinkage,
        &[Rule::NextNotAwaited],
    ),
    (
        "members, two connections",
        two_connections,
        &[Rule::OneListAtATime],
    ),
    (
        "members, nobody uses the old list any more",
        old_list_unused,
        &[Rule::OneListAtATime],
    ),
    (
        "members, a client of the old list comes back",
        |rule| membership_change_model(rule, &[ALL_NODES, ALL_BUT_SHARED_NODE]),
        &[
            Rule::OneListAtATime,
            Rule::NextNotAwaited,
            Rule::PresentNotClosed,
            Rule::ClosedTooEarly,
            Rule::OneNodeCloses,
        ],
    ),
    (
        "members, clients of both lists reach few nodes",
        |rule| membership_change_model(rule, &[MINIMAL_JOINT_QUORUM, ALL_NODES]),
        &[Rule::NextNotAwaited],
    ),
];

#[test]
fn no_two_leases_overlap_while_the_node_list_changes() {
    for (name, model, wrong) in cases_for_this_build(1, &SCENARIOS) {
        assert_safe(
            name,
            model,
            Rule::Shipped,
            wrong,
            &[ONE_HOLDER],
            NO_STATE_LIMIT,
        );
    }
}

#[test]
fn a_change_can_be_completed_from_every_state() {
    let cases = [(SEARCH_START, false), (5, true)];
    for &(steps, old_client_returns) in cases_for_this_build(1, &cases) {
        let model = MembershipModel {
            steps,
            old_client_returns,
            liveness: Some(Recovery::FollowProcedure),
            ..membership_change_model(Rule::Shipped, &[ALL_NODES, MINIMAL_JOINT_QUORUM])
        };
        assert_votes_return(&format!("members, {steps} steps"), model);
    }
}

/// The last time steps of the searches with a wiped node. With the first, time passes only in the
/// recovery.
const LAST_STEPS: [u8; 2] = [SEARCH_START, 6];

fn wiped_during_change(node: usize, recovery: Recovery, steps: u8) -> MembershipModel {
    MembershipModel {
        steps,
        old_client_returns: false,
        may_be_wiped: Some(node),
        liveness: Some(recovery),
        ..membership_change_model(Rule::Shipped, &[ALL_NODES])
    }
}

#[test]
fn a_change_can_be_completed_after_a_node_of_the_old_list_is_wiped() {
    for &steps in cases_for_this_build(1, &LAST_STEPS) {
        for node in [2, 0] {
            let name = format!("members, {steps} steps, node {node} is wiped");
            let model = wiped_during_change(node, Recovery::FollowProcedure, steps);
            assert_votes_return(&name, model);
        }
    }
}

/// This is a limit that docs/safety.md states. It also shows that the liveness check can fail.
#[test]
fn a_change_is_stuck_after_an_added_node_is_wiped_until_announcements_are_forgotten() {
    for &steps in cases_for_this_build(1, &LAST_STEPS) {
        let name = format!("members, {steps} steps, a new node is wiped");
        let stuck = wiped_during_change(3, Recovery::FollowProcedure, steps);
        assert_finds_counterexample(&name, &stuck, &[VOTES_RETURN]);
        let model = wiped_during_change(3, Recovery::ForgetFirst, steps);
        assert_votes_return(&format!("{name}, forget"), model);
    }
}
