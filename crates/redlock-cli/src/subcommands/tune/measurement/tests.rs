use super::*;

/// Otherwise a brief outage at the end of the measurement would count as endless.
#[test]
fn a_failing_node_is_surveyed_until_it_replies_or_its_outage_is_long() {
    let duration = Duration::from_secs(10);
    let sample = |millis, slowest_reply| Sample {
        during: Duration::from_millis(millis)..Duration::from_millis(millis + 1),
        own_pause: Duration::ZERO,
        slowest_reply,
        votes: Vec::new(),
    };
    for (last, expected) in [
        (sample(10_000, None), false),
        (sample(10_000, Some(Duration::ZERO)), true),
        (sample(12_800, None), true),
    ] {
        let samples = [sample(9_700, None), last];
        assert_eq!(is_complete(&samples, duration), expected, "{samples:?}");
    }
}
