//! The poll interval: how often a waiter checks a lock without being notified.
//!
//! A release notifies the next client, so most waits end without a poll. A poll finds a free lock
//! of which no live client was notified: the holder has died or belongs to another implementation,
//! or the notified client has died. One poll is enough for all, because the queue node then
//! notifies the first in line.
//!
//! So the first waiters poll once a second. The others poll because the waiters before them may
//! have died, which is the less likely the more of them there are.

use std::time::Duration;

use super::backoff::LOOK_AGAIN;

/// The longest poll interval. It bounds how long a lock stays free beside a live waiter.
const POLL_MAX: Duration = Duration::from_secs(15);

/// The rank from which the poll interval is [`POLL_MAX`]. `register.lua` counts no further.
pub(super) const RANK_MAX: usize = 30;

/// The rank from which the poll interval is longer than a second.
pub(crate) const SLOW_RANK: u64 = 4;

/// How long the queue node keeps a queue whose clients all poll once a second. A poll in the second
/// half of this time prolongs it.
pub(crate) const QUEUE_TTL: Duration = Duration::from_secs(10);

/// The same for a client from [`SLOW_RANK`] on. More than [`QUEUE_TTL`] is left for as long as such
/// a client sleeps, which tells `tell_first` in `notify.lua` that its message is needed.
pub(crate) const SLOW_QUEUE_TTL: Duration = POLL_MAX.saturating_add(QUEUE_TTL).saturating_mul(2);

/// The longest time between two polls of a waiter that has `rank` others before it.
pub(super) fn poll_interval(rank: usize) -> Duration {
    let seconds = u32::try_from(rank / 2).unwrap_or(u32::MAX);
    (LOOK_AGAIN * seconds).clamp(LOOK_AGAIN, POLL_MAX)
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
