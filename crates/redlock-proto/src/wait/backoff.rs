//! Retry strategies, and their backoff computation.

use std::time::Duration;

use crate::types::saturating_nanos;

/// The longest [poll interval](super::polling) of the first client in line.
pub const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// How a waiter retries: a strategy and its parameters. The library's `Retry` wraps this type, and
/// documents the strategies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RetryPolicy {
    pub strategy: Strategy,
    /// The initial limit of the backoff pause. Used by the exponential strategy, and by FIFO during
    /// outages.
    pub initial_backoff: Duration,
    pub longest: Duration,
    /// The minimum poll interval of a waiter that can be notified. Only tests change it.
    pub poll_interval_min: Duration,
    /// The total number of attempts under the fixed strategy.
    pub attempts: u32,
    pub delay: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Strategy {
    Fifo,
    Exponential,
    Fixed,
}

/// The decision after a failed attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RetryDecision {
    /// Try again after this time.
    RetryAfter(Duration),
    /// Give up, because the strategy has no attempts left.
    GiveUp,
}

impl RetryPolicy {
    /// Waits in the lock's queue, with exponential backoff while there is no quorum.
    pub const fn fifo() -> Self {
        Self {
            strategy: Strategy::Fifo,
            initial_backoff: Duration::from_millis(5),
            longest: Duration::from_millis(200),
            poll_interval_min: POLL_INTERVAL,
            attempts: 5,
            delay: Duration::from_millis(200),
        }
    }

    /// Makes `attempts` attempts, with a constant `delay` between them.
    pub const fn fixed(attempts: u32, delay: Duration) -> Self {
        Self {
            strategy: Strategy::Fixed,
            attempts,
            delay,
            ..Self::fifo()
        }
    }

    /// Pauses at random, up to a limit that starts at `first` and doubles up to `longest`.
    pub const fn exponential(first: Duration, longest: Duration) -> Self {
        Self {
            strategy: Strategy::Exponential,
            initial_backoff: first,
            longest,
            ..Self::fifo()
        }
    }

    /// Returns the pause after attempt number `attempt` has failed, counting from 1. `random` must
    /// be uniformly distributed over all of `u64`.
    pub(crate) fn decide_retry(self, attempt: u32, random: u64) -> RetryDecision {
        match self.strategy {
            Strategy::Fixed if attempt >= self.attempts => RetryDecision::GiveUp,
            Strategy::Fixed => RetryDecision::RetryAfter(self.delay),
            // FIFO waiters are notified, so they rarely pause except during outages.
            Strategy::Fifo | Strategy::Exponential => {
                let doublings = attempt.saturating_sub(1).min(31);
                let limit = self
                    .initial_backoff
                    .saturating_mul(1 << doublings)
                    .min(self.longest);
                RetryDecision::RetryAfter(random_duration_up_to(limit, random))
            }
        }
    }
}

impl Default for RetryPolicy {
    fn default() -> Self {
        Self::fifo()
    }
}

/// Returns a duration that is uniformly distributed between zero and `limit`. A limit of zero is
/// valid, unlike in rslock, which panics on an empty range. `limit` is capped at 584 years.
pub(super) fn random_duration_up_to(limit: Duration, random: u64) -> Duration {
    let share = (u128::from(saturating_nanos(limit)) * u128::from(random)) >> 64;
    Duration::from_nanos_u128(share)
}

#[cfg(test)]
mod tests {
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
        assert!(pause > Duration::from_hours(500 * 365 * 24), "{pause:?}");
    }

    proptest! {
        #[test]
        fn backoff_never_exceeds_the_maximum(attempt in 1u32.., random: u64, first in 0u64..10_000, longest in 0u64..10_000) {
            let pause = RetryPolicy::exponential(MS(first), MS(longest)).decide_retry(attempt, random);
            let RetryDecision::RetryAfter(pause) = pause else { panic!("exponential never gives up") };
            prop_assert!(pause <= MS(longest));
        }
    }
}
