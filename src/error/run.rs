//! [`RunError`], the error of the `run` methods, and its conversions for use with `?`.

use std::time::Duration;

use super::{LockError, Loss, RETRY_AFTER_OUTAGE, ReleaseError, Released, SettingsError};

/// Why [`Mutex::run`](crate::Mutex::run) did not return the value of its body.
///
/// If the body fails with an `anyhow::Error` or an `eyre::Report`, the message includes its whole
/// cause chain. The causes of any other error are only available through [`Body`](Self::Body),
/// because the error's type is generic. For functions with a single error type,
/// [`Mutex::run_flat`](crate::Mutex::run_flat) returns the body's error or the lock's error
/// directly.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
#[non_exhaustive]
pub enum RunError<E> {
    /// The lock was not acquired; the body was not called.
    #[error(transparent)]
    NotAcquired(#[from] LockError),
    /// The lease was lost. Either the body was cancelled at an await point, or it finished after
    /// the lease had expired or its keys had been deleted. The body's last steps may have run while
    /// another client held the lock.
    #[error("{0}; the work under it was cancelled")]
    Lost(Loss),
    /// The body's own error.
    #[error("{error:#}")]
    Body {
        /// The error that the body returned.
        error: E,
        /// The result of the release.
        released: Result<Released, ReleaseError>,
    },
}

impl<E> RunError<E> {
    /// Whether another owner holds the lock; see [`LockError::is_contended`].
    #[must_use]
    pub fn is_contended(&self) -> bool {
        matches!(self, Self::NotAcquired(error) if error.is_contended())
    }

    /// Whether the wait for the lock has timed out; see [`LockError::is_timeout`].
    #[must_use]
    pub fn is_timeout(&self) -> bool {
        matches!(self, Self::NotAcquired(error) if error.is_timeout())
    }

    /// The name of the lock that was not acquired or was lost; see [`LockError::resource`]. `None`
    /// for an error of the body.
    #[must_use]
    pub fn resource(&self) -> Option<&str> {
        match self {
            Self::NotAcquired(error) => error.resource(),
            Self::Lost(loss) => Some(loss.resource()),
            Self::Body { .. } => None,
        }
    }

    /// Whether the lock was lost while the body ran.
    #[must_use]
    pub fn is_lost(&self) -> bool {
        matches!(self, Self::Lost(_))
    }

    /// Whether the same request may succeed later; see [`LockError::is_retryable`]. After a loss,
    /// the work may be partly done, and must be harmless to repeat. An error of the body is not
    /// classified, and counts as not retryable.
    #[must_use]
    pub fn is_retryable(&self) -> bool {
        self.retry_after().is_some()
    }

    /// The suggested delay before a retry, or `None` if the error is not
    /// [retryable](Self::is_retryable); see [`LockError::retry_after`].
    #[must_use]
    pub fn retry_after(&self) -> Option<Duration> {
        match self {
            Self::NotAcquired(error) => error.retry_after(),
            Self::Lost(_) => Some(RETRY_AFTER_OUTAGE),
            Self::Body { .. } => None,
        }
    }

    /// Converts this error into the body's error type `E`. A failed acquisition or a lost lock is
    /// converted with `From`. The result of the release is discarded.
    /// [`run_flat`](crate::Mutex::run_flat) combines `run` and this conversion.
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

/// Lets a function that returns a `RunError` use `?` on `Redlock::mutex` and similar constructors.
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

/// Allows `?` after `run` when the body fails with an error of this crate. The result of the
/// release is discarded.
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
mod tests {
    use std::error::Error;

    use super::*;

    /// As `{:#}` of anyhow, and the reports of other crates, print an error.
    fn with_causes(error: &(dyn Error + 'static)) -> String {
        let (mut text, mut error) = (error.to_string(), error);
        while let Some(cause) = error.source() {
            text += &format!(": {cause}");
            error = cause;
        }
        text
    }

    #[derive(Debug, thiserror::Error)]
    enum ServiceError {
        #[error("the lock")]
        Lock(#[from] LockError),
        #[error(transparent)]
        Lost(#[from] Loss),
        #[error("the bank")]
        Bank(#[from] std::num::ParseIntError),
    }

    #[test]
    fn each_cause_is_printed_once() {
        let mistake = SettingsError::Resource {
            name: "a b".into(),
            problem: "is odd",
        };
        let bank = || "x".parse::<u8>().unwrap_err();
        let errors: [(RunError<ServiceError>, &str); 4] = [
            (
                LockError::ShutDown.into(),
                "the lock: the client is shut down",
            ),
            (mistake.into(), "the lock: resource \"a b\": is odd"),
            (
                Loss::ShutDown {
                    resource: "a".into(),
                }
                .into(),
                "the lease on \"a\" ended with its client, which is shut down",
            ),
            (
                RunError::Body {
                    error: bank().into(),
                    released: Ok(crate::Released::InTime),
                },
                "the bank: invalid digit found in string",
            ),
        ];
        for (error, expected) in errors {
            assert_eq!(with_causes(&error.flatten()), expected);
        }
    }
}
