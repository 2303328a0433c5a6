use super::*;

#[test]
fn the_poll_interval_grows_with_the_rank_up_to_its_limit() {
    let slow = usize::try_from(SLOW_RANK).unwrap();
    for (rank, seconds) in [
        (0, 1),
        (slow - 1, 1),
        (slow, 2),
        (RANK_MAX - 1, 14),
        (RANK_MAX, 15),
        (usize::MAX, 15),
    ] {
        assert_eq!(poll_interval(rank), Duration::from_secs(seconds), "{rank}");
    }
}

/// A poll is nine commands, and a waiter sleeps for three quarters of its interval on average.
#[test]
fn a_thousand_waiters_send_at_most_a_thousand_commands_per_second() {
    let polls = (0..1000).map(|rank| 1.0 / (poll_interval(rank).as_secs_f64() * 0.75));
    assert!(polls.sum::<f64>() * 9.0 <= 1000.0);
}
