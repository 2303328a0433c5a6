//! The error of fenced commands.

use redis::RedisError;

use crate::error::SettingsError;
use crate::types::FencingToken;

/// Why [fenced commands](crate::Fenced) were refused, or have failed. The error concerns your own
/// data, not the lock, so `?` does not convert it into [`Error`](crate::Error).
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum FencedError {
    /// A later holder has read or written the data, so this holder has lost its lock. Nothing was
    /// changed. Stop the work; to repeat it, acquire the lock again and read the data again.
    ///
    /// If the current holder gets this error, a different lock uses the same stamp key.
    #[error(
        "a later holder has accessed the data: {stamp_key:?} has the fencing token {stamp}, and \
         ours is {token}; nothing was changed"
    )]
    Stale {
        /// The key of the stamp, which stores the highest fencing token that has accessed the data.
        stamp_key: String,
        /// The later holder's token.
        stamp: FencingToken,
        /// This holder's token.
        token: FencingToken,
    },
    /// The key that should store the stamp (the highest fencing token) contains other data, which
    /// would be overwritten. Nothing was changed.
    #[error("{stamp_key:?} has data that is not a stamp; give the stamp a key of its own")]
    NotAStamp {
        /// The key of the stamp, which stores the highest fencing token that has accessed the data.
        stamp_key: String,
    },
    /// The server has refused a command. The stamp and the earlier commands have taken effect, and
    /// the later commands have not run.
    #[error(
        "the fenced command at index {index} failed, and the earlier ones stay done: {message}"
    )]
    CommandFailed {
        /// The position of the command in its pipeline, from 0.
        index: usize,
        /// The server's error message.
        message: String,
    },
    /// The guard cannot be used for fencing, or a command or the stamp's expiry is invalid. Nothing
    /// was sent.
    #[error(transparent)]
    Invalid(#[from] SettingsError),
    /// The connection has failed, the server has refused the script, or a reply does not convert to
    /// the requested type. The commands may have run.
    #[error(transparent)]
    Redis(#[from] RedisError),
}

impl FencedError {
    /// Whether a later holder has accessed the data; see [`Stale`](Self::Stale).
    #[must_use]
    pub fn is_stale(&self) -> bool {
        matches!(self, Self::Stale { .. })
    }
}
