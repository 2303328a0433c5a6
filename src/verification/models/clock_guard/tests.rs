//! The scenarios in which the clock guard model is checked.

use std::time::Duration;

use super::super::{ALL, find, search, these};
use super::{Arrival, ClockGuardModel, ONE_HOLDER, Plan, Rule, Step};

/// The clock of node 1 jumps ahead by `by` seconds. The first client holds the lock on nodes 0 and
/// 1, and the other clients reach nodes 1 and 2.
fn scenario(rule: Rule, by: u64, ttls: &[u32], arrives: Arrival) -> ClockGuardModel {
    let mut clients: Vec<_> = ttls
        .iter()
        .map(|ttl| Plan {
            ttl: *ttl,
            arrives,
            asks: [false, true, true],
        })
        .collect();
    clients[0].arrives = Arrival::Long;
    clients[0].asks = [true, true, false];
    ClockGuardModel {
        rule,
        steps: 5,
        menu: vec![(1, Duration::from_secs(by))],
        race: false,
        clients,
        script: vec![Step::Start(0), Step::Execute(0, 0), Step::Execute(0, 1)],
    }
}

/// The clocks of two nodes jump one after the other, while both clients are running.
fn in_turn(rule: Rule) -> ClockGuardModel {
    let mut model = scenario(rule, 9, &[4, 4], Arrival::Long);
    model.menu.push((0, Duration::from_secs(9)));
    model.clients[1].asks = [true; 3];
    model
}

/// One clock jumps by less than the longest TTL, while all clocks run fast.
fn racing(rule: Rule) -> ClockGuardModel {
    ClockGuardModel {
        race: true,
        ..scenario(rule, 2, &[4, 4], Arrival::Long)
    }
}

/// The holder has a longer TTL than the other client.
fn unequal(rule: Rule) -> ClockGuardModel {
    // Search until the longer lease has expired.
    ClockGuardModel {
        steps: 10,
        ..scenario(rule, 9, &[8, 1], Arrival::Long)
    }
}

/// A client starts after the clock of one node has jumped.
fn newcomer(rule: Rule) -> ClockGuardModel {
    scenario(rule, 9, &[4, 4], Arrival::Later)
}

/// A client starts after a clock jump that another client has observed.
fn witnessed(rule: Rule) -> ClockGuardModel {
    let mut model = scenario(rule, 9, &[4, 4, 4], Arrival::Later);
    model.clients[1].arrives = Arrival::Long;
    model.clients[1].asks = [false; 3];
    model
}

/// Two clients start late, and the first has already observed the nodes when the second starts.
fn newcomers(rule: Rule) -> ClockGuardModel {
    ClockGuardModel {
        steps: 4,
        ..scenario(rule, 9, &[2, 2, 2], Arrival::Later)
    }
}

type Scenario = (&'static str, fn(Rule) -> ClockGuardModel);

#[test]
fn no_two_leases_overlap_whatever_the_clocks_of_a_minority_do() {
    let scenarios: [Scenario; 6] = [
        ("clocks, one steps while all race", racing),
        ("clocks, one steps before a client comes", newcomer),
        ("clocks, one steps as another client looks", witnessed),
        ("clocks, two step in turn", in_turn),
        ("clocks, a longer lease of another client", unequal),
        ("clocks, two clients come one after the other", newcomers),
    ];
    for (name, model) in these(3, &scenarios) {
        search(name, &model(Rule::Shipped), &[ONE_HOLDER], ALL);
    }
}

#[test]
fn each_rule_is_needed() {
    for model in [
        racing(Rule::NoGuard),
        in_turn(Rule::GrantsNotRead),
        newcomer(Rule::PastBelieved),
        unequal(Rule::OwnTtlAlone),
        racing(Rule::NotWaited),
        witnessed(Rule::GainWritten),
    ] {
        find(&format!("clocks, {:?}", model.rule), model, &[ONE_HOLDER]);
    }
}
