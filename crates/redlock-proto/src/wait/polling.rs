//! The poll interval: how often a waiter checks a lock without being notified.
//!
//! A release notifies the next client, so most waits end without a poll. Polls detect a free lock
//! of which no live client was notified: the holder has died or uses another implementation, or the
//! notified client has died. One poll by any waiter is enough, because the queue node then notifies
//! the first in line.
//!
//! The first waiters therefore poll once a second. Later waiters poll only in case all waiters
//! ahead of them have died. That gets less likely with rank, so they poll less often.

use std::time::Duration;

use super::backoff::POLL_INTERVAL;

/// The longest poll interval. It bounds how long a lock can stay free while a live client waits for
/// it.
pub(super) const POLL_MAX: Duration = Duration::from_secs(15);

/// The rank (number of waiters ahead) from which the poll interval is [`POLL_MAX`]. `register.lua`
/// stops counting at this rank.
pub(super) const RANK_MAX: usize = 30;

/// The rank (number of waiters ahead) from which the poll interval is longer than a second.
pub const SLOW_RANK: u64 = 4;

/// The TTL of a queue on the queue node while all its clients poll once a second. A poll in the
/// second half of this time refreshes the TTL.
pub const QUEUE_TTL: Duration = Duration::from_secs(10);

/// The TTL of a queue with a client at [`SLOW_RANK`] or beyond. Such a client polls rarely. While
/// it sleeps, the queue's remaining TTL stays above [`QUEUE_TTL`]. `tell_first` in `notify.lua`
/// takes this as a sign that the new first client may be in a long sleep, and notifies that client.
pub const SLOW_QUEUE_TTL: Duration = POLL_MAX.saturating_add(QUEUE_TTL).saturating_mul(2);

/// Returns the longest time between two polls for a waiter with `rank` waiters ahead of it.
pub(super) fn poll_interval(rank: usize) -> Duration {
    let seconds = u32::try_from(rank / 2).unwrap_or(u32::MAX);
    (POLL_INTERVAL * seconds).clamp(POLL_INTERVAL, POLL_MAX)
}

#[cfg(test)]
mod tests {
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
}
