//! Output of `redlock doctor --prometheus`: gauges in the Prometheus text format.

use std::fmt::Write as _;

use super::QuorumStatus;
use super::findings::{Finding, Severity};
use crate::node_report::{SurveyedNode, VotingState};
use crate::prometheus::{escape_label_value, write_gauge_header};

/// Reads a gauge's value from a node. Returns `None` if the value is unknown.
type NodeGauge = fn(&SurveyedNode) -> Option<f64>;

/// The per-node gauges, as (name, help text, value). A node whose value is unknown gets no series.
const NODE_GAUGES: [(&str, &str, NodeGauge); 6] = [
    (
        "node_votes",
        "1 if the vote of the node counts, else 0",
        |node| Some(bool_as_gauge(node.is_voting())),
    ),
    (
        "quarantine_seconds",
        "How long the node has no vote because it may have forgotten locks",
        |node| match node.state() {
            VotingState::Quarantined(left) => Some(left.as_secs_f64()),
            VotingState::Votes | VotingState::Late => Some(0.0),
            VotingState::Refused | VotingState::Unreachable => None,
        },
    ),
    (
        "clock_offset_seconds",
        "How far the clock of the node is ahead of that of this machine",
        |node| {
            #[expect(
                clippy::cast_precision_loss,
                reason = "a clock that is wrong by centuries"
            )]
            Some(node.measured.as_ref()?.clock_offset_micros as f64 / 1e6)
        },
    ),
    (
        "clock_rate",
        "The share by which the clock of the node runs faster than that of this machine",
        |node| Some(node.clock_rate()?.ppm / 1e6),
    ),
    (
        "round_trip_seconds",
        "The median round trip to the node",
        |node| Some(node.median_round_trip()?.as_secs_f64()),
    ),
    (
        "write_seconds",
        "The longest of five writes to the node, for which a lock waits",
        |node| Some(node.measured.as_ref()?.write?.as_secs_f64()),
    ),
];

pub(super) fn as_gauges(
    nodes: &[SurveyedNode],
    findings: &[Finding],
    quorum: QuorumStatus,
) -> String {
    let problems = findings
        .iter()
        .filter(|finding| finding.severity == Severity::Problem)
        .count();
    let mut text = String::new();
    for (name, help, value) in [
        (
            "quorum_met",
            "1 if locks can be taken from this host, else 0",
            usize::from(quorum.can_lock()),
        ),
        (
            "tolerated_failures",
            "How many more nodes may be lost while locks can be taken",
            quorum.spare,
        ),
        (
            "problems",
            "How many problems redlock doctor names",
            problems,
        ),
    ] {
        write_gauge_header(&mut text, &format!("redlock_doctor_{name}"), help);
        let _ = writeln!(text, "redlock_doctor_{name} {value}");
    }
    for (name, help, value) in NODE_GAUGES {
        write_gauge_header(&mut text, &format!("redlock_doctor_{name}"), help);
        for (node, value) in nodes.iter().filter_map(|node| Some((node, value(node)?))) {
            let _ = writeln!(
                text,
                "redlock_doctor_{name}{{node=\"{}\"}} {value}",
                escape_label_value(&node.name)
            );
        }
    }
    text
}

fn bool_as_gauge(is_so: bool) -> f64 {
    f64::from(u8::from(is_so))
}
