//! Simulated network links between clients and nodes. Each link is a small TCP proxy whose
//! condition can be changed.

mod proxy;
mod relay;

use std::fmt;
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use super::error::{ClusterError, system_error};
use super::nemesis::{Nemesis, NemesisError, Nodes, Refusal, resolve_url, url_via_proxy};
use super::resp::Reply;
use proxy::Proxies;

/// The maximum number of clients that a [`Linked`] supports. Each pair of client and node needs a
/// listening socket, so 64 clients and 31 nodes need about two thousand.
pub const MAX_CLIENTS: usize = 64;

/// Nodes with a proxy between each client and each node, so that each link can be cut, slowed down
/// or made lossy individually. Clients are numbered from 0, and connect to their
/// [`urls`](Self::urls).
///
/// Each client reaches a node through a different URL, so the node's default name differs between
/// clients too. Waiting clients use the node names to agree on which node hosts a lock's wait
/// queue. Use `NodeOptions::name` to give each node the same name in all clients. Otherwise waiters
/// miss the notification of a release, and find the free lock only at their next poll.
///
/// The proxies run on one thread, which stops when this value is dropped. A proxied connection adds
/// about 50 µs to a round trip. A node that is down looks slightly different through a proxy: the
/// connection is accepted, and then reset.
///
/// # Examples
///
/// ```no_run
/// use redlock_quorum::testing::{Clients, Link, Linked, LocalCluster};
///
/// # fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let linked = Linked::new(LocalCluster::start(5)?, 2)?;
/// let (ours, theirs) = (linked.urls(0), linked.urls(1)); // for two clients
/// for node in 0..3 {
///     linked.set_link(Clients::One(0), node, Link::Cut);
/// }
/// // The first client has no quorum any more, the second one has.
/// # let _ = (ours, theirs);
/// # Ok(())
/// # }
/// ```
pub struct Linked<N> {
    nodes: N,
    proxies: Proxies,
    urls: Vec<Vec<String>>,
}

/// Omits the URLs, which may contain passwords.
impl<N: fmt::Debug> fmt::Debug for Linked<N> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Linked")
            .field("nodes", &self.nodes)
            .field("proxies", &self.proxies)
            .finish_non_exhaustive()
    }
}

/// The clients whose links are affected: all clients, or one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum Clients {
    /// Every client.
    All,
    /// The client with this index.
    One(usize),
}

/// The condition of the link between a client and a node, in both directions.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub enum Link {
    /// The link is healthy: as good as the machine's own network.
    #[default]
    Open,
    /// The link silently drops all traffic: no data arrives, and no connection is refused. Bytes in
    /// flight arrive when the link is open again, unless the connection was closed meanwhile.
    Cut,
    /// Existing and new connections are reset, as by a firewall that rejects packets.
    Reset,
    /// The link adds latency to all traffic.
    Slow {
        /// The one-way delay.
        latency: Duration,
        /// The maximum random addition to the delay.
        jitter: Duration,
    },
    /// Packets are lost, and TCP retransmits them. A loss delays the packet and all bytes behind it
    /// by 200 ms. If the same packet is lost again, the retransmission timeout doubles each time.
    Lossy {
        /// The share of lost packets in percent, at most 90.
        percent: u8,
    },
    /// The link has limited bandwidth.
    Narrow {
        /// The bandwidth of each connection in each direction; at least 1.
        bytes_per_second: u32,
    },
}

impl<N: Nodes> Linked<N> {
    /// Puts a proxy between each client and each node. `clients` is the number of clients, from 1
    /// to [`MAX_CLIENTS`].
    ///
    /// # Errors
    ///
    /// [`ClusterError::Address`] if a node's URL cannot be routed through a proxy;
    /// [`ClusterError::System`].
    pub fn new(nodes: N, clients: usize) -> Result<Self, ClusterError> {
        let clients = clients.clamp(1, MAX_CLIENTS);
        let direct: Vec<String> = (0..nodes.count())
            .map(|node| nodes.node_url(node))
            .collect();
        let addresses = direct.iter().map(|url| resolve_url(url));
        let addresses = addresses.collect::<Result<Vec<_>, _>>()?;
        let proxies = Proxies::start(&addresses, clients)
            .map_err(system_error("start proxies on", Path::new("127.0.0.1")))?;
        let mut urls = Vec::new();
        for client in 0..clients {
            let mut of_client = Vec::new();
            for (node, url) in direct.iter().enumerate() {
                of_client.push(url_via_proxy(url, proxies.address(client, node))?);
            }
            urls.push(of_client);
        }
        Ok(Self {
            nodes,
            proxies,
            urls,
        })
    }

    /// The URLs through which one client reaches all nodes.
    ///
    /// # Panics
    ///
    /// If the client index is out of range.
    #[must_use]
    pub fn urls(&self, client: usize) -> Vec<String> {
        self.urls[client].clone()
    }

    /// Finds the client behind the address `sender`, which is a peer address that the node reports
    /// in `CLIENT LIST` or `MONITOR`. Returns `None` if the connection does not lead through a
    /// proxy, or if the network translates addresses on the way to the node.
    #[must_use]
    pub fn client_at(&self, node: usize, sender: SocketAddr) -> Option<usize> {
        self.proxies.client_at(node, sender)
    }

    /// The nodes behind the proxies.
    #[must_use]
    pub fn nodes(&self) -> &N {
        &self.nodes
    }

    /// Points a node's proxies at its current address. A container's address may change when it
    /// restarts.
    fn refresh_address(&self, node: usize) {
        self.proxies
            .set_node_address(node, resolve_url(&self.nodes.node_url(node)).ok());
    }

    /// Sets the condition of the links from some clients to a node, including their open
    /// connections. For `Reset`, waits up to 5 s until those connections are closed.
    ///
    /// # Panics
    ///
    /// If the node index or the client index is out of range.
    pub fn set_link(&self, from: Clients, node: usize, link: Link) {
        let clients = match from {
            Clients::All => 0..self.urls.len(),
            Clients::One(client) => client..client + 1,
        };
        self.proxies.set_link(clients, node, link);
    }
}

impl<N: Nodes> Nodes for Linked<N> {
    fn count(&self) -> usize {
        self.nodes.count()
    }

    /// The node's direct URL, which bypasses the proxies.
    fn node_url(&self, node: usize) -> String {
        self.nodes.node_url(node)
    }

    fn check(&self, nemesis: &Nemesis) -> Result<(), Refusal> {
        match link_fault_of(nemesis) {
            Some(_) => Ok(()),
            None => self.nodes.check(nemesis),
        }
    }

    fn apply(&self, node: usize, nemesis: &Nemesis) -> Result<(), NemesisError> {
        match link_fault_of(nemesis) {
            // Cut the real network if the nodes support that, as Docker nodes do. Cutting the link
            // at the proxy is the fallback.
            Some(_) if self.nodes.check(nemesis).is_ok() => self.nodes.apply(node, nemesis),
            Some((from, link)) => {
                self.set_link(from, node, link);
                Ok(())
            }
            None => {
                if matches!(nemesis, Nemesis::Kill { .. } | Nemesis::Restart { .. }) {
                    self.proxies.set_node_address(node, None);
                }
                let applied = self.nodes.apply(node, nemesis);
                let is_down = applied.is_ok() && matches!(nemesis, Nemesis::Kill { .. });
                if !is_down {
                    self.refresh_address(node);
                }
                applied
            }
        }
    }

    fn heal(&self, node: usize, nemesis: &Nemesis) -> Result<(), NemesisError> {
        match link_fault_of(nemesis) {
            Some(_) if self.nodes.check(nemesis).is_ok() => self.nodes.heal(node, nemesis),
            Some((from, _)) => {
                self.set_link(from, node, Link::Open);
                Ok(())
            }
            None => {
                self.nodes.heal(node, nemesis)?;
                self.refresh_address(node);
                Ok(())
            }
        }
    }

    fn ask(&self, node: usize, arguments: &[&str]) -> Result<Reply, ClusterError> {
        self.nodes.ask(node, arguments)
    }
}

/// Returns the affected clients and the link condition of a network nemesis; `None` for any other
/// nemesis.
pub(crate) fn link_fault_of(nemesis: &Nemesis) -> Option<(Clients, Link)> {
    if let Nemesis::Link { from, link } = nemesis {
        return Some((*from, *link));
    }
    (*nemesis == Nemesis::Cut).then_some((Clients::All, Link::Cut))
}

impl fmt::Display for Link {
    /// Formats the condition as a sentence fragment: `slow by 20ms`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Open => f.write_str("reachable"),
            Self::Cut => f.write_str("cut off"),
            Self::Reset => f.write_str("refusing connections"),
            Self::Slow { latency, jitter } if jitter.is_zero() => {
                write!(f, "delayed by {latency:?}")
            }
            Self::Slow { latency, jitter } => {
                write!(f, "delayed by {latency:?} to {:?}", *latency + *jitter)
            }
            Self::Lossy { percent } => write!(f, "losing {percent} % of packets"),
            Self::Narrow { bytes_per_second } => {
                write!(f, "throttled to {bytes_per_second} bytes/s")
            }
        }
    }
}
