//! The scenarios in which the membership model is checked.

use super::super::{ALL, find, search, these};
use super::{MembershipModel, ONE_HOLDER, Rule};

const EACH: u8 = 0b11111;
/// One node that is only on the old list, one that is only on the new list, and the shared node.
const THREE: u8 = 0b01101;
/// All nodes except the node that both lists share.
const FOUR: u8 = 0b11011;

fn change(rule: Rule, both_reaches: &[u8]) -> MembershipModel {
    MembershipModel {
        rule,
        steps: 9,
        comes_back: true,
        both_reaches: both_reaches.to_vec(),
    }
}

#[test]
fn no_two_leases_overlap_while_the_node_list_changes() {
    let nobody = MembershipModel {
        comes_back: false,
        steps: 5,
        ..change(Rule::Shipped, &[EACH, THREE])
    };
    for (name, model) in [
        ("members, nobody uses the old list any more", nobody),
        (
            "members, a client of the old list comes back",
            change(Rule::Shipped, &[EACH, FOUR]),
        ),
        (
            "members, clients of both lists reach few nodes",
            change(Rule::Shipped, &[THREE, EACH]),
        ),
    ] {
        search(name, &model, &[ONE_HOLDER], ALL);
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
    for rule in these(1, &rules) {
        find(
            &format!("members, {rule:?}"),
            change(*rule, &[EACH]),
            &[ONE_HOLDER],
        );
    }
}
