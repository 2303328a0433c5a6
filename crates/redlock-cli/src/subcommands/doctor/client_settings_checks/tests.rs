use redlock_quorum::{ClockRate, Redlock};

use super::*;
use crate::node_report::Measurements;

/// Checks the findings for three voting nodes with default settings. `expected` has a part of each
/// finding.
#[track_caller]
fn assert_findings(measured: [Measurements; 3], expected: &[&str]) {
    let node = |(name, measured): (&str, Measurements)| SurveyedNode {
        name: name.to_owned(),
        pace: VoteTimeliness::of(&measured.votes, Duration::from_millis(250)),
        measured: Some(measured),
        ..SurveyedNode::default()
    };
    let named = ["a", "b", "c"].into_iter().zip(measured);
    let nodes: Vec<_> = named.map(node).collect();
    let urls = ["redis://a", "redis://b", "redis://c"];
    let settings = Redlock::builder().nodes(urls).settings().unwrap();
    let findings = findings(&nodes, &settings, settings.max_ttl(), None);
    assert_eq!(findings.len(), expected.len(), "{findings:#?}");
    for (finding, expected) in findings.iter().zip(expected) {
        let Finding {
            severity,
            nodes,
            what,
            advice,
        } = finding;
        let message = format!("{severity:?} {}: {what}. {advice}", nodes.concat());
        assert!(message.contains(expected), "{message}");
    }
}

#[test]
fn slow_round_trips_cause_advice_to_raise_node_timeout_and_ttl() {
    let table: [(u64, &[&str]); 3] = [
        (62, &[]),
        (
            63,
            &[
                "Note b: a round trip takes up to 63.0 ms, and node_timeout is 250ms: votes that \
                 arrive after the timeout do not count. Set node_timeout to 400ms or more.",
            ],
        ),
        (
            260,
            &[
                "Problem b: a round trip takes up to 260 ms, and node_timeout is 250ms: votes \
                 that arrive after the timeout do not count. Set node_timeout to 2s or more.",
                "Note b: a round trip takes up to 260 ms, and ttl is 10s: much of each lease is \
                 spent on acquiring and renewing it. Set ttl to 20s.",
            ],
        ),
    ];
    for (p99, expected) in table {
        let measured = [1, p99, p99].map(|millis| Measurements {
            p99: Duration::from_millis(millis),
            ..Measurements::default()
        });
        assert_findings(measured, expected);
    }
    let mut measured = <[Measurements; 3]>::default();
    measured[0].votes = vec![Duration::from_millis(400)];
    assert_findings(
        measured,
        &["Alternatively, set node_timeout to 3s or more."],
    );
    // The most severe finding is reported first.
    assert!(Severity::Problem < Severity::Note);
}

/// The bug: the advice led to a `ttl` above `max_ttl`, which is invalid.
#[test]
fn advice_to_raise_the_ttl_includes_a_lower_max_ttl() {
    let node = SurveyedNode {
        measured: Some(Measurements {
            p99: Duration::from_millis(260),
            ..Measurements::default()
        }),
        ..SurveyedNode::default()
    };
    let builder = Redlock::builder().nodes(["redis://a"]);
    let settings = builder.max_ttl(Duration::from_secs(10)).settings().unwrap();
    let findings = slow_round_trip_findings(&[node], &settings);
    assert_eq!(findings[1].advice, "Set ttl and max_ttl to 20s.");
}

#[test]
fn an_even_node_count_or_a_single_node_gets_a_note() {
    let judge = |nodes| {
        let nodes = vec![SurveyedNode::default(); nodes];
        node_count_finding(&nodes).map(|finding| finding.advice)
    };
    assert!(judge(1).is_some_and(|advice| advice.contains("Use 3")));
    assert_eq!(
        judge(4),
        Some(format!("Use 3 or 5 nodes. {MOVED_LOCKS_WARNING}"))
    );
    assert_eq!(judge(5), None);
}

#[test]
fn clock_rate_is_reported_only_if_it_certainly_exceeds_the_drift_factor() {
    let message = "its clock rate differs from this machine's by -2.0 %, but clock_drift_factor allows only \
         1 %";
    // The first rate is not certain, and may be within the bound.
    let table: [(f64, &[&str]); 3] = [
        (10_400.0, &[]),
        (-19_994.0, &[message]),
        (83_000.0, &["by +8.3 %"]),
    ];
    for (ppm, expected) in table {
        let mut rate = ClockRate::default();
        rate.ppm = ppm;
        rate.uncertainty_ppm = 500.0;
        let mut measured = <[Measurements; 3]>::default();
        measured[0].clock_rate = Some(rate);
        assert_findings(measured, expected);
    }
}
