//! The scenarios in which the clock guard model is checked.

use std::time::Duration;

use super::super::{NO_STATE_LIMIT, assert_safe, assert_votes_return, cases_for_this_build};
use super::{Arrival, ClientSpec, ClockGuardModel, ONE_HOLDER, Rule, Step};

/// The clock of node 1 jumps ahead by `by` seconds. The first client holds the lock on nodes 0 and
/// 1, and the other clients reach nodes 1 and 2.
fn base_scenario(rule: Rule, by: u64, ttls: &[u32], arrives: Arrival) -> ClockGuardModel {
    let mut clients: Vec<_> = ttls
        .iter()
        .map(|ttl| ClientSpec {
            ttl: *ttl,
            arrives,
            reaches: [false, true, true],
        })
        .collect();
    clients[0].arrives = Arrival::AtStart;
    clients[0].reaches = [true, true, false];
    ClockGuardModel {
        rule,
        steps: 5,
        possible_jumps: vec![(1, Duration::from_secs(by))],
        clocks_run_fast: false,
        clients,
        has_side_connection: false,
        checks_liveness: false,
        setup_steps: vec![
            Step::StartAttempt(0),
            Step::Execute(0, 0),
            Step::Execute(0, 1),
        ],
    }
}

/// The clocks of two nodes jump one after the other, while both clients are running.
fn two_clocks_jump(rule: Rule) -> ClockGuardModel {
    let mut model = base_scenario(rule, 9, &[4, 4], Arrival::AtStart);
    model.possible_jumps.push((0, Duration::from_secs(9)));
    model.clients[1].reaches = [true; 3];
    model
}

/// One clock jumps by less than the longest TTL, while all clocks run fast.
fn jump_with_fast_clocks(rule: Rule) -> ClockGuardModel {
    ClockGuardModel {
        clocks_run_fast: true,
        ..base_scenario(rule, 2, &[4, 4], Arrival::AtStart)
    }
}

/// The holder has a longer TTL than the other client.
fn holder_with_longer_ttl(rule: Rule) -> ClockGuardModel {
    // Search until the longer lease has expired.
    ClockGuardModel {
        steps: 10,
        ..base_scenario(rule, 9, &[8, 1], Arrival::AtStart)
    }
}

/// A client starts after the clock of one node has jumped.
fn one_late_client(rule: Rule) -> ClockGuardModel {
    base_scenario(rule, 9, &[4, 4], Arrival::Later)
}

/// A client starts after a clock jump that another client has observed.
fn late_client_after_observed_jump(rule: Rule) -> ClockGuardModel {
    let mut model = base_scenario(rule, 9, &[4, 4, 4], Arrival::Later);
    model.clients[1].arrives = Arrival::AtStart;
    model.clients[1].reaches = [false; 3];
    model
}

/// Two clients start late, and the first has already observed the nodes when the second starts.
fn two_late_clients(rule: Rule) -> ClockGuardModel {
    ClockGuardModel {
        steps: 4,
        ..base_scenario(rule, 9, &[2, 2, 2], Arrival::Later)
    }
}

/// The second client has two connections to the node whose clock jumps.
fn two_connections(rule: Rule) -> ClockGuardModel {
    ClockGuardModel {
        steps: 3,
        has_side_connection: true,
        ..base_scenario(rule, 9, &[2, 2], Arrival::AtStart)
    }
}

/// A name, the model, and the wrong rules that must allow two holders in it.
type Scenario = (&'static str, fn(Rule) -> ClockGuardModel, &'static [Rule]);

const SCENARIOS: [Scenario; 7] = [
    (
        "clocks, one steps while all race",
        jump_with_fast_clocks,
        &[Rule::NoGuard, Rule::GrantNotDelayed],
    ),
    (
        "clocks, one steps before a client comes",
        one_late_client,
        &[Rule::RecordedOffsetsIgnored],
    ),
    (
        "clocks, one steps as another client observes",
        late_client_after_observed_jump,
        &[Rule::OffsetsWrittenAfterJump],
    ),
    ("clocks, two connections", two_connections, &[Rule::NoGuard]),
    (
        "clocks, two step in turn",
        two_clocks_jump,
        &[Rule::ClockNotReadOnGrant],
    ),
    (
        "clocks, a longer lease of another client",
        holder_with_longer_ttl,
        &[Rule::OwnTtlOnly],
    ),
    (
        "clocks, two clients come one after the other",
        two_late_clients,
        &[Rule::RecordedOffsetsIgnored],
    ),
];

#[test]
fn no_two_leases_overlap_whatever_the_clocks_of_a_minority_do() {
    for (name, model, wrong) in cases_for_this_build(2, &SCENARIOS) {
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
fn nodes_eventually_vote_again_whatever_the_clocks_of_a_minority_do() {
    for (name, model, _) in cases_for_this_build(2, &SCENARIOS) {
        let model = ClockGuardModel {
            checks_liveness: true,
            ..model(Rule::Shipped)
        };
        assert_votes_return(name, model);
    }
}
