//! Creating a client from URLs, a file, the environment or a builder.

#[cfg(not(feature = "config"))]
use std::marker::PhantomData;
use std::sync::Arc;

use super::Redlock;
use crate::clock::SystemEnv;
#[cfg(feature = "config")]
use crate::config::FILE_VARIABLE;
use crate::config::{NodeOptions, RedlockBuilder, Settings, check_runtime};
#[cfg(feature = "config")]
use crate::error::SettingOrigin;
use crate::error::SettingsError;
use crate::group::{Network, TcpNetwork};
use crate::lease::Coordinator;
use crate::types::Env;

/// A marker trait that nothing implements. Without the feature `config`, the functions that need it
/// are replaced by stubs with this trait as a bound. Calling a stub then gives a compile error that
/// names the feature.
#[cfg(not(feature = "config"))]
#[diagnostic::on_unimplemented(
    message = "this function needs the feature `config` of redlock-quorum",
    label = "write in Cargo.toml: redlock-quorum = {{ ..., features = [\"config\"] }}"
)]
pub trait FeatureConfig {}

/// The placeholder type on which the stubs place their [`FeatureConfig`] bound. Its lifetime
/// parameter defers the compile error to the call: without one, the compiler would reject the
/// unsatisfiable bound at the stub's definition.
#[cfg(not(feature = "config"))]
#[derive(Debug)]
pub struct NoFeature<'a>(PhantomData<&'a ()>);

/// # Connecting
impl Redlock {
    /// Connects with default settings; [`RedlockBuilder`] lists all settings.
    ///
    /// # Errors
    ///
    /// A [`SettingsError`] when the list of nodes is invalid. A node that is down is not an error.
    /// The client keeps trying to connect to it in the background, and uses the other nodes
    /// meanwhile.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe; dropping the future closes all connections.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn example() -> Result<(), redlock_quorum::Error> {
    /// use redlock_quorum::Redlock;
    ///
    /// let nodes = ["redis://10.0.0.1", "redis://10.0.0.2", "redis://10.0.0.3"];
    /// let redlock = Redlock::connect(nodes).await?;
    /// let guard = redlock.lock("lock:invoice:42").await?;
    /// // ... the protected work ...
    /// guard.finish().await?;
    /// # Ok(())
    /// # }
    /// ```
    pub async fn connect<I>(urls: I) -> Result<Self, SettingsError>
    where
        I: IntoIterator,
        I::Item: Into<NodeOptions>,
    {
        Self::builder().nodes(urls).connect().await
    }

    /// Returns a client with default settings immediately, and connects in the background. Suitable
    /// for statics; see [`RedlockBuilder::connect_lazy`].
    ///
    /// # Errors
    ///
    /// The same errors as [`connect`](Self::connect), and [`SettingsError::Runtime`] outside of a
    /// tokio runtime.
    pub fn connect_lazy<I>(urls: I) -> Result<Self, SettingsError>
    where
        I: IntoIterator,
        I::Item: Into<NodeOptions>,
    {
        Self::builder().nodes(urls).connect_lazy()
    }

    /// Connects with the settings of a TOML file; `redlock.example.toml` shows every setting.
    ///
    /// # Errors
    ///
    /// The first error in the file, with its line and column; [`RedlockBuilder::settings`] returns
    /// all errors.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe; dropping the future closes all connections.
    #[cfg(feature = "config")]
    pub async fn from_file(path: impl AsRef<std::path::Path>) -> Result<Self, SettingsError> {
        Self::builder().file(path).connect().await
    }

    /// A stub that cannot be called. The compiler's error message says that the feature `config` is
    /// needed.
    #[cfg(not(feature = "config"))]
    #[expect(
        clippy::unused_async,
        reason = "as the real one, so that nothing else is wrong with the call"
    )]
    pub async fn from_env() -> Result<Self, SettingsError>
    where
        for<'a> NoFeature<'a>: FeatureConfig,
    {
        unreachable!("nothing implements the trait")
    }

    /// Connects with settings from environment variables. `REDLOCK_NODES` is a comma-separated list
    /// of URLs; [`RedlockBuilder::environment`] describes the other variables.
    ///
    /// Unlike the `redlock` command, this function does not read the file that `REDLOCK_CONFIG`
    /// names. It logs a warning if that variable is set.
    ///
    /// # Errors
    ///
    /// The first invalid setting, with the name of its variable.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe; dropping the future closes all connections.
    #[cfg(feature = "config")]
    pub async fn from_env() -> Result<Self, SettingsError> {
        if std::env::var_os(FILE_VARIABLE).is_some_and(|path| !path.is_empty()) {
            tracing::warn!(
                "from_env does not read the file in REDLOCK_CONFIG, but the `redlock` command \
                 does; the two exclude each other only if they have the same nodes and key_prefix"
            );
        }
        let connected = Self::builder().environment().connect().await;
        connected.map_err(|error| {
            if error != SettingsError::NoNodes {
                return error;
            }
            let variable = "REDLOCK_NODES".into();
            error.with_origin(&SettingOrigin::Environment { variable })
        })
    }

    /// Returns a builder with default settings.
    pub fn builder() -> RedlockBuilder {
        RedlockBuilder::new()
    }
}

/// # Connecting
impl RedlockBuilder {
    /// Validates the settings and connects; see [`Redlock::connect`].
    ///
    /// The call first waits until the client has tried to connect to every node. Once a quorum is
    /// connected, it waits at most another `node_timeout` for the remaining nodes.
    ///
    /// The call then waits until the client has recorded its node list on the nodes. It waits up to
    /// `node_timeout` for all connected nodes to confirm that. If fewer than a quorum have
    /// confirmed by then, it waits up to another `connect_timeout` for a quorum. A node that begins
    /// to hang during these steps can keep the client from locking for up to 4 s.
    ///
    /// # Errors
    ///
    /// An error for the first setting whose value is out of range, or [`SettingsError::Runtime`]
    /// outside of a tokio runtime.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe; dropping the future closes all connections.
    pub async fn connect(self) -> Result<Redlock, SettingsError> {
        check_runtime()?;
        Ok(self
            .settings_or_first_error()?
            .connect_via(Arc::new(SystemEnv), &TcpNetwork)
            .await)
    }

    /// Returns a client immediately, and connects in the background. The client's first lock waits
    /// for the initial connection attempts, as `connect` does. Suitable for statics and for
    /// constructors that are not `async`.
    ///
    /// # Errors
    ///
    /// The same errors as [`connect`](Self::connect), and [`SettingsError::Runtime`] outside of a
    /// tokio runtime.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// use std::sync::LazyLock;
    ///
    /// use redlock_quorum::Redlock;
    ///
    /// /// Used first in the runtime that runs as long as the program.
    /// static REDLOCK: LazyLock<Redlock> = LazyLock::new(|| {
    ///     let nodes = ["redis://10.0.0.1", "redis://10.0.0.2", "redis://10.0.0.3"];
    ///     Redlock::builder().nodes(nodes).connect_lazy().expect("the settings are valid")
    /// });
    /// ```
    pub fn connect_lazy(self) -> Result<Redlock, SettingsError> {
        check_runtime()?;
        Ok(self
            .settings_or_first_error()?
            .start(Arc::new(SystemEnv), &TcpNetwork))
    }

    /// Like [`connect`](Self::connect), with the caller's sources of time and randomness.
    #[cfg(test)]
    pub(crate) async fn connect_with(self, env: Arc<dyn Env>) -> Result<Redlock, SettingsError> {
        Ok(self
            .settings_or_first_error()?
            .connect_via(env, &TcpNetwork)
            .await)
    }
}

impl Settings {
    /// Connects; see [`RedlockBuilder::connect`].
    ///
    /// # Panics
    ///
    /// Outside a tokio runtime.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe; dropping the future closes all connections.
    pub async fn connect(mut self) -> Redlock {
        // Update the process ID that is used to detect a fork: the settings may have been validated
        // in the parent process.
        self.pid = std::process::id();
        self.connect_via(Arc::new(SystemEnv), &TcpNetwork).await
    }

    /// Connects, using the given sources of time and randomness and the given network.
    pub(crate) async fn connect_via(
        self,
        env: Arc<dyn Env>,
        network: &(dyn Network + Sync),
    ) -> Redlock {
        let redlock = self.start(env, network);
        redlock.coordinator.nodes.ensure_ready().await;
        redlock
    }

    /// Creates the client, which starts connecting in the background. Logs warnings about
    /// suspicious settings.
    fn start(self, env: Arc<dyn Env>, network: &dyn Network) -> Redlock {
        for list in self
            .quorum
            .lists()
            .filter(|list| list.nodes().len().is_multiple_of(2))
        {
            tracing::warn!(
                nodes = list.nodes().len(),
                survives = list.tolerated_failures(),
                "an even number of nodes survives no more failures than one node less"
            );
        }
        if self.has_quoted_prefix() {
            tracing::warn!(
                key_prefix = self.key_prefix(),
                "key_prefix has quotes around it, which are a part of each lock's name: a client without them shares no lock with this one"
            );
        }
        // The tool prints the log of the module `config`, so cron would mail a warning from there.
        #[cfg(feature = "config")]
        for key in &self.stray_keys {
            tracing::warn!("check the settings file: {key}");
        }
        #[cfg(feature = "config")]
        self.log_ignored_for_chaos();
        Redlock {
            coordinator: Coordinator::start(self, env, network),
        }
    }
}

#[cfg(all(test, feature = "config"))]
mod tests {
    use std::process::Command;

    use super::*;

    /// The test starts itself again, because only a process of its own may have the variable and the
    /// log subscriber.
    #[tokio::test]
    async fn settings_that_the_client_does_not_read_are_logged() {
        if let Some(path) = std::env::var_os(FILE_VARIABLE) {
            tracing_subscriber::fmt().init();
            assert!(Redlock::from_env().await.is_err(), "there are no nodes");
            drop(Redlock::builder().file(path).connect_lazy().unwrap());
            return;
        }
        let file = tempfile::NamedTempFile::new().unwrap();
        let text = "key_prefix = 'a:'\n[redlock]\nnodes = ['redis://127.0.0.1:1']";
        std::fs::write(&file, text).unwrap();
        let mut child = Command::new(std::env::current_exe().unwrap());
        child.arg("settings_that_the_client_does_not_read_are_logged");
        child.env_clear().env(FILE_VARIABLE, file.path());
        let log = String::from_utf8(child.output().unwrap().stdout).unwrap();
        assert!(log.contains("from_env does not read the file"), "{log}");
        assert!(log.contains(":1:1: key_prefix is outside"), "{log}");
    }
}
