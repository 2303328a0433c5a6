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
mod tests;
