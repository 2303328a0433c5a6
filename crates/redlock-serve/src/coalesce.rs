//! Attempts at one lock take turns. Whoever has come before a moment at which somebody certainly had the lock
//! is answered "no" without a question to the nodes, so that many clients that want one lock are neither in
//! each other's way nor a load.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use crate::refusal::Refusal;

/// The locks for which somebody attempts or waits.
#[derive(Debug, Default)]
pub(crate) struct Turns(Mutex<HashMap<String, Arc<Attempts>>>);

/// The attempts at one lock, one at a time.
#[derive(Debug, Default)]
pub(crate) struct Attempts {
    /// What the last one has found out.
    pub(crate) last: tokio::sync::Mutex<Option<Finding>>,
    /// When a client of this server has last released the lock.
    released: Mutex<Option<Instant>>,
}

impl Attempts {
    pub(crate) fn handle_released(&self, now: Instant) {
        *self.released() = Some(now);
    }

    /// Whether a finding of this time is outdated.
    pub(crate) fn is_released_since(&self, at: Instant) -> bool {
        self.released().is_some_and(|released| at < released)
    }

    fn released(&self) -> MutexGuard<'_, Option<Instant>> {
        self.released.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// What an attempt has found out for those who had come before a moment.
#[derive(Clone, Debug)]
pub(crate) struct Finding {
    pub(crate) at: Instant,
    /// Somebody had the lock, or too few nodes answered.
    pub(crate) is_held: Result<(), Refusal>,
}

/// A client that may want a lock.
#[derive(Debug)]
pub(crate) struct Turn {
    turns: Arc<Turns>,
    name: String,
    pub(crate) attempts: Arc<Attempts>,
    pub(crate) came: Instant,
}

impl Turns {
    pub(crate) fn join(self: &Arc<Self>, name: &str, now: Instant) -> Turn {
        let attempts = Arc::clone(self.lock().entry(name.to_owned()).or_default());
        Turn {
            turns: Arc::clone(self),
            name: name.to_owned(),
            attempts,
            came: now,
        }
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<String, Arc<Attempts>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        let mut names = self.turns.lock();
        // Ours, and that of the map.
        if Arc::strong_count(&self.attempts) == 2 {
            names.remove(&self.name);
        }
    }
}
