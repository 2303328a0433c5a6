use redlock_quorum::ClockRate;

use super::*;

/// The bug: "no quorum: 3 of 5 nodes vote, 3 have to agree".
#[test]
fn summary_of_a_membership_change_says_that_both_node_lists_need_a_quorum() {
    let quorum = QuorumStatus {
        nodes: 5,
        needed: 3,
        has_two_lists: true,
        voting: 3,
        is_met: false,
        outage: None,
        spare: 0,
        obstacle: None,
    };
    assert_eq!(
        closing_summary(&[], quorum),
        "3 of 5 nodes vote, and a quorum of both node lists is needed; this host cannot acquire \
         locks"
    );
}

#[test]
fn unknown_clock_rate_is_shown_as_not_measured() {
    let node = |measured| SurveyedNode {
        measured,
        ..SurveyedNode::default()
    };
    let column = HEADER.iter().position(|name| *name == "RATE").unwrap();
    let cell = |node: &SurveyedNode| node_row(node)[column].0.clone();
    let measured = node(Some(Measurements::default()));
    assert_eq!(cell(&measured), "not measured");
    assert_eq!(cell(&node(None)), "-");
    let json = node_as_json(&measured);
    assert_eq!(json["measured"]["clock_rate_ppm"], Value::Null);
}

#[test]
fn a_clock_rate_is_shown_with_its_sign_and_its_uncertainty_rounded_up() {
    let table = [
        (9000.4, 100.2, "+9000 ± 101 ppm"),
        (-0.4, 0.1, "+0 ± 1 ppm"),
        (-12.0, 3.0, "-12 ± 3 ppm"),
    ];
    for (ppm, uncertainty_ppm, expected) in table {
        let mut known = ClockRate::default();
        known.ppm = ppm;
        known.uncertainty_ppm = uncertainty_ppm;
        assert_eq!(format_clock_rate(known), expected);
    }
}
