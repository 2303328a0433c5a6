//! The extension trait that turns the refusal of a try into `None`.

use super::LockError;

/// Adds [`optional`](Self::optional) to the result of a try, such as that of
/// [`Redlock::try_lock`](crate::Redlock::try_lock).
pub trait OptionalExt<T>: sealed::Sealed {
    /// Returns `Ok(None)` if the try was refused with [`LockError::Contended`].
    ///
    /// Match the result with `let … else`, `if let` or `match`, and work only where you have the
    /// guard. **A result that is never matched does not lock.** The compiler accepts both of these
    /// mistakes:
    ///
    /// - After `let _guard = redlock.try_lock(name).await.optional()?;`, the work also runs if the
    ///   result is `None`, beside the holder.
    /// - `.optional()?.is_some()` drops the guard, so the work runs after the release.
    ///
    /// # Errors
    ///
    /// Any other error is returned unchanged, including [`LockError::Timeout`].
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn write_report() {}
    /// # async fn example(redlock: redlock_quorum::Redlock) -> Result<(), redlock_quorum::Error> {
    /// use redlock_quorum::OptionalExt;
    ///
    /// let Some(guard) = redlock.try_lock("lock:nightly-report").await.optional()? else {
    ///     return Ok(()); // another host writes it
    /// };
    /// write_report().await;
    /// guard.finish().await
    /// # }
    /// ```
    fn optional(self) -> Result<Option<T>, LockError>;
}

impl<T> OptionalExt<T> for Result<T, LockError> {
    fn optional(self) -> Result<Option<T>, LockError> {
        match self {
            Err(LockError::Contended { .. }) => Ok(None),
            tried => tried.map(Some),
        }
    }
}

mod sealed {
    pub trait Sealed {}

    impl<T> Sealed for Result<T, super::LockError> {}
}
