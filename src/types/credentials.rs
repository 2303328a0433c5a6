//! Credentials for a server.

use std::time::SystemTime;

use super::Secret;

/// Credentials for a server: a password, and a user name unless the user is Redis's `default`. A
/// credentials provider returns a `Login`; see
/// [`RedlockBuilder::credentials`](crate::RedlockBuilder::credentials). `Debug` redacts the
/// password.
///
/// ```
/// use redlock_quorum::Login;
///
/// let login = Login::new("hunter2").username("locks");
/// assert!(!format!("{login:?}").contains("hunter2"));
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Login {
    pub(crate) username: Option<String>,
    pub(crate) password: Option<Secret>,
    pub(crate) expiry: Option<SystemTime>,
}

impl Login {
    /// Creates credentials with this password. They apply to the user in the client's settings, or
    /// to the user `default` if the settings name none.
    #[must_use]
    pub fn new(password: impl Into<String>) -> Self {
        Self::without_expiry(None, Some(Secret::new(password.into())))
    }

    pub(crate) fn without_expiry(username: Option<String>, password: Option<Secret>) -> Self {
        Self {
            username,
            password,
            expiry: None,
        }
    }

    /// Sets the time at which the password expires. Use this if the password is a short-lived
    /// access token.
    ///
    /// When half of the remaining time has passed, the client calls the provider again, and sends
    /// the result with `AUTH` on the open connection. A successful refresh interrupts no lock. If
    /// the provider fails, or returns the same token from a cache, the client again waits for half
    /// of the remaining time, and retries.
    #[must_use]
    pub fn expires_at(mut self, expiry: SystemTime) -> Self {
        self.expiry = Some(expiry);
        self
    }

    /// Sets the ACL user, which takes precedence over the user in the settings.
    #[must_use]
    pub fn username(mut self, username: impl Into<String>) -> Self {
        self.username = Some(username.into());
        self
    }
}
