//! The TCP connector, with optional TLS.

use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use futures::future::BoxFuture;
use socket2::{SockRef, TcpKeepalive};
use tokio::net::TcpStream;

use super::connector::{Accepted, Connector, OpenedStream};
use super::dns;
use super::named_peer::NamedPeer;
use crate::error::NodeFailure;
use crate::node::connection::{Stream, classify_errors};

/// The interval of keepalive probes, which detect a vanished peer on an idle connection.
const KEEPALIVE: Duration = Duration::from_secs(15);
/// How long the kernel retransmits unacknowledged data before it gives up the connection.
#[cfg(target_os = "linux")]
const USER_TIMEOUT: Duration = Duration::from_secs(5);

/// A connector that opens TCP connections to a fixed host and port.
#[derive(Clone)]
pub(crate) struct Tcp {
    pub(crate) host: String,
    pub(crate) port: u16,
    pub(crate) transport: Transport,
}

/// Whether a TCP connection is plain or uses TLS.
#[derive(Clone)]
pub(crate) enum Transport {
    Plain,
    #[cfg(feature = "tls-no-provider")]
    Tls(super::tls::TlsClient),
}

impl Transport {
    /// Returns a copy of this transport that expects `name` in the server's certificate. A
    /// configured server name takes precedence.
    pub(super) fn with_server_name(&self, name: Option<&str>) -> Self {
        #[cfg(feature = "tls-no-provider")]
        if let Self::Tls(tls) = self
            && tls.server_name.is_none()
        {
            let name = name.and_then(|name| name.to_owned().try_into().ok());
            return Self::Tls(super::tls::TlsClient {
                server_name: name,
                ..tls.clone()
            });
        }
        #[cfg(not(feature = "tls-no-provider"))]
        let _ = name;
        self.clone()
    }
}

impl Connector for Tcp {
    fn connect(&self) -> BoxFuture<'_, Result<Accepted, NodeFailure>> {
        Box::pin(async {
            match &self.transport {
                Transport::Plain => {
                    let (stream, peer) = self.open().await?;
                    Ok(Accepted::Open(OpenedStream {
                        peer,
                        ..stream.into()
                    }))
                }
                #[cfg(feature = "tls-no-provider")]
                Transport::Tls(tls) => {
                    let config = (tls.config)().await?;
                    let (stream, peer) = self.open().await?;
                    let handshake = tls
                        .clone()
                        .handshake(config, self.host.clone(), stream, peer);
                    Ok(Accepted::Tls(Box::pin(handshake)))
                }
            }
        })
    }

    fn addresses(&self) -> BoxFuture<'_, Vec<IpAddr>> {
        Box::pin(async { dns::resolve_host(&self.host).await.unwrap_or_default() })
    }

    fn lookup_timeout(&self, limit: Duration) -> Option<NodeFailure> {
        dns::lookup_timeout(&self.host, limit)
    }

    fn address_to_probe(&self) -> Option<String> {
        Some(format!("{}:{}", self.host, self.port))
    }
}

impl Tcp {
    async fn open(&self) -> Result<(TcpStream, Option<NamedPeer>), NodeFailure> {
        let addresses = dns::resolve_host(&self.host).await.map_err(|error| {
            let error = classify_errors::sanitize_detail(error);
            dns::lookup_failure(&self.host, format_args!("has failed ({error})"))
        })?;
        let addresses = (addresses.into_iter()).map(|address| SocketAddr::new(address, self.port));
        let opening = async {
            let stream = dns::connect_to_any(addresses).await?;
            stream.set_nodelay(true)?;
            let socket = SockRef::from(&stream);
            socket.set_tcp_keepalive(
                &TcpKeepalive::new()
                    .with_time(KEEPALIVE)
                    .with_interval(KEEPALIVE),
            )?;
            #[cfg(target_os = "linux")]
            socket.set_tcp_user_timeout(Some(USER_TIMEOUT))?;
            let peer = NamedPeer::new(self, stream.peer_addr()?.ip());
            Ok((stream, peer))
        };
        opening
            .await
            .map_err(|error| classify_errors::from_socket_error(&error))
    }
}

impl Stream for TcpStream {
    /// Sets linger to 0, so that dropping the stream sends RST instead of FIN. The kernel of a
    /// stopped peer then usually discards unread commands, but not always, so releases are still
    /// retried.
    fn reset_on_drop(&mut self) {
        // The call fails only on a socket that is already gone.
        let _ = self.set_zero_linger();
    }
}
