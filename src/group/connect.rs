//! Construction of a node's connector and credentials source from its configuration.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt};
use tokio::sync::Semaphore;

#[cfg(any(feature = "config", feature = "tls-no-provider"))]
use super::file_reload::FileReloader;
use super::watchdog_thread;
use crate::config::{self, Address, Credentials, Location, NodeUrl, Password};
use crate::error::NodeFailure;
use crate::node::{
    self, AsyncSupplier, Connector, DirectOrCluster, MasterDiscovery, Sentinels, Server, Tcp,
};
use crate::types::Login;

/// A factory of connectors to the nodes. The simulation implements it with simulated nodes.
pub(crate) trait Network {
    /// Creates the connector for `node`. `limit` is the time within which a connection must become
    /// usable.
    fn connector(&self, node: &NodeUrl, limit: Duration) -> Arc<dyn Connector>;

    /// The runtime on which the watchdog renews leases while the client's runtime is blocked.
    /// `None` if blocking the client's runtime also stops the nodes, so that a watchdog would be
    /// useless.
    fn side_runtime(&self) -> Option<Arc<dyn SideRuntime>> {
        None
    }
}

/// A runtime that keeps running, and can reach the nodes, while the client's runtime is blocked.
pub(crate) trait SideRuntime: Network + Send + Sync {
    /// Runs `task`, or drops it if the runtime cannot start.
    fn spawn(&self, task: BoxFuture<'static, ()>);

    /// Limits how many watchdogs of the process start a takeover at the same time.
    fn takeover_permits(&self) -> &Semaphore;
}

/// How many watchdogs of a process may start a takeover at the same time. In a takeover, a watchdog
/// opens its own connections and renews the leases.
///
/// When thousands of clients overload a process, all their renewals are late. Opening connections
/// for all of them at once would keep the process overloaded.
pub(crate) const TAKEOVERS_MAX: usize = 8;

/// The real network, with the watchdog on its own thread.
pub(crate) struct TcpNetwork;

/// The real network without a watchdog, for tests that renew their locks themselves.
#[cfg(test)]
pub(crate) struct NetworkWithoutWatchdog;

#[cfg(test)]
impl Network for NetworkWithoutWatchdog {
    fn connector(&self, node: &NodeUrl, limit: Duration) -> Arc<dyn Connector> {
        TcpNetwork.connector(node, limit)
    }
}

impl SideRuntime for TcpNetwork {
    fn spawn(&self, task: BoxFuture<'static, ()>) {
        watchdog_thread::spawn(task);
    }

    fn takeover_permits(&self) -> &Semaphore {
        static TAKEOVERS: Semaphore = Semaphore::const_new(TAKEOVERS_MAX);
        &TAKEOVERS
    }
}

impl Network for TcpNetwork {
    fn side_runtime(&self) -> Option<Arc<dyn SideRuntime>> {
        Some(Arc::new(Self))
    }

    fn connector(&self, node: &NodeUrl, limit: Duration) -> Arc<dyn Connector> {
        // All connections of a node share one transport, because they use the same TLS files.
        let transport = build_transport(&node.transport, limit);
        match &node.location {
            Location::Fixed(Address { host, port }) => {
                let tcp = Tcp {
                    host: host.clone(),
                    port: *port,
                    transport,
                };
                Arc::new(DirectOrCluster::new(
                    tcp,
                    build_login_supplier(&node.name, &node.credentials, limit),
                    limit,
                ))
            }
            #[cfg(unix)]
            Location::Socket(path) => Arc::new(node::UnixSocket { path: path.clone() }),
            #[cfg(not(unix))]
            Location::Socket(_) => unreachable!("the URL parser refuses sockets on this platform"),
            Location::Sentinel { sentinels, service } => {
                let login = build_login_supplier(&node.name, &node.sentinel, limit);
                let listed: Vec<_> = sentinels
                    .iter()
                    .map(|address| Server::from_address(address.host.clone(), address.port))
                    .collect();
                let voters = Sentinels::new(service.clone(), listed.clone());
                let discovery = MasterDiscovery::new(voters, transport, login, limit);
                discovery.set_voters(&listed);
                Arc::new(discovery)
            }
        }
    }
}

/// Builds the function that fetches the credentials for `node`. `limit` is the connect timeout, as
/// in [`Network::connector`].
pub(super) fn build_login_supplier(
    node: &Arc<str>,
    credentials: &Credentials,
    limit: Duration,
) -> AsyncSupplier<Login> {
    let username = credentials.username.clone();
    let password = match &credentials.password {
        None => None,
        Some(Password::Known(password)) => Some(password.clone()),
        #[cfg(feature = "config")]
        Some(Password::FromFile(file)) => {
            let read = file.clone();
            let password = Arc::new(FileReloader::new(
                file.setting_and_path(),
                limit / 2,
                move || read.read_password(),
            ));
            return Arc::new(move || {
                let username = username.clone();
                let password = Arc::clone(&password);
                let login = async move {
                    let password = Some(password.read().await?);
                    Ok(Login::without_expiry(username, password))
                };
                login.boxed()
            });
        }
        Some(Password::Provided(provider)) => {
            let node = Arc::clone(node);
            let provider = provider.clone();
            // The caller sets the timeout for a provider.
            let _ = limit;
            return Arc::new(move || {
                let node = Arc::clone(&node);
                let provider = provider.clone();
                call_provider(username.clone(), move || provider.0(node)).boxed()
            });
        }
    };
    let login = Login::without_expiry(username, password);
    Arc::new(move || std::future::ready(Ok(login.clone())).boxed())
}

/// Calls a credentials provider. A panic in the provider becomes an error, because it would
/// otherwise end the node's supervisor.
async fn call_provider(
    username: Option<String>,
    provider: impl FnOnce() -> BoxFuture<'static, Result<Login, String>>,
) -> Result<Login, NodeFailure> {
    let answer = AssertUnwindSafe(async move { provider().await })
        .catch_unwind()
        .await;
    let answer = answer.unwrap_or_else(|_| Err("the provider panicked".to_owned()));
    match answer {
        Ok(login) => Ok(Login {
            username: login.username.or(username),
            ..login
        }),
        Err(said) => Err(NodeFailure::Credentials {
            detail: node::sanitize_detail(said),
        }),
    }
}

#[cfg_attr(
    not(feature = "tls-no-provider"),
    expect(unused_variables, reason = "files are those of TLS")
)]
fn build_transport(transport: &config::Transport, limit: Duration) -> node::Transport {
    match transport {
        config::Transport::Plain => node::Transport::Plain,
        #[cfg(feature = "tls-no-provider")]
        config::Transport::Tls(config::TlsClient { files, server_name }) => {
            let files = Arc::clone(files);
            let config: AsyncSupplier<_> = match files.first_file() {
                None => {
                    // Without files there is nothing to reload, so the configuration is built once.
                    let config = files.load_config().map_err(|mistake| NodeFailure::Refused {
                        detail: mistake.to_string(),
                    });
                    Arc::new(move || std::future::ready(config.clone()).boxed())
                }
                Some(first) => {
                    let read = Arc::clone(&files);
                    let config = Arc::new(FileReloader::new(
                        first.setting_and_path(),
                        limit / 2,
                        move || read.load_config(),
                    ));
                    Arc::new(move || {
                        let config = Arc::clone(&config);
                        async move { config.read().await }.boxed()
                    })
                }
            };
            node::Transport::Tls(node::TlsClient {
                config,
                server_name: server_name.clone(),
                verifies_server: files.verifies_server(),
            })
        }
    }
}
