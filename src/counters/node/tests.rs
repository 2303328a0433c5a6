use super::*;

/// The bug: a client still took a node that had stood still for late, and waited where no release
/// notified it.
#[test]
fn a_node_that_stood_still_is_not_slow() {
    let counts = NodeCounters::new(&"n".into());
    let ask = |at: u64, took: u64| {
        let at = Moment::from_nanos(at * 1_000_000);
        counts.start_round_trip_sample(at);
        counts.finish_round_trip_sample(at + Duration::from_millis(took));
        counts.mean_round_trip().as_millis()
    };
    assert_eq!(ask(1, 8), 8);
    assert_eq!(ask(1000, 88), 18, "one slow answer after a pause");
    assert_eq!(ask(1100, 88), 26);
    assert_eq!(ask(2000, 8000), 1023);
    assert_eq!(ask(10_001, 2), 2);
}
