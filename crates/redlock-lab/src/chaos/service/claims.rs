//! Tells the claims of periodic jobs from locks. A job claims each tick with the key `JOB:TICK`,
//! leaves that key to expire, and works under the lock `JOB`. A fault gains nothing from a claim.

use std::collections::BTreeSet;
use std::time::Duration;

/// How far a tick may be from the node's clock. A number that is further away is some other id.
const TICK_DISTANCE_MAX: Duration = Duration::from_hours(24);

/// The periodic jobs of the service, as far as their keys have shown them.
#[derive(Debug, Default)]
pub(crate) struct PeriodicJobs {
    /// The names that have occurred with a tick, but not yet alone. A service may work under a lock
    /// that is named after a time.
    suspected: BTreeSet<String>,
    known: BTreeSet<String>,
}

/// What a key is to the periodic jobs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum KeyRole {
    Claim,
    /// The lock of a job that was unknown so far, and whose earlier claims were taken for locks.
    NewJob,
    Lock,
}

impl PeriodicJobs {
    pub(crate) fn is_empty(&self) -> bool {
        self.known.is_empty()
    }

    /// Records a key that a node has seen at `node_time`, since 1970.
    pub(super) fn handle_key(&mut self, key: &str, node_time: Duration) -> KeyRole {
        if self.is_claim(key, node_time) {
            return KeyRole::Claim;
        }
        if let Some(job) = self.suspected.take(key) {
            self.known.insert(job);
            return KeyRole::NewJob;
        }
        self.suspected
            .extend(job_of(key, node_time).map(str::to_owned));
        KeyRole::Lock
    }

    pub(super) fn is_claim(&self, key: &str, node_time: Duration) -> bool {
        job_of(key, node_time).is_some_and(|job| self.known.contains(job))
    }
}

/// Returns the name before the tick, if the key ends with a current time in milliseconds.
fn job_of(key: &str, node_time: Duration) -> Option<&str> {
    let (job, tick) = key.rsplit_once(':')?;
    let tick = Duration::from_millis(tick.parse().ok()?);
    (tick.abs_diff(node_time) <= TICK_DISTANCE_MAX).then_some(job)
}
