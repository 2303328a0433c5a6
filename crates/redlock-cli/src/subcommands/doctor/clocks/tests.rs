use redlock_quorum::Redlock;

use super::*;
use crate::node_report::Measurements;

/// A round trip of 4 ms makes a sample of a second uncertain by 0.4 %.
#[test]
fn the_rate_of_a_distant_clock_is_meaningful_only_if_it_exceeds_its_uncertainty() {
    for (ppm, is_meaningful) in [(13_000.0, true), (-83_000.0, true), (3_000.0, false)] {
        let mut rate = ClockRate::default();
        rate.ppm = ppm;
        rate.uncertainty_ppm = 4_000.0;
        assert_eq!(is_rate_meaningful(&rate), is_meaningful, "{ppm}");
    }
}

#[test]
fn a_clock_offset_is_a_problem_if_correcting_it_would_affect_leases() {
    let urls = ["redis://a", "redis://b", "redis://c"];
    let settings = Redlock::builder().nodes(urls).settings().unwrap();
    let skew = Some(Duration::from_secs(61));
    let table: [([i64; 3], Option<Duration>, &[&str]); 9] = [
        ([0, 5, -90], None, &[]),
        (
            [0, 5, -1500],
            None,
            &[
                "c: its clock is 1.5 s behind this machine's and the other nodes'; stepping it \
                 would make locks expire early or late by that much, which exceeds the drift \
                 allowance of 102 ms. Let NTP correct the clock gradually (slewing) instead of stepping \
                 it. clock_drift_factor has to cover the slew rate",
            ],
        ),
        (
            [0, 104, 0],
            None,
            &["b: its clock is 104 ms ahead of this machine's and the other nodes'"],
        ),
        // The bug: "slew it", which takes days.
        ([0, 5, -3_600_000], None, &["Its clock needs a step."]),
        // All nodes agree, so this machine's clock is wrong. The offset is harmless until fencing
        // tokens are refused.
        ([30_000, 30_005, 29_990], None, &[]),
        (
            [-61_000; 3],
            skew,
            &[": this machine's clock is 1m 1s ahead of the nodes'"],
        ),
        // The bug: the advice was to step the only correct clock.
        (
            [0, 3000, 3000],
            None,
            &[
                "b: its clock is 3.0 s ahead of this machine's and 1 of 2 other nodes'",
                "There is no majority for either time, so run `chronyc tracking`",
            ],
        ),
        (
            [3000, 3000, 0],
            None,
            &["a: its clock is 3.0 s ahead", "b: its clock is 3.0 s ahead"],
        ),
        // No node agrees with this machine's clock.
        (
            [3000, 3000, 3000 - 500],
            None,
            &["c: its clock is 500 ms behind the other nodes'"],
        ),
    ];
    for (offsets, skew, expected) in table {
        let measured = offsets.map(|millis| Measurements {
            clock_offset_micros: millis * 1000,
            ..Measurements::default()
        });
        let named = ["a", "b", "c"].into_iter().zip(measured);
        let nodes = named.map(|(name, measured)| SurveyedNode {
            name: name.to_owned(),
            measured: Some(measured),
            ..SurveyedNode::default()
        });
        let nodes: Vec<_> = nodes.collect();
        let findings = findings(&nodes, &settings, skew);
        assert_eq!(findings.len(), expected.len(), "{findings:#?}");
        for (finding, expected) in findings.iter().zip(expected) {
            let nodes = finding.nodes.concat();
            let message = format!("{nodes}: {}. {}", finding.what, finding.advice);
            assert!(message.contains(expected), "{message}");
        }
    }
}
