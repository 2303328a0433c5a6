use super::*;

/// The bug: a client still considered a node slow after its pause, and waited on another node,
/// where no release notified it.
#[test]
fn the_round_trip_mean_rises_gradually_and_resets_on_a_fast_reply_after_a_stall() {
    let estimate = RoundTripEstimate::default();
    let ask = |at: u64, took: u64| {
        let at = Moment::from_nanos(at * 1_000_000);
        estimate.start_sample(at);
        estimate.finish_sample(at + Duration::from_millis(took));
        estimate.mean().as_millis()
    };
    assert_eq!(ask(1, 8), 8);
    assert_eq!(ask(1000, 88), 18, "one slow answer after a pause");
    assert_eq!(ask(1100, 88), 26);
    assert_eq!(ask(2000, 8000), 1023);
    assert_eq!(ask(10_001, 2), 2);
}

#[test]
fn a_sample_lasts_from_the_first_write_to_the_next_read_of_one_connection() {
    let estimate = RoundTripEstimate::default();
    let at = Moment::from_nanos;
    estimate.start_sample(at(10));
    estimate.start_sample(at(20));
    let sample = Duration::from_nanos(30);
    assert_eq!(estimate.finish_sample(at(40)), Some(sample));
    assert_eq!(estimate.finish_sample(at(50)), None);
    estimate.start_sample(at(60));
    estimate.discard_sample();
    assert_eq!(estimate.finish_sample(at(1000)), None);
    assert_eq!(estimate.mean(), sample);
}
