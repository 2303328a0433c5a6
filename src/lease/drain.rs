//! The state of draining: whether the client still accepts locks, and which leases and attempts it
//! has to wait for before it can stop.

use tokio_util::sync::{CancellationToken, WaitForCancellationFutureOwned};
use tokio_util::task::TaskTracker;
use tokio_util::task::task_tracker::TaskTrackerToken;

use crate::error::LockError;

/// The draining state of a client. Draining begins with `drain` or `shutdown`, and never ends.
#[derive(Default)]
pub(crate) struct Drain {
    /// Counts the leases and attempts that may still send a release. Closed when draining begins.
    unreleased: TaskTracker,
    /// Cancelled when draining begins.
    begun: CancellationToken,
}

impl Drain {
    pub(super) fn begin(&self) {
        self.unreleased.close();
        self.begun.cancel();
    }

    pub(crate) fn has_begun(&self) -> bool {
        self.unreleased.is_closed()
    }

    /// Returns a future that completes once draining has begun.
    pub(crate) fn begun(&self) -> WaitForCancellationFutureOwned {
        self.begun.clone().cancelled_owned()
    }

    /// Fails if draining has begun.
    pub(crate) fn check_not_begun(&self) -> Result<(), LockError> {
        if self.has_begun() {
            return Err(LockError::ShutDown);
        }
        Ok(())
    }

    /// Awaits `wait`, but drops it and fails when draining begins.
    pub(crate) async fn interrupt(&self, wait: impl Future<Output = ()>) -> Result<(), LockError> {
        tokio::select! {
            biased;
            () = wait => Ok(()),
            () = self.begun.cancelled() => Err(LockError::ShutDown),
        }
    }

    /// Counts a lease until the returned token is dropped. If [`has_begun`](Self::has_begun) is
    /// false after this call, [`all_released`](Self::all_released) is certain to wait for the
    /// token.
    pub(super) fn track_lease(&self) -> TaskTrackerToken {
        self.unreleased.token()
    }

    /// Waits until draining has begun and no lease or attempt is left. Cancel safe.
    pub(super) async fn all_released(&self) {
        self.unreleased.wait().await;
    }
}
