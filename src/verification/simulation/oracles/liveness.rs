//! The liveness oracle for waiters. With healthy nodes, a free lock that has a live waiter must be
//! acquired immediately, or within a bound if a stalled waiter is in the way.

use std::collections::BTreeMap;
use std::time::Duration;

/// In the calm (fault-free) phase, a free lock that has a waiter must be acquired within this time.
/// A waiter that misses its wake-up sleeps for at least half a second, and so exceeds this bound.
///
/// The bound covers a few round trips, plus one of two delays. One is the backoff after colliding
/// attempts. The other is the node timeout (250 ms), for which the nodes wait for a notified
/// client. That whole timeout passes if two clients want the same two locks, and each was notified
/// for a different one.
pub(crate) const FREE_TIME_MAX: Duration = Duration::from_millis(400);

/// How long a waiter may take to find a free lock by polling: the longest poll interval, plus a
/// second for node timeouts and round trips.
pub(crate) const POLL_LATENCY_MAX: Duration = Duration::from_secs(16);

#[derive(Default)]
pub(crate) struct LivenessOracle {
    calm_since: Option<Duration>,
    /// The bound that replaces [`FREE_TIME_MAX`] while there are stalled waiters.
    free_time_override: Option<Duration>,
    resources: BTreeMap<String, ResourceState>,
    waiters: BTreeMap<u64, Waiter>,
    last_waiter_id: u64,
}

#[derive(Default)]
struct ResourceState {
    holders: usize,
    free_since: Duration,
}

struct Waiter {
    /// The resources that the waiter needs, all at the same time.
    wants: Vec<String>,
    /// A resource counts as free for this waiter while it has fewer holders than this.
    capacity: usize,
    since: Duration,
}

impl LivenessOracle {
    pub(crate) fn begin_calm_phase(&mut self, now: Duration) {
        self.calm_since = Some(now);
    }

    pub(crate) fn set_free_time_limit(&mut self, free_max: Duration) {
        self.free_time_override = Some(free_max);
    }

    /// Returns how long a lock may stay free while it has a waiter.
    pub(crate) fn free_time_limit(&self) -> Duration {
        self.free_time_override.unwrap_or(FREE_TIME_MAX)
    }

    pub(crate) fn add_waiter(&mut self, wants: Vec<String>, served: usize, now: Duration) -> u64 {
        self.last_waiter_id += 1;
        let waiter = Waiter {
            wants,
            capacity: served,
            since: now,
        };
        self.waiters.insert(self.last_waiter_id, waiter);
        self.last_waiter_id
    }

    /// Removes a waiter. Returns how long its resources have been free while it waited.
    pub(crate) fn remove_waiter(&mut self, number: u64, now: Duration) -> Duration {
        let waiter = self.waiters.remove(&number);
        waiter.map_or(Duration::ZERO, |waiter| {
            self.free_time_while_waiting(&waiter, now)
        })
    }

    /// Records a new holder of `resources`. For each waiter for these resources, measures how long
    /// its lock has been free while it waited. Returns the longest such time.
    pub(crate) fn handle_acquired(&mut self, resources: &[String], now: Duration) -> Duration {
        let meets = |waiter: &&Waiter| waiter.wants.iter().any(|wanted| resources.contains(wanted));
        let waiters = self.waiters.values().filter(meets);
        let free = waiters
            .map(|waiter| self.free_time_while_waiting(waiter, now))
            .max();
        for resource in resources {
            let resource = self.resources.entry(resource.clone()).or_default();
            resource.holders += 1;
            // Restart the measurement of how long the resource stays free while it has a waiter.
            resource.free_since = now;
        }
        free.unwrap_or_default()
    }

    pub(crate) fn handle_released(&mut self, resources: &[String], now: Duration) {
        for resource in resources {
            let resource = self.resources.entry(resource.clone()).or_default();
            resource.holders = resource.holders.saturating_sub(1);
            resource.free_since = now;
        }
    }

    /// Returns how long all resources of `waiter` have been free while it waited. Only time in the
    /// calm phase counts.
    fn free_time_while_waiting(&self, waiter: &Waiter, now: Duration) -> Duration {
        let Some(calm_since) = self.calm_since else {
            return Duration::ZERO;
        };
        let wants = waiter.wants.iter();
        let known: Vec<_> = wants
            .filter_map(|wanted| self.resources.get(wanted))
            .collect();
        if known.iter().any(|known| known.holders >= waiter.capacity) {
            return Duration::ZERO;
        }
        let since = known.iter().map(|known| known.free_since).max();
        let since = since.unwrap_or_default().max(waiter.since);
        now.saturating_sub(since.max(calm_since))
    }
}
