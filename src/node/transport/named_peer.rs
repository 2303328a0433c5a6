//! The server behind a connection that was opened by host name, and the periodic lookup that shows
//! when the name has stopped leading to it.

use std::net::IpAddr;
use std::time::Duration;

use super::dns;
use super::tcp::Tcp;

/// The interval at which the host name of a live connection is resolved again.
const LOOKUP_INTERVAL: Duration = Duration::from_secs(10);
/// How many answers in a row must lack the server. A single one may come from a DNS replica with a
/// stale cache.
const MISSES_MIN: u32 = 2;
/// The maximum number of addresses that are remembered for one server.
const ADDRESSES_MAX: usize = 64;

/// A server that was reached through a host name.
#[derive(Clone)]
pub(crate) struct NamedPeer {
    tcp: Tcp,
    /// The address of the connection, followed by other addresses of the same server.
    addresses: Vec<IpAddr>,
}

impl NamedPeer {
    /// Describes the server that `tcp` has reached at `address`; `None` if the host is no name.
    pub(super) fn new(tcp: &Tcp, address: IpAddr) -> Option<Self> {
        tcp.host.parse::<IpAddr>().is_err().then(|| Self {
            tcp: tcp.clone(),
            addresses: vec![address],
        })
    }

    /// Waits until the name no longer resolves to a known address of the server, and returns the
    /// addresses that it has instead. Failed lookups are ignored.
    pub(crate) async fn wait_for_other_addresses(&self) -> Vec<IpAddr> {
        self.poll_lookups(|| self.resolve()).await
    }

    /// Whether the name currently resolves only to other addresses.
    pub(super) async fn has_other_addresses(&self) -> bool {
        let answer = self.resolve().await;
        !answer.is_empty() && !self.is_among(&answer)
    }

    /// Remembers that `address` leads to the same server.
    pub(crate) fn add_address(&mut self, address: IpAddr) {
        if self.addresses.len() < ADDRESSES_MAX {
            self.addresses.push(address);
        }
    }

    /// Returns a connector for one address of the name.
    pub(crate) fn connector_at(&self, address: IpAddr) -> Tcp {
        Tcp {
            host: address.to_string(),
            port: self.tcp.port,
            transport: self.tcp.transport.with_server_name(Some(&self.tcp.host)),
        }
    }

    async fn poll_lookups<F>(&self, mut resolve: impl FnMut() -> F) -> Vec<IpAddr>
    where
        F: Future<Output = Vec<IpAddr>>,
    {
        let mut misses = 0;
        loop {
            tokio::time::sleep(LOOKUP_INTERVAL).await;
            let answer = resolve().await;
            if self.is_among(&answer) {
                misses = 0;
            } else if !answer.is_empty() {
                misses += 1;
            }
            if misses == MISSES_MIN {
                return answer;
            }
        }
    }

    /// Resolves the name. Returns no addresses if the lookup fails.
    async fn resolve(&self) -> Vec<IpAddr> {
        dns::resolve_host(&self.tcp.host).await.unwrap_or_default()
    }

    fn is_among(&self, answer: &[IpAddr]) -> bool {
        self.addresses.iter().any(|known| answer.contains(known))
    }
}

#[cfg(test)]
mod tests;
