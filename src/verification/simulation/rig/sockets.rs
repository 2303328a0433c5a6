//! The simulated connections of one process. They can be reset, they close when the process ends,
//! and their outgoing traffic is counted.

use std::io;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::Semaphore;

use super::clock::TrueTime;
use super::network::{ClientEndpoint, SimulatedNetwork};
use crate::config::NodeUrl;
use crate::error::NodeFailure;
use crate::group::{Network, SideRuntime, TAKEOVERS_MAX};
use crate::node::{Accepted, Connector, Stream};
use crate::types::Watched;
use crate::verification::simulation::oracles::traffic::RateOracle;

/// The connections of one process.
#[derive(Clone)]
pub(crate) struct Sockets(Arc<ProcessSockets>);

struct ProcessSockets {
    network: Arc<SimulatedNetwork>,
    client: usize,
    rate_oracle: Arc<RateOracle>,
    write_count: Arc<Watched<u64>>,
    is_dead: AtomicBool,
    is_paused: AtomicBool,
    is_full: AtomicBool,
    lacks_threads: AtomicBool,
    takeovers: Semaphore,
    open: Mutex<Vec<(usize, Weak<Mutex<Socket>>)>>,
}

/// The client's end of a connection.
struct Socket {
    state: SocketState,
    reader: Option<Waker>,
    /// Nothing can be read before this time.
    reads_blocked_until: Duration,
}

enum SocketState {
    Open(ClientEndpoint),
    /// Written bytes are buffered, and nothing can be read.
    Stalled(Vec<u8>),
    /// The connection was reset, or its process was killed.
    Closed,
}

impl Sockets {
    /// Creates the connections of a new process. `sendings` is incremented on each write.
    pub(crate) fn new(
        network: &Arc<SimulatedNetwork>,
        rate_oracle: &Arc<RateOracle>,
        client: usize,
        sendings: Arc<Watched<u64>>,
    ) -> Self {
        rate_oracle.handle_process_started(client);
        Self(Arc::new(ProcessSockets {
            network: Arc::clone(network),
            client,
            rate_oracle: Arc::clone(rate_oracle),
            write_count: sendings,
            is_dead: AtomicBool::new(false),
            is_paused: AtomicBool::new(false),
            is_full: AtomicBool::new(false),
            lacks_threads: AtomicBool::new(false),
            takeovers: Semaphore::new(TAKEOVERS_MAX),
            open: Mutex::default(),
        }))
    }

    pub(crate) fn connector_to(&self, address: usize) -> Arc<dyn Connector> {
        let process = Arc::clone(&self.0);
        Arc::new(Dialer { process, address })
    }

    /// Returns the open connections to an address.
    fn connections_to(&self, address: usize) -> Vec<Arc<Mutex<Socket>>> {
        let open = self.0.open.lock().unwrap();
        let to_it = open.iter().filter(|(to, _)| *to == address);
        to_it.filter_map(|(_, socket)| socket.upgrade()).collect()
    }

    /// Resets the connections to an address. Requests in flight still arrive, but replies in flight
    /// are lost.
    pub(crate) fn reset_connections(&self, address: usize) {
        self.connections_to(address)
            .iter()
            .for_each(|socket| close(socket));
    }

    /// Buffers all writes on the current connections to an address. The bytes are delivered after
    /// `lasts`, even if the client has dropped the connection by then.
    pub(crate) fn stall_connections(&self, address: usize, lasts: Duration) {
        self.stall_sockets(self.connections_to(address), lasts);
    }

    /// Like [`stall_connections`](Self::stall_connections), but only for the connection that was
    /// opened last.
    pub(crate) fn stall_newest_connection(&self, address: usize, lasts: Duration) {
        self.stall_sockets(self.connections_to(address).pop(), lasts);
    }

    /// Delays the replies on the newest connection to an address for `lasts`. The client's requests
    /// still reach the server.
    pub(crate) fn delay_replies(&self, address: usize, lasts: Duration) {
        let Some(socket) = self.connections_to(address).pop() else {
            return;
        };
        socket.lock().unwrap().reads_blocked_until = self.0.network.time().now() + lasts;
        let socket = Arc::downgrade(&socket);
        tokio::spawn(async move {
            tokio::time::sleep(lasts).await;
            let reader = socket
                .upgrade()
                .and_then(|socket| socket.lock().unwrap().reader.take());
            reader.into_iter().for_each(Waker::wake);
        });
    }

    /// Stops or resumes all reads. Closing the routes is not enough to pause a process, because
    /// replies that a fault has held back are already in its sockets.
    pub(crate) fn set_paused(&self, is_paused: bool) {
        self.0.is_paused.store(is_paused, Ordering::Relaxed);
        if is_paused {
            return;
        }
        for (_, socket) in &*self.0.open.lock().unwrap() {
            let socket = socket.upgrade();
            let reader = socket.and_then(|socket| socket.lock().unwrap().reader.take());
            reader.into_iter().for_each(Waker::wake);
        }
    }

    /// Fills the send buffers of all connections for good, so that no write completes.
    pub(crate) fn fill_send_buffers(&self) {
        self.0.is_full.store(true, Ordering::Relaxed);
    }

    /// Sets whether the watchdog's thread fails to start.
    pub(crate) fn set_lacks_threads(&self, lacks_threads: bool) {
        self.0.lacks_threads.store(lacks_threads, Ordering::Relaxed);
    }

    /// Waits until the process writes to any connection.
    pub(crate) async fn wait_for_next_write(&self) {
        let sendings = &self.0.write_count;
        sendings.wait_for_change_since(sendings.version()).await;
    }

    fn stall_sockets(
        &self,
        sockets: impl IntoIterator<Item = Arc<Mutex<Socket>>>,
        lasts: Duration,
    ) {
        for shared in sockets {
            let mut socket = shared.lock().unwrap();
            match std::mem::replace(&mut socket.state, SocketState::Stalled(Vec::new())) {
                SocketState::Open(end) => {
                    let reader = socket.reader.take();
                    let time = self.0.network.time();
                    tokio::spawn(resume_after_stall(
                        Arc::clone(&shared),
                        end,
                        reader,
                        lasts,
                        time,
                    ));
                }
                before @ (SocketState::Stalled(_) | SocketState::Closed) => socket.state = before,
            }
        }
    }

    /// Kills the process: closes its connections, and keeps its remaining tasks from opening new
    /// ones.
    pub(crate) fn kill_process(&self) {
        self.0.is_dead.store(true, Ordering::Relaxed);
        let open = std::mem::take(&mut *self.0.open.lock().unwrap());
        let open = open.iter().filter_map(|(_, socket)| socket.upgrade());
        open.for_each(|socket| close(&socket));
    }
}

/// Waits for `lasts`, and then ends the stall: sends the buffered bytes and wakes the reader.
async fn resume_after_stall(
    shared: Arc<Mutex<Socket>>,
    end: ClientEndpoint,
    reader: Option<Waker>,
    lasts: Duration,
    time: TrueTime,
) {
    tokio::time::sleep(lasts).await;
    let mut socket = shared.lock().unwrap();
    if let SocketState::Stalled(written) = std::mem::replace(&mut socket.state, SocketState::Closed)
    {
        if !written.is_empty() {
            // Ignore a failure to send: the server may have closed the connection.
            end.send(time.now(), &written);
        }
        if Arc::strong_count(&shared) > 1 {
            socket.state = SocketState::Open(end);
        }
        let readers = reader.into_iter().chain(socket.reader.take());
        readers.for_each(Waker::wake);
    }
}

fn close(socket: &Mutex<Socket>) {
    let mut socket = socket.lock().unwrap();
    // Keep the endpoint alive until the reader has been woken.
    let _before = std::mem::replace(&mut socket.state, SocketState::Closed);
    socket.reader.take().into_iter().for_each(Waker::wake);
}

/// Runs the watchdog's tasks on the simulation's own runtime, not on a separate thread. They keep
/// running when a fault blocks the client's runtime, which suspends only the client's own tasks.
impl SideRuntime for Sockets {
    fn spawn(&self, task: BoxFuture<'static, ()>) {
        if !self.0.lacks_threads.load(Ordering::Relaxed) {
            tokio::spawn(task);
        }
    }

    fn takeover_permits(&self) -> &Semaphore {
        &self.0.takeovers
    }
}

impl Network for Sockets {
    fn side_runtime(&self) -> Option<Arc<dyn SideRuntime>> {
        Some(Arc::new(self.clone()))
    }

    fn connector(&self, node: &NodeUrl, _: Duration) -> Arc<dyn Connector> {
        self.connector_to(address_of(node))
    }
}

/// Opens the connections of one process to one address.
struct Dialer {
    process: Arc<ProcessSockets>,
    address: usize,
}

impl Connector for Dialer {
    fn address_to_probe(&self) -> Option<String> {
        let are_probed = self.process.network.probes_enabled();
        are_probed.then(|| format!("n{}", self.address))
    }

    fn connect(&self) -> BoxFuture<'_, Result<Accepted, NodeFailure>> {
        async {
            let ProcessSockets {
                network,
                client,
                rate_oracle,
                is_dead,
                open,
                ..
            } = &*self.process;
            if is_dead.load(Ordering::Relaxed) {
                return std::future::pending().await;
            }
            let path = (*client, self.address);
            // A load-balancer probe opens eight further connections at once.
            let at_once = if network.probes_enabled() { 9 } else { 1 };
            rate_oracle.handle_connect(path, at_once, network.time().now());
            let end = network.connect(path).await?;
            if is_dead.load(Ordering::Relaxed) {
                return std::future::pending().await;
            }
            let socket = Arc::new(Mutex::new(Socket {
                state: SocketState::Open(end),
                reader: None,
                reads_blocked_until: Duration::ZERO,
            }));
            let mut open = open.lock().unwrap();
            open.retain(|(_, socket)| socket.strong_count() > 0);
            open.push((self.address, Arc::downgrade(&socket)));
            let process = Arc::clone(&self.process);
            let address = self.address;
            let connected = SimStream {
                process,
                address,
                socket,
            };
            Ok(connected.into())
        }
        .boxed()
    }
}

struct SimStream {
    process: Arc<ProcessSockets>,
    address: usize,
    socket: Arc<Mutex<Socket>>,
}

impl Stream for SimStream {
    /// Does nothing, so bytes in flight still arrive. That is the worse case for the library.
    fn reset_on_drop(&mut self) {}
}

impl AsyncRead for SimStream {
    fn poll_read(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let mut socket = self.socket.lock().unwrap();
        socket.reader = Some(cx.waker().clone());
        if self.process.is_paused.load(Ordering::Relaxed)
            || self.process.network.time().now() < socket.reads_blocked_until
        {
            return Poll::Pending;
        }
        match &mut socket.state {
            SocketState::Open(end) => end.poll_read(cx, buf).map(Ok),
            SocketState::Stalled(_) => Poll::Pending,
            SocketState::Closed => Poll::Ready(Err(io::ErrorKind::ConnectionReset.into())),
        }
    }
}

impl AsyncWrite for SimStream {
    fn poll_write(
        self: Pin<&mut Self>,
        _: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        let process = &self.process;
        if process.is_full.load(Ordering::Relaxed) {
            return Poll::Pending;
        }
        let now = process.network.time().now();
        let is_written = match &mut self.socket.lock().unwrap().state {
            SocketState::Open(end) => end.send(now, buf),
            SocketState::Stalled(written) => {
                written.extend(buf);
                true
            }
            SocketState::Closed => false,
        };
        if !is_written {
            return Poll::Ready(Err(io::ErrorKind::BrokenPipe.into()));
        }
        let path = (process.client, self.address);
        process.rate_oracle.handle_written(path, buf, now);
        process.write_count.modify(|sendings| *sendings += 1);
        Poll::Ready(Ok(buf.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(match self.socket.lock().unwrap().state {
            SocketState::Open(_) | SocketState::Stalled(_) => Ok(()),
            SocketState::Closed => Err(io::ErrorKind::BrokenPipe.into()),
        })
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        self.poll_flush(cx)
    }
}

/// Returns the address index of a node. Nodes are named `redis://n0`, `redis://n1` and so on.
fn address_of(node: &NodeUrl) -> usize {
    let number = node.name.trim_start_matches('n').split(':').next();
    let address = number.and_then(|number| number.parse().ok());
    address.expect("a node's name has its number")
}
