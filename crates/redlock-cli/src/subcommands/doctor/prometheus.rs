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
        "1 if the node counts towards the quorum, otherwise 0",
        |node| Some(bool_as_gauge(node.is_voting())),
    ),
    (
        "quarantine_seconds",
        "Time until the node's quarantine is over",
        |node| match node.state() {
            VotingState::Quarantined(left) => Some(left.as_secs_f64()),
            VotingState::Votes | VotingState::Late => Some(0.0),
            VotingState::Refused | VotingState::Unreachable => None,
        },
    ),
    (
        "clock_offset_seconds",
        "How far the node's clock is ahead of this host's clock",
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
        "How much faster the node's clock runs than this host's clock, as a fraction",
        |node| Some(node.clock_rate()?.ppm / 1e6),
    ),
    (
        "round_trip_seconds",
        "Median round-trip time to the node",
        |node| Some(node.median_round_trip()?.as_secs_f64()),
    ),
    (
        "write_seconds",
        "Highest latency of five writes to the node, including any disk sync",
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
            "1 if a quorum of nodes votes and this host's clock is close enough to theirs, otherwise 0",
            usize::from(quorum.can_lock()),
        ),
        (
            "tolerated_failures",
            "How many more nodes can fail before the quorum is lost",
            quorum.spare,
        ),
        (
            "problems",
            "Number of problems that `redlock doctor` reports",
            problems,
        ),
        (
            "locking_untested",
            "1 if this Redis user is not allowed to acquire locks on some node, otherwise 0",
            usize::from(nodes.iter().any(SurveyedNode::refuses_writes_of_user)),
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
