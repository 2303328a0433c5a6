//! Credentials for a server.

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
}

impl Login {
    /// Creates credentials with this password, for the user in the settings, or else for `default`.
    #[must_use]
    pub fn new(password: impl Into<String>) -> Self {
        Self {
            username: None,
            password: Some(Secret::new(password.into())),
        }
    }

    /// Sets the ACL user, which takes precedence over the user in the settings.
    #[must_use]
    pub fn username(mut self, username: impl Into<String>) -> Self {
        self.username = Some(username.into());
        self
    }
}
