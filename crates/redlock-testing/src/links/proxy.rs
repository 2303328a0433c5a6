//! The TCP proxies of all links: their listeners, and the thread that serves them.

use std::collections::HashMap;
use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use tokio::net::TcpStream;
use tokio::runtime::Builder;
use tokio::sync::{oneshot, watch};

use super::super::support::Random;
use super::super::wait::poll_with_timeout;
use super::Link;
use super::relay::relay_one_way;

/// Delay after a failed accept, whose usual cause is a temporary lack of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(10);
/// How long to wait for open connections to be reset.
const RESET_TIMEOUT: Duration = Duration::from_secs(5);

/// One proxy for each pair of a client and a node. Dropping this value stops the thread and closes
/// all connections.
#[derive(Debug)]
pub(super) struct Proxies {
    /// The proxy of each link, indexed by client and then by node.
    link_proxies: Vec<Vec<LinkProxy>>,
    /// The current address of each node, which may change when the node restarts. `None` while the
    /// node is down, because another server may then have its address.
    nodes: Vec<watch::Sender<Option<SocketAddr>>>,
    senders: Senders,
    /// Dropping this sender stops the thread.
    stop: Option<oneshot::Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

#[derive(Debug)]
struct LinkProxy {
    /// The address on which the proxy listens for its client.
    address: SocketAddr,
    link: watch::Sender<Link>,
}

/// The client behind each connection to a node, by the node's index and the connection's local
/// address. An entry outlives its connection, so that a delayed report can still be attributed. The
/// range of local ports bounds the map.
#[derive(Debug, Clone, Default)]
struct Senders(Arc<Mutex<HashMap<(usize, SocketAddr), usize>>>);

impl Senders {
    fn lock(&self) -> MutexGuard<'_, HashMap<(usize, SocketAddr), usize>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The two ends of a link.
#[derive(Debug, Clone)]
struct Route {
    client: usize,
    node: usize,
    node_address: watch::Receiver<Option<SocketAddr>>,
    senders: Senders,
}

impl Route {
    /// Opens a connection to the node on behalf of the client.
    async fn connect(&self) -> io::Result<TcpStream> {
        let address = *self.node_address.borrow();
        let address = address.ok_or(io::ErrorKind::ConnectionRefused)?;
        let server = TcpStream::connect(address).await?;
        let sender = (self.node, server.local_addr()?);
        self.senders.lock().insert(sender, self.client);
        Ok(server)
    }
}

impl Proxies {
    pub(super) fn start(nodes: &[SocketAddr], clients: usize) -> io::Result<Self> {
        let runtime = Builder::new_current_thread().enable_all().build()?;
        let nodes = nodes.iter().map(|node| watch::Sender::new(Some(*node)));
        let nodes: Vec<_> = nodes.collect();
        let mut ways = Vec::new();
        let senders = Senders::default();
        for client in 0..clients {
            let mut of_client = Vec::new();
            for (node, node_address) in nodes.iter().enumerate() {
                let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
                listener.set_nonblocking(true)?;
                let address = listener.local_addr()?;
                let link = watch::Sender::new(Link::Open);
                let route = Route {
                    client,
                    node,
                    node_address: node_address.subscribe(),
                    senders: senders.clone(),
                };
                runtime.spawn(accept_connections(listener, route, link.subscribe()));
                of_client.push(LinkProxy { address, link });
            }
            ways.push(of_client);
        }
        let (stop, stopped) = oneshot::channel();
        let serve = move || {
            // An error means that the sender was dropped, which is also the signal to stop.
            let _ = runtime.block_on(stopped);
        };
        let thread = thread::Builder::new().name("redlock-links".to_owned());
        Ok(Self {
            link_proxies: ways,
            nodes,
            senders,
            stop: Some(stop),
            thread: Some(thread.spawn(serve)?),
        })
    }

    pub(super) fn address(&self, client: usize, node: usize) -> SocketAddr {
        self.link_proxies[client][node].address
    }

    pub(super) fn client_at(&self, node: usize, sender: SocketAddr) -> Option<usize> {
        self.senders.lock().get(&(node, sender)).copied()
    }

    /// Routes new connections to the node's new address. With `None`, new connections are reset.
    pub(super) fn set_node_address(&self, node: usize, address: Option<SocketAddr>) {
        self.nodes[node].send_replace(address);
    }

    pub(super) fn set_link(&self, clients: Range<usize>, node: usize, link: Link) {
        let links = self.link_proxies[clients]
            .iter()
            .map(|ways| &ways[node].link);
        links.clone().for_each(|current| {
            current.send_replace(link);
        });
        if link == Link::Reset {
            // Wait until the connections are closed. Their tasks see only the link's latest
            // condition, so they would miss a `Reset` that is immediately followed by `Open`.
            let are_gone = || {
                Ok::<_, ()>(
                    links
                        .clone()
                        .all(|link| link.receiver_count() <= 1)
                        .then_some(()),
                )
            };
            let _ = poll_with_timeout(RESET_TIMEOUT, are_gone);
        }
    }
}

impl Drop for Proxies {
    fn drop(&mut self) {
        drop(self.stop.take());
        if let Some(thread) = self.thread.take() {
            // If the thread panicked, the panic has already been printed.
            let _ = thread.join();
        }
    }
}

async fn accept_connections(listener: TcpListener, route: Route, link: watch::Receiver<Link>) {
    let Ok(listener) = tokio::net::TcpListener::from_std(listener) else {
        return;
    };
    for number in 0..=u64::MAX {
        match listener.accept().await {
            Ok((client, peer)) => {
                let random = Random::new(u64::from(peer.port()) << 32 | number);
                tokio::spawn(proxy_connection(
                    client,
                    route.clone(),
                    link.clone(),
                    random,
                ));
            }
            Err(_) => tokio::time::sleep(ACCEPT_PAUSE).await,
        }
    }
}

/// Proxies one client connection until either side closes it, or the link is reset.
async fn proxy_connection(
    mut client: TcpStream,
    route: Route,
    mut link: watch::Receiver<Link>,
    random: Random,
) {
    tokio::select! {
        _ = relay_both_ways(&mut client, &route, link.clone(), random) => {}
        _ = link.wait_for(|link| *link == Link::Reset) => {}
    }
    reset_on_close(&client);
}

async fn relay_both_ways(
    client: &mut TcpStream,
    route: &Route,
    mut link: watch::Receiver<Link>,
    random: Random,
) -> io::Result<()> {
    // A cut link also holds back the packet that opens the connection.
    wait_while_cut(&mut link).await;
    let mut server = route.connect().await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let (from_client, to_client) = client.split();
    let (from_server, to_server) = server.split();
    tokio::select! {
        _ = relay_one_way(from_client, to_server, link.clone(), random.clone()) => {}
        _ = relay_one_way(from_server, to_client, link.clone(), random) => {}
    }
    // A cut link also holds back the packet that closes the connection.
    wait_while_cut(&mut link).await;
    reset_on_close(&server);
    Ok(())
}

/// Waits until the link is not cut.
pub(super) async fn wait_while_cut(link: &mut watch::Receiver<Link>) {
    // An error means that the proxies are shutting down.
    let _ = link.wait_for(|link| *link != Link::Cut).await;
}

/// Makes the stream close with a TCP reset, because the bytes that are still in flight are not
/// needed.
fn reset_on_close(stream: &TcpStream) {
    // An error means that the stream is closed already.
    let _ = socket2::SockRef::from(stream).set_linger(Some(Duration::ZERO));
}
