//! Proposals for made-up samples, whose true delays and clock rates are known. Times are milliseconds.

use proptest::collection::vec;
use proptest::prelude::*;
use redlock_quorum::{ClockRate, Redlock, RedlockBuilder};

use super::*;
use crate::node_report::Measurements;

const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

fn builder(nodes: usize) -> RedlockBuilder {
    Redlock::builder().nodes((0..nodes).map(|node| format!("redis://n{node}")))
}

fn node(votes: &[u64], slowest_replies: &[u64], ppm: f64) -> SurveyedNode {
    let mut rate = ClockRate::default();
    rate.ppm = ppm;
    SurveyedNode {
        name: "n0".to_owned(),
        measured: Some(Measurements {
            votes: votes.iter().copied().map(ms).collect(),
            clock_rate: Some(rate),
            ..Measurements::default()
        }),
        writes: votes.iter().copied().map(ms).collect(),
        slowest_replies: slowest_replies.iter().copied().map(ms).collect(),
        ..SurveyedNode::default()
    }
}

fn changes(builder: RedlockBuilder, nodes: &[SurveyedNode]) -> Vec<String> {
    let proposals = propose(&builder.settings().unwrap(), nodes).unwrap();
    let changed = proposals.into_iter().filter(Proposal::changes_value);
    changed
        .map(|it| format!("{} = {}", it.setting, it.proposed_value()))
        .collect()
}

#[test]
fn a_short_ttl_is_raised_but_generous_times_are_kept() {
    let healthy = [node(&[1; 50], &[2; 10], 0.0)];
    assert_eq!(changes(builder(1).ttl(ms(1_000)), &healthy), ["ttl = 10s"]);
    let long = builder(1).ttl(ms(60_000)).max_ttl(ms(60_000));
    let generous = long.node_timeout(ms(2_400)).connect_timeout(ms(30_000));
    assert_eq!(changes(generous, &healthy), [""; 0]);
}

#[test]
fn only_stalls_that_recur_and_exceed_the_timeout_change_it() {
    let table: [(&[u64], &[&str]); 4] = [
        (&[2, 560, 2, 590], &["node_timeout = 800ms"]),
        (&[2, 1_950, 2, 1_990], &["node_timeout = 3s", "ttl = 20s"]),
        (&[2, 2, 2, 3_000], &[]),
        (&[2, 140, 140, 140], &[]),
    ];
    for (replies, expected) in table {
        let stalling = node(&[1; 20], replies, 0.0);
        assert_eq!(stalling.longest_reply(), Some(ms(replies[3])));
        assert_eq!(changes(builder(1), &[stalling]), expected);
    }
}

/// A call can wait for two disk syncs, so it fails although no single write exceeds the timeout.
#[test]
fn the_timeout_covers_a_disk_that_is_slow_at_times() {
    let table: [(usize, u64, &[&str]); 5] = [
        (2, 240, &[]),
        (5, 60, &[]),
        (5, 130, &["node_timeout = 800ms"]),
        (5, 600, &["node_timeout = 1s 500ms", "ttl = 20s"]),
        (5, 1_200, &["node_timeout = 3s", "ttl = 20s"]),
    ];
    for (percent, sync, expected) in table {
        let mut writes = [1; 100];
        writes[..percent].fill(sync);
        let slow = node(&writes, &writes[..20], 0.0);
        assert_eq!(changes(builder(1), &[slow]), expected);
    }
}

#[test]
fn a_clock_that_no_factor_covers_is_named() {
    let settings = builder(1).clock_drift_factor(0.09).settings().unwrap();
    for (ppm, is_named) in [(83_333.0, false), (150_000.0, true), (-150_000.0, true)] {
        let proposals = propose(&settings, &[node(&[1], &[1], ppm)]).unwrap();
        let objection = proposals.iter().find(|it| it.verdict != Verdict::Keep);
        let names_it = objection.map(|it| it.reason.contains("no valid factor"));
        assert_eq!(names_it, is_named.then_some(true));
    }
}

/// Draws a time of up to 2 to the power of `bits`, with all orders of magnitude equally likely.
fn any_time(bits: u32) -> impl Strategy<Value = u64> {
    (0..bits).prop_flat_map(|bit| 1_u64 << bit..2 << bit)
}

prop_compose! {
    fn any_node()(votes in vec(any_time(13), 1..8), replies in vec(any_time(14), 0..5), ppm in any_time(18)) -> SurveyedNode {
        node(&votes, &replies, ppm as f64)
    }
}

prop_compose! {
    fn any_builder()(
        node_timeout in any_time(15),
        connect_timeout in any_time(17),
        above_timeout in any_time(20),
        above_ttl in any_time(20),
        factor in 0.0..0.1,
        floor in any_time(11),
        quorum in 2..=3_usize,
    ) -> RedlockBuilder {
        let ttl = node_timeout + above_timeout;
        builder(3)
            .node_timeout(ms(node_timeout))
            .connect_timeout(ms(connect_timeout))
            .ttl(ms(ttl))
            .max_ttl(ms(ttl + above_ttl - 1))
            .clock_drift_factor(factor)
            .clock_drift_floor(ms(floor))
            .quorum(quorum)
    }
}

proptest! {
    #[test]
    fn proposals_lower_no_time_or_factor_and_a_second_run_has_none(
        mut builder in any_builder().prop_filter("valid", |it| it.clone().settings().is_ok()),
        nodes in vec(any_node(), 3),
    ) {
        let before = builder.clone().settings().unwrap();
        for proposal in propose(&before, &nodes).unwrap() {
            let value = proposal.proposed_value().to_string();
            builder = builder.flag("the proposal", proposal.setting, &value);
        }
        let after = builder.clone().settings().unwrap();
        for name in ["ttl", "max_ttl", "node_timeout", "connect_timeout"] {
            prop_assert!(duration_setting(&before, name) <= duration_setting(&after, name), "{name}");
        }
        prop_assert!(clock_drift_factor(&before) <= clock_drift_factor(&after));
        prop_assert_eq!(changes(builder, &nodes), [""; 0]);
    }
}
