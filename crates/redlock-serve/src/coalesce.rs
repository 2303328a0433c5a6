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
}

impl AttemptQueue {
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
