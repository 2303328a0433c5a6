//! The error of a lock around a body, on its way through `?` into the errors of a service.

use std::time::Duration;

use super::{AFTER_OUTAGE, LockError, Loss, ReleaseError, Released, SettingsError};

/// Why [`Mutex::run`](crate::Mutex::run) did not return the value of its body.
///
/// If the body fails with an `anyhow::Error` or an `eyre::Report`, the text has all its causes. The causes of
/// any other error are only in [`Body`](Self::Body), because its type is not known here.
/// [`Mutex::run_flat`](crate::Mutex::run_flat) returns the error of the body or of the lock itself, for
/// functions with one error for everything.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
#[non_exhaustive]
pub enum RunError<E> {
    /// The lock was not acquired; the body was not called.
    #[error(transparent)]
    NotAcquired(#[from] LockError),
    /// The lease was lost. The body was cancelled at its next await, or ended by itself but only after the
    /// deadline, or after the keys were gone from the nodes. The body's last steps may have run while another
    /// client held the lock.
    #[error("{0}; the work under it was cancelled")]
    Lost(Loss),
    /// The body's own error.
    #[error("{error:#}")]
    Body {
        /// The error that the body returned.
        error: E,
        /// How the release ended.
        released: Result<Released, ReleaseError>,
    },
}

impl<E> RunError<E> {
    /// Whether another owner holds the lock; see [`LockError::is_contended`].
    #[must_use]
    pub fn is_contended(&self) -> bool {
        matches!(self, Self::NotAcquired(error) if error.is_contended())
    }

    /// Whether the lock was lost while the body ran.
    #[must_use]
    pub fn is_lost(&self) -> bool {
        matches!(self, Self::Lost(_))
    }

    /// Whether the same request may succeed later; see [`LockError::is_retryable`]. After a loss, the work
    /// may have been done in part, and must be harmless to repeat. An error of the body is not judged, and so
    /// not retryable.
    #[must_use]
    pub fn is_retryable(&self) -> bool {
        self.retry_after().is_some()
    }

    /// When to try again, where that [may help](Self::is_retryable); see [`LockError::retry_after`].
    #[must_use]
    pub fn retry_after(&self) -> Option<Duration> {
        match self {
            Self::NotAcquired(error) => error.retry_after(),
            Self::Lost(_) => Some(AFTER_OUTAGE),
            Self::Body { .. } => None,
        }
    }

    /// Turns this error into one of the body's type, which then stands for a refused or lost lock, too. How
    /// the release ended is left out. [`run_flat`](crate::Mutex::run_flat) does both in one call.
    pub fn flatten(self) -> E
    where
        E: From<LockError> + From<Loss>,
    {
        match self {
            Self::NotAcquired(error) => error.into(),
            Self::Lost(loss) => loss.into(),
            Self::Body { error, .. } => error,
        }
    }
}

/// For the name of the lock, in a function that returns what `run` returns.
impl<E> From<SettingsError> for RunError<E> {
    fn from(error: SettingsError) -> Self {
        Self::NotAcquired(error.into())
    }
}

impl<E> From<Loss> for RunError<E> {
    fn from(loss: Loss) -> Self {
        Self::Lost(loss)
    }
}

/// For `?` after `run`, where the body fails with an error of this crate. How the release ended is left out.
impl<E: Into<LockError>> From<RunError<E>> for LockError {
    fn from(error: RunError<E>) -> Self {
        match error {
            RunError::NotAcquired(error) => error,
            RunError::Lost(loss) => loss.into(),
            RunError::Body { error, .. } => error.into(),
        }
    }
}

#[cfg(test)]
mod tests;
