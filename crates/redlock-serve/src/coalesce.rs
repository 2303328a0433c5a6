//! Coalescing of concurrent attempts to acquire the same lock.
//!
//! The attempts on one lock run one at a time. If the lock is known to have been held at some
//! moment after a request arrived, that request is denied without contacting the nodes. Many
//! clients that compete for one lock therefore neither split the votes nor load the nodes.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use crate::error_replies::Refusal;

/// The attempt queues, by lock name, of all locks that have a command in progress.
#[derive(Debug, Default)]
pub(crate) struct AttemptQueues(Mutex<HashMap<String, Arc<AttemptQueue>>>);

/// The attempt queue of one lock, which lets one attempt run at a time.
#[derive(Debug, Default)]
pub(crate) struct AttemptQueue {
    /// The outcome of the latest attempt. An attempt holds this mutex while it runs, which makes
    /// the other attempts on the same lock wait.
    pub(crate) last_outcome: tokio::sync::Mutex<Option<AttemptOutcome>>,
    /// When a client of this server last released the lock.
    released: Mutex<Option<Instant>>,
    /// How many attempts are running or waiting for each value.
    pending_values: Mutex<HashMap<Vec<u8>, usize>>,
}

/// Marks an attempt as pending until it is dropped.
pub(crate) struct PendingAttempt<'a> {
    queue: &'a AttemptQueue,
    value: &'a [u8],
}

impl Drop for PendingAttempt<'_> {
    fn drop(&mut self) {
        let mut values = self.queue.lock_pending_values();
        match values.get_mut(self.value) {
            Some(count) if *count > 1 => *count -= 1,
            Some(_) | None => drop(values.remove(self.value)),
        }
    }
}

impl AttemptQueue {
    /// The caller must queue for `last_outcome` before its next `.await`.
    pub(crate) fn begin_attempt<'a>(&'a self, value: &'a [u8]) -> PendingAttempt<'a> {
        *self
            .lock_pending_values()
            .entry(value.to_vec())
            .or_default() += 1;
        PendingAttempt { queue: self, value }
    }

    /// Waits until the attempts with this value that have begun are over. Cancel safe.
    pub(crate) async fn wait_for_attempts(&self, value: &[u8]) {
        let is_pending = self.lock_pending_values().contains_key(value);
        if is_pending {
            // The mutex is fair, so later attempts cannot delay us.
            drop(self.last_outcome.lock().await);
        }
    }

    fn lock_pending_values(&self) -> MutexGuard<'_, HashMap<Vec<u8>, usize>> {
        let values = self.pending_values.lock();
        values.unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn record_release(&self, now: Instant) {
        *self.lock_release_time() = Some(now);
    }

    /// Whether the lock was released after `at`, which makes an outcome from that time obsolete.
    pub(crate) fn is_released_since(&self, at: Instant) -> bool {
        self.lock_release_time()
            .is_some_and(|released| at < released)
    }

    fn lock_release_time(&self) -> MutexGuard<'_, Option<Instant>> {
        self.released.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The outcome of an attempt to acquire a lock. Requests that arrived no later than `at` reuse it
/// instead of contacting the nodes.
#[derive(Clone, Debug)]
pub(crate) struct AttemptOutcome {
    pub(crate) at: Instant,
    /// `Ok` if the lock was held at the time `at`, by this attempt or by another holder. An error
    /// if too few nodes replied.
    pub(crate) held_or_outage: Result<(), Refusal>,
}

/// One command's reference to the attempt queue of its lock, with the command's arrival time.
#[derive(Debug)]
pub(crate) struct QueueTicket {
    all_queues: Arc<AttemptQueues>,
    name: String,
    pub(crate) queue: Arc<AttemptQueue>,
    pub(crate) arrived_at: Instant,
}

impl AttemptQueues {
    pub(crate) fn join(self: &Arc<Self>, name: &str, now: Instant) -> QueueTicket {
        let attempts = Arc::clone(self.lock().entry(name.to_owned()).or_default());
        QueueTicket {
            all_queues: Arc::clone(self),
            name: name.to_owned(),
            queue: attempts,
            arrived_at: now,
        }
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<String, Arc<AttemptQueue>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for QueueTicket {
    fn drop(&mut self) {
        let mut names = self.all_queues.lock();
        // Remove the queue if only this ticket and the map still refer to it.
        if Arc::strong_count(&self.queue) == 2 {
            names.remove(&self.name);
        }
    }
}
