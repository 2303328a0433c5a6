use super::*;
use proptest::prelude::*;

const MS: fn(u64) -> Duration = Duration::from_millis;

#[test]
fn a_fixed_policy_pauses_equally_and_gives_up_after_its_last_attempt() {
    let retry = RetryPolicy::fixed(5, MS(200));
    let pauses: Vec<_> = (1..=5)
        .map(|attempt| retry.decide_retry(attempt, 0))
        .collect();
    let pause = RetryDecision::RetryAfter(MS(200));
    assert_eq!(pauses, [pause, pause, pause, pause, RetryDecision::GiveUp]);
}

#[test]
fn zero_attempts_means_one_attempt() {
    assert_eq!(
        RetryPolicy::fixed(0, MS(1)).decide_retry(1, 0),
        RetryDecision::GiveUp
    );
}

#[test]
fn backoff_limit_doubles_up_to_the_maximum() {
    let retry = RetryPolicy::exponential(MS(5), MS(200));
    let limits: Vec<_> = [1, 2, 3, 6, 7, 40, u32::MAX]
        .map(|attempt| retry.decide_retry(attempt, u64::MAX))
        .into();
    for (pause, limit) in limits.into_iter().zip([5, 10, 20, 160, 200, 200, 200]) {
        let RetryDecision::RetryAfter(pause) = pause else {
            panic!("exponential never gives up")
        };
        assert!(
            pause < MS(limit) && pause > MS(limit) - Duration::from_micros(1),
            "{pause:?} of {limit} ms"
        );
    }
}

#[test]
fn exponential_backoff_with_zero_bounds_retries_without_a_pause() {
    assert_eq!(
        RetryPolicy::exponential(Duration::ZERO, Duration::ZERO).decide_retry(3, u64::MAX),
        RetryDecision::RetryAfter(Duration::ZERO)
    );
}

#[test]
fn maximum_duration_does_not_overflow() {
    let RetryDecision::RetryAfter(pause) =
        RetryPolicy::exponential(Duration::MAX, Duration::MAX).decide_retry(u32::MAX, u64::MAX)
    else {
        panic!("exponential never gives up")
    };
    assert!(
        pause > Duration::from_secs(500 * 365 * 24 * 60 * 60),
        "{pause:?}"
    );
}

proptest! {
    #[test]
    fn backoff_never_exceeds_the_maximum(attempt in 1u32.., random: u64, first in 0u64..10_000, longest in 0u64..10_000) {
        let pause = RetryPolicy::exponential(MS(first), MS(longest)).decide_retry(attempt, random);
        let RetryDecision::RetryAfter(pause) = pause else { panic!("exponential never gives up") };
        prop_assert!(pause <= MS(longest));
    }
}
