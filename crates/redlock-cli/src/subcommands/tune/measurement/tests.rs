use super::*;

/// Otherwise a brief outage at the end of the measurement would count as endless.
#[test]
fn a_failing_node_is_surveyed_until_it_replies_or_its_outage_is_long() {
    let duration = Duration::from_secs(10);
    let sample = |start, end, slowest_reply| Sample {
        during: Duration::from_millis(start)..Duration::from_millis(end),
        own_pause: Duration::ZERO,
        slowest_reply,
        votes: Vec::new(),
    };
    for (last, expected) in [
        (sample(10_000, 10_001, None), false),
        // This process was paused before the survey.
        (sample(15_000, 15_001, None), false),
        (sample(10_000, 10_001, Some(Duration::ZERO)), true),
        (sample(10_000, 13_000, None), true),
    ] {
        let samples = [sample(6_600, 9_900, None), last];
        assert_eq!(is_complete(&samples, duration), expected, "{samples:?}");
    }
}
