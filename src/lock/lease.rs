//! A read-only handle to a lock's lease, for tasks that do not have the guard.

use std::fmt;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};

use crate::error::Loss;
use crate::lease::SharedLease;
use crate::types::FencingToken;

/// A read-only handle to a lock's lease, with which a helper task can check whether the lock is
/// held, and for how long. Created by [`Guard::lease`](crate::Guard::lease). The handle cannot
/// release the lock. Nor does it keep the lock held: dropping the guard releases the lock even if
/// handles still exist.
///
/// A thread or task that writes must therefore own the guard itself; see
/// [cancellation](crate::manual::guide#cancellation).
///
/// # Examples
///
/// A task that reports on the lock for as long as it is held:
///
/// ```no_run
/// # fn example(guard: redlock_quorum::Guard) {
/// let lease = guard.lease();
/// tokio::spawn(async move {
///     while lease.is_valid() {
///         println!("the lock is valid for another {:?}", lease.remaining());
///         tokio::time::sleep(std::time::Duration::from_secs(1)).await;
///     }
/// });
/// # }
/// ```
#[derive(Clone)]
pub struct Lease {
    lease: Weak<SharedLease>,
    fencing_token: FencingToken,
    resource: Arc<str>,
}

impl Lease {
    pub(super) fn new(lease: &Arc<SharedLease>) -> Self {
        Self {
            lease: Arc::downgrade(lease),
            fencing_token: lease.fencing_token(),
            resource: lease.claim().name().into(),
        }
    }

    /// Whether the lock is held at this moment; see [`Guard::is_valid`](crate::Guard::is_valid).
    #[must_use]
    pub fn is_valid(&self) -> bool {
        !self.remaining().is_zero()
    }

    /// Checks that the lock is still held. Call `lease.check()?` before each step of long work.
    ///
    /// # Errors
    ///
    /// The same errors as [`Guard::check`](crate::Guard::check), and [`Loss::Released`] if the
    /// guard was released or dropped.
    pub fn check(&self) -> Result<(), Loss> {
        if self.is_valid() {
            return Ok(());
        }
        let loss = self.lease.upgrade().and_then(|lease| lease.loss());
        Err(loss.unwrap_or_else(|| Loss::Released {
            resource: self.resource.to_string(),
        }))
    }

    /// Time left until the deadline; zero once the lease has ended. See
    /// [`Guard::remaining`](crate::Guard::remaining).
    #[must_use]
    pub fn remaining(&self) -> Duration {
        self.lease
            .upgrade()
            .map_or(Duration::ZERO, |lease| lease.remaining())
    }

    /// The instant until which the lease is exclusively held; see
    /// [`Guard::deadline`](crate::Guard::deadline).
    #[must_use]
    pub fn deadline(&self) -> Instant {
        deadline_from_remaining(|| self.remaining())
    }

    /// The fencing token of the lock, which stays available after the lease has ended; see
    /// [`Guard::fencing_token`](crate::Guard::fencing_token).
    #[must_use]
    pub fn fencing_token(&self) -> FencingToken {
        self.fencing_token
    }

    /// Waits until the lease has ended. Returns the reason if it was lost, and `None` if its guard
    /// was released or dropped.
    ///
    /// # Panics
    ///
    /// In the same cases as [`Guard::lost`](crate::Guard::lost).
    ///
    /// # Cancel safety
    ///
    /// Cancel safe.
    pub async fn lost(&self) -> Option<Loss> {
        self.lease.upgrade()?.wait_until_ended().await
    }
}

impl fmt::Debug for Lease {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Lease")
            .field("fencing_token", &self.fencing_token)
            .field("remaining", &self.remaining())
            .finish()
    }
}

/// Converts a lease's remaining time into an `Instant`. The current instant is read before the
/// remaining time, so that a thread that is preempted in between gets a deadline that is too early,
/// never too late.
#[expect(
    clippy::disallowed_methods,
    reason = "translates a moment of our clock into the standard library's"
)]
pub(super) fn deadline_from_remaining(remaining: impl FnOnce() -> Duration) -> Instant {
    let now = Instant::now();
    now + remaining()
}
