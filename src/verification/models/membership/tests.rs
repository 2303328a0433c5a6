//! The scenarios in which the membership model is checked.

use super::super::{
    NO_STATE_LIMIT, assert_finds_counterexample, assert_no_counterexample, cases_for_this_build,
};
use super::{MembershipModel, ONE_HOLDER, Rule};

const ALL_NODES: u8 = 0b11111;
/// One node that is only on the old list, one that is only on the new list, and the shared node.
const MINIMAL_JOINT_QUORUM: u8 = 0b01101;
/// All nodes except the node that both lists share.
const ALL_BUT_SHARED_NODE: u8 = 0b11011;

fn membership_change_model(rule: Rule, both_reaches: &[u8]) -> MembershipModel {
    MembershipModel {
        rule,
        steps: 9,
        old_client_returns: true,
        both_reaches: both_reaches.to_vec(),
    }
}

#[test]
fn no_two_leases_overlap_while_the_node_list_changes() {
    let nobody = MembershipModel {
        old_client_returns: false,
        steps: 5,
        ..membership_change_model(Rule::Shipped, &[ALL_NODES, MINIMAL_JOINT_QUORUM])
    };
    for (name, model) in [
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

#[test]
fn each_rule_is_needed() {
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
