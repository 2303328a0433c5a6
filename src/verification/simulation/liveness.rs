//! The liveness oracle for waiters. With healthy nodes, a free lock that has a live waiter must be
//! acquired immediately, or within a bound if a stalled waiter is in the way.

use std::collections::BTreeMap;
use std::time::Duration;

/// In the calm phase a free lock is had within this time: a few round trips, and a pause after
/// attempts that collided, or the node timeout (250 ms) for which the nodes expect a client that
/// was called. Two clients that want the same two locks, and were each called for another one, wait
/// until that time is over. A waiter that is not woken sleeps for half a second at least.
pub(super) const FREE_MAX: Duration = Duration::from_millis(400);

/// The bound of docs/architecture.md: the longest poll interval, and a second for the node timeouts
/// and round trips after it.
pub(super) const POLLED_WITHIN: Duration = Duration::from_secs(16);

#[derive(Default)]
pub(super) struct Waits {
    calm_since: Option<Duration>,
    /// The bound in place of [`FREE_MAX`], while an obstacle is in the way.
    allowed: Option<Duration>,
    resources: BTreeMap<String, Resource>,
    waiters: BTreeMap<u64, Waiter>,
    numbers: u64,
}

#[derive(Default)]
struct Resource {
    holders: usize,
    free_since: Duration,
}

struct Waiter {
    /// All of them at once.
    wants: Vec<String>,
    /// As long as each has fewer holders, they are free.
    served: usize,
    since: Duration,
}

impl Waits {
    pub(super) fn begin_calm(&mut self, now: Duration) {
        self.calm_since = Some(now);
    }

    pub(super) fn allow(&mut self, free_max: Duration) {
        self.allowed = Some(free_max);
    }

    /// For how long a lock may be free beside a waiter.
    pub(super) fn free_max(&self) -> Duration {
        self.allowed.unwrap_or(FREE_MAX)
    }

    pub(super) fn start(&mut self, wants: Vec<String>, served: usize, now: Duration) -> u64 {
        self.numbers += 1;
        let waiter = Waiter {
            wants,
            served,
            since: now,
        };
        self.waiters.insert(self.numbers, waiter);
        self.numbers
    }

    /// Returns for how long the waiter could have had what it wanted.
    pub(super) fn end(&mut self, number: u64, now: Duration) -> Duration {
        let waiter = self.waiters.remove(&number);
        waiter.map_or(Duration::ZERO, |waiter| self.free_for(&waiter, now))
    }

    /// Returns for how long anybody could have had any of it who waits.
    pub(super) fn taken(&mut self, resources: &[String], now: Duration) -> Duration {
        let meets = |waiter: &&Waiter| waiter.wants.iter().any(|wanted| resources.contains(wanted));
        let waiters = self.waiters.values().filter(meets);
        let free = waiters.map(|waiter| self.free_for(waiter, now)).max();
        for resource in resources {
            let resource = self.resources.entry(resource.clone()).or_default();
            resource.holders += 1;
            // From now on it is the next waiter's turn.
            resource.free_since = now;
        }
        free.unwrap_or_default()
    }

    pub(super) fn freed(&mut self, resources: &[String], now: Duration) {
        for resource in resources {
            let resource = self.resources.entry(resource.clone()).or_default();
            resource.holders = resource.holders.saturating_sub(1);
            resource.free_since = now;
        }
    }

    /// For how long all that a waiter wants has been free while it waited.
    fn free_for(&self, waiter: &Waiter, now: Duration) -> Duration {
        let Some(calm_since) = self.calm_since else {
            return Duration::ZERO;
        };
        let wants = waiter.wants.iter();
        let known: Vec<_> = wants
            .filter_map(|wanted| self.resources.get(wanted))
            .collect();
        if known.iter().any(|known| known.holders >= waiter.served) {
            return Duration::ZERO;
        }
        let since = known.iter().map(|known| known.free_since).max();
        let since = since.unwrap_or_default().max(waiter.since);
        now.saturating_sub(since.max(calm_since))
    }
}
