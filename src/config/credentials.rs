//! Credentials for a node: from the settings, from a file, or from a provider in the program.

use std::fmt;
use std::fmt::Display;
use std::sync::Arc;

use futures::future::{BoxFuture, FutureExt};

use super::nodes::common_setting_name;
use super::redact::redact_rejected;
#[cfg(feature = "config")]
use super::secret_files::ReloadableFile;
use super::secrets::{Secrets, WITH_A_PASSWORD};
use crate::error::SettingsError;
use crate::types::{Login, Secret};

/// The user of a connection that has not logged in.
const DEFAULT_USER: &str = "default";

/// The configured user and password of a node. Either may be missing.
#[derive(Clone, Debug, Default)]
pub(crate) struct Credentials {
    pub(crate) username: Option<String>,
    pub(crate) password: Option<Password>,
}

/// The names of the two settings that make up a login.
#[derive(Clone, Copy)]
pub(super) struct LoginSettings {
    user: &'static str,
    password: &'static str,
}

impl LoginSettings {
    pub(super) const OF_NODE: Self = Self {
        user: "nodes.username",
        password: "nodes.password",
    };
    pub(super) const OF_SENTINELS: Self = Self {
        user: "nodes.sentinel_username",
        password: "nodes.sentinel_password",
    };
}

/// The source of a password.
#[derive(Clone, Debug)]
pub(crate) enum Password {
    Known(Secret),
    /// A file that is reread for every connection.
    #[cfg(feature = "config")]
    FromFile(ReloadableFile),
    /// A provider that is called for every connection.
    Provided(CredentialsProvider),
}

/// The application's credentials callback, which is called with the name of the node.
#[derive(Clone)]
pub(crate) struct CredentialsProvider(pub(crate) Arc<ProviderFn>);

type ProviderFn = dyn Fn(Arc<str>) -> BoxFuture<'static, Result<Login, String>> + Send + Sync;

impl fmt::Debug for CredentialsProvider {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Provider")
    }
}

impl Credentials {
    /// Returns these credentials, with a missing user or password filled in from `others`.
    pub(super) fn with_fallback(&self, others: &Self) -> Self {
        Self {
            username: self.username.clone().or_else(|| others.username.clone()),
            password: self.password.clone().or_else(|| others.password.clone()),
        }
    }

    /// Like [`with_fallback`](Self::with_fallback), falling back to the credentials for all nodes.
    /// `names` has the per-node settings for the user and the password, for messages.
    ///
    /// # Errors
    ///
    /// Fails if the result has a user but no password. The user `default` then needs no login.
    pub(super) fn resolve_with_common(
        &self,
        common: &Self,
        names: LoginSettings,
        secrets: &mut Secrets,
    ) -> Result<Self, SettingsError> {
        let all = self.with_fallback(common);
        if let Self {
            username: Some(name),
            password: None,
        } = &all
        {
            if name == DEFAULT_USER {
                return Ok(Self::default());
            }
            if let password @ Some(_) = secrets.skip_password(names.password) {
                return Ok(Self { password, ..all });
            }
            return Err(SettingsError::Malformed {
                setting: if self.username.is_some() {
                    names.user
                } else {
                    common_setting_name(names.user)
                },
                value: redact_rejected(name),
                expected: WITH_A_PASSWORD,
            });
        }
        Ok(all)
    }
}

impl Password {
    pub(super) fn from_text(text: impl Into<String>) -> Self {
        Self::Known(Secret::new(text.into()))
    }

    pub(super) fn from_provider<F, T, E>(provide: F) -> Self
    where
        F: Fn(Arc<str>) -> T + Send + Sync + 'static,
        T: Future<Output = Result<Login, E>> + Send + 'static,
        E: Display,
    {
        Self::Provided(CredentialsProvider(Arc::new(move |node| {
            provide(node)
                .map(|login| login.map_err(|error| error.to_string()))
                .boxed()
        })))
    }

    #[cfg(test)]
    pub(crate) fn reveal(&self) -> String {
        match self {
            Self::Known(secret) => secret.reveal().to_owned(),
            #[cfg(feature = "config")]
            Self::FromFile(file) => file.read_password().unwrap().reveal().to_owned(),
            Self::Provided(_) => panic!("asks the program"),
        }
    }
}
