use super::*;

/// The bug: a single slow write in four caused the finding "nobody can take a lock".
#[test]
fn a_node_is_too_late_when_none_of_its_votes_comes_in_time() {
    let table: [(&[u64], VoteTimeliness); 6] = [
        (&[], VoteTimeliness::InTime),
        (&[9, 250, 9], VoteTimeliness::InTime),
        (&[9, 9, 300, 9, 9], VoteTimeliness::InTime),
        (&[9, 300, 9, 9, 300, 9], VoteTimeliness::LateAtTimes),
        (&[300, 400, 300], VoteTimeliness::TooLate),
        (&[1000], VoteTimeliness::TooLate),
    ];
    for (millis, expected) in table {
        let votes: Vec<_> = millis.iter().copied().map(Duration::from_millis).collect();
        let pace = VoteTimeliness::of(&votes, Duration::from_millis(250));
        assert_eq!(pace, expected, "{millis:?}");
    }
}

#[test]
fn a_host_name_is_shown_with_its_resolved_address() {
    let leads = |name: &str| {
        let node = SurveyedNode {
            name: name.to_owned(),
            addresses: vec![[10, 0, 0, 3].into()],
            ..SurveyedNode::default()
        };
        node.resolved_addresses()
    };
    assert_eq!(leads("lock-3:6379").as_deref(), Some("10.0.0.3"));
    assert_eq!(leads("10.0.0.3:6379"), None);
}

#[test]
fn a_vague_clock_rate_replaces_a_precise_one_only_if_it_contradicts_it() {
    let rate = |ppm, uncertainty_ppm| {
        let mut rate = ClockRate::default();
        rate.ppm = ppm;
        rate.uncertainty_ppm = uncertainty_ppm;
        rate
    };
    let known = rate(-83_000.0, 20.0);
    assert_eq!(better_rate(Some(known), rate(17_000.0, 100_000.0)), known);
    for latest in [rate(-83_005.0, 10.0), rate(-90_000.0, 30.0)] {
        assert_eq!(better_rate(Some(known), latest), latest);
    }
}
