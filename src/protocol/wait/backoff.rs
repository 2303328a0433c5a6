//! Retry strategies: the public [`Retry`] type and its backoff computation.

use std::time::Duration;

use crate::types::saturating_nanos;

/// The longest [poll interval](super::polling) of the first client in line.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The strategy with which `lock` waits for a lock that it did not get at once. `max_wait` limits
/// the wait under every strategy.
///
/// # Defaults
///
/// [`Retry::fifo`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Retry {
    pub(crate) strategy: Strategy,
    /// The initial limit of the backoff pause. Used by the exponential strategy, and by FIFO during
    /// outages.
    pub(crate) initial_backoff: Duration,
    pub(crate) longest: Duration,
    /// The minimum poll interval of a waiter that can be notified. Only tests change it.
    pub(crate) poll_interval_min: Duration,
    /// The total number of attempts under the fixed strategy.
    pub(crate) attempts: u32,
    pub(crate) delay: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Strategy {
    Fifo,
    Exponential,
    Fixed,
}

/// The decision after a failed attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RetryDecision {
    /// Try again after this time.
    RetryAfter(Duration),
    /// Give up, because the strategy has no attempts left.
    GiveUp,
}

impl Retry {
    /// Waits in a queue: first come, first served, as far as possible.
    ///
    /// The waiters of a process form a wait queue. The head of each wait queue registers in a queue
    /// that one of the nodes hosts for the lock. A release notifies the first client in that queue,
    /// so a lock changes hands in about two round trips between processes, and in one round trip
    /// within a process.
    ///
    /// The order is not guaranteed: a client's first attempt may overtake the waiters, and a
    /// failure may lose the order.
    ///
    /// In addition to notifications, the first client in line polls once a second, and when the
    /// holder's TTL expires. The others poll less often the further back they are, but at least
    /// every 15 s. If no node permits the client to subscribe and publish on channels that begin
    /// with `redlock-quorum:wake:`, the first client polls every few milliseconds, and the others
    /// at intervals that grow with their position.
    ///
    /// While there is no quorum, a waiter retries as with [`Retry::exponential`], with pauses from
    /// 5 ms to 200 ms.
    #[must_use]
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

    /// Like [`fifo`](Self::fifo), but a waiter that is not notified sleeps for at least half of
    /// `look_again`. Intended for tests of notifications, which must distinguish a missed
    /// notification from a briefly paused machine.
    #[cfg(feature = "testing")]
    #[doc(hidden)]
    #[must_use]
    pub const fn fifo_looking_again_after(look_again: Duration) -> Self {
        Self {
            poll_interval_min: look_again,
            ..Self::fifo()
        }
    }

    /// Makes `attempts` attempts in total, at least one, with a constant `delay` between them.
    /// `Retry::fixed(5, Duration::from_millis(200))` is the classic "5 tries, 200 ms apart".
    ///
    /// Clients that start together with equal delays keep colliding. Prefer [`Retry::exponential`]
    /// when many clients contend.
    #[must_use]
    pub const fn fixed(attempts: u32, delay: Duration) -> Self {
        Self {
            strategy: Strategy::Fixed,
            attempts,
            delay,
            ..Self::fifo()
        }
    }

    /// Retries with exponential backoff and jitter until `max_wait` has passed.
    ///
    /// Each pause is random, between zero and a limit that starts at `first` and doubles up to
    /// `longest`, so clients that collided once are unlikely to collide again. The Redlock
    /// specification recommends a random delay that is long compared with the time it takes to lock
    /// a majority.
    ///
    /// A client that uses this strategy or [`Retry::fixed`] does not join the queue, so it may
    /// never get a lock that is constantly contended.
    #[must_use]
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

impl Default for Retry {
    fn default() -> Self {
        Self::fifo()
    }
}

/// Returns a duration that is uniformly distributed between zero and `limit`. A limit of zero is
/// valid, unlike in rslock, which panics on an empty range. `limit` is capped at 584 years.
fn random_duration_up_to(limit: Duration, random: u64) -> Duration {
    let share = (u128::from(saturating_nanos(limit)) * u128::from(random)) >> 64;
    Duration::from_nanos(u64::try_from(share).unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests;
