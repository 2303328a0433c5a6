//! Retry strategies: when to try again.

use std::time::Duration;

use crate::types::nanos;

/// The first in line [looks](super::looks) again after this time at the latest.
pub(crate) const LOOK_AGAIN: Duration = Duration::from_secs(1);

/// How `lock` waits for a lock that it did not get at once. `max_wait` bounds the wait with every strategy.
///
/// # Defaults
///
/// [`Retry::fifo`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Retry {
    pub(crate) strategy: Strategy,
    /// Of the exponential strategy, and of FIFO during outages and where nodes cannot notify the client.
    pub(crate) first: Duration,
    pub(crate) longest: Duration,
    /// After how long a waiter checks again that is not notified. Only tests choose another time.
    pub(crate) look_again: Duration,
    /// Of the fixed strategy.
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
pub(crate) enum Pause {
    /// Try again after this time.
    For(Duration),
    /// Give up, because the strategy has no attempts left.
    GiveUp,
}

impl Retry {
    /// First come, first served, as far as possible. The waiters of a process form a wait queue. The head of
    /// each wait queue registers in a queue that one of the nodes keeps for the lock. A release notifies the
    /// first client in that queue, so that a lock changes hands in about two round trips between
    /// processes, and in one within a process.
    ///
    /// The order is not guaranteed: a client that tries for the first time may be faster than the waiters,
    /// and a failure may lose the order.
    ///
    /// In any case the first in line polls once a second, and when the holder's TTL has passed. The
    /// others poll less often the further back they are, and at least every 15 s. Where no node
    /// permits the client to subscribe and publish on channels that begin with
    /// `redlock-quorum:wake:`, the first in the queue polls every few milliseconds, and the others in
    /// turn.
    /// While there is no quorum, a waiter retries as with [`Retry::exponential`], with pauses from 5 ms to
    /// 200 ms.
    #[must_use]
    pub const fn fifo() -> Self {
        Self {
            strategy: Strategy::Fifo,
            first: Duration::from_millis(5),
            longest: Duration::from_millis(200),
            look_again: LOOK_AGAIN,
            attempts: 5,
            delay: Duration::from_millis(200),
        }
    }

    /// As [`fifo`](Self::fifo), but a waiter that is not notified sleeps for at least half of `look_again`.
    /// For tests of notifications, in which a waiter that was forgotten has to differ from a machine that
    /// stood still for a while.
    #[cfg(feature = "testing")]
    #[doc(hidden)]
    #[must_use]
    pub const fn fifo_looking_again_after(look_again: Duration) -> Self {
        Self {
            look_again,
            ..Self::fifo()
        }
    }

    /// Makes `attempts` attempts in all, at least one, with the same delay between any two:
    /// `Retry::fixed(5, Duration::from_millis(200))` is the classic "5 tries, 200 ms apart".
    ///
    /// Clients with equal delays that start together collide together; prefer [`Retry::exponential`] when
    /// many contend.
    #[must_use]
    pub const fn fixed(attempts: u32, delay: Duration) -> Self {
        Self {
            strategy: Strategy::Fixed,
            attempts,
            delay,
            ..Self::fifo()
        }
    }

    /// Retries as often as fits into `max_wait`. Each pause is random, between zero and a limit that starts
    /// at `first` and doubles up to `longest`, so that clients that collided once are unlikely to collide
    /// again. The Redlock specification asks for a random delay that is long compared with the time it takes
    /// to lock a majority.
    ///
    /// A client with this strategy or [`Retry::fixed`] is not in the queue: while others want the lock all the
    /// time, it may never get it.
    #[must_use]
    pub const fn exponential(first: Duration, longest: Duration) -> Self {
        Self {
            strategy: Strategy::Exponential,
            first,
            longest,
            ..Self::fifo()
        }
    }

    /// Returns the pause after attempt number `attempt` (the first is 1) has failed. `random` must be uniform
    /// over all of `u64`.
    pub(crate) fn pause(self, attempt: u32, random: u64) -> Pause {
        match self.strategy {
            Strategy::Fixed if attempt >= self.attempts => Pause::GiveUp,
            Strategy::Fixed => Pause::For(self.delay),
            // With FIFO, waiters are notified, so pauses are only for outages.
            Strategy::Fifo | Strategy::Exponential => {
                let doublings = attempt.saturating_sub(1).min(31);
                let limit = self.first.saturating_mul(1 << doublings).min(self.longest);
                Pause::For(scale(limit, random))
            }
        }
    }
}

impl Default for Retry {
    fn default() -> Self {
        Self::fifo()
    }
}

/// A duration uniform between zero and `limit`. A limit of zero is valid; rslock panics on an empty range. A
/// limit beyond 584 years counts as 584 years.
fn scale(limit: Duration, random: u64) -> Duration {
    let share = (u128::from(nanos(limit)) * u128::from(random)) >> 64;
    Duration::from_nanos(u64::try_from(share).unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests;
