//! Nodes within the process, for unit tests of services (feature `testing`). The client is the real one; the
//! nodes are simulated servers behind pipes.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt};
use redlock_sim::{ConnectionId, Server, Settings, WallTime};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _, DuplexStream};
use tokio::sync::{mpsc, watch};
use tokio::time::Instant;

use crate::Redlock;
use crate::clock::{Machine, START, Sleeper};
use crate::config::{NodeUrl, RedlockBuilder, check_runtime};
use crate::error::{NodeFailure, SettingsError};
use crate::group::Network;
use crate::node::{Connector, Opened, Stream, stand_in};
use crate::types::sync::Mutex;
use crate::types::{Ambient, Moment, Timer};

/// When the clusters of 0.1.2 and before begin, in January 2027. Tokens that are stored must not be refused.
const BEGUN_BEFORE: u64 = 1_800_000_000_000_000;
/// How much a pipe holds before its writer waits.
const PIPE_BYTES: usize = 64 * 1024;
/// How many pieces of a client's words may be under way to a node at a time; the client's pipe holds what
/// comes next.
const UNDER_WAY_MAX: usize = 1024;

/// Three nodes within the process, for unit tests: they need no server, no port and no C compiler. Locks
/// wait, expire and have fencing tokens as on real nodes, and clients of one cluster exclude each other.
///
/// Clients and nodes use tokio's time. A test may pause it (`tokio::time::pause`): a wait of a minute then
/// takes no time.
///
/// **To let time pass, sleep**: while a test sleeps, leases are renewed and clients connect again.
/// `tokio::time::advance` is a jump, as if the machine had stood still. A lease whose TTL is shorter than the
/// jump is lost, and nodes may not have answered in time.
///
/// # Examples
///
/// ```
/// use redlock_quorum::{Loss, testing::InProcessCluster};
///
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # tokio::time::pause();
/// let cluster = InProcessCluster::new();
/// let redlock = cluster.connect().await;
///
/// cluster.take("invoice:42"); // another client holds the lock
/// let error = redlock.lock("invoice:42").await.unwrap_err();
/// assert!(error.is_contended());
///
/// cluster.remove("invoice:42");
/// let guard = redlock.lock("invoice:42").await?;
/// cluster.remove("invoice:42"); // the holder loses the lock
/// assert!(matches!(guard.lost().await, Loss::Denied { .. }));
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
pub struct InProcessCluster(Arc<Cluster>);

struct Cluster {
    time: TokioTime,
    nodes: [Node; 3],
    weather: watch::Sender<Weather>,
}

/// What the nodes do to their clients.
#[derive(Clone, Copy, Default)]
struct Weather {
    is_down: bool,
    delay: Duration,
}

struct Node {
    server: Mutex<Server>,
    /// Where the server's words go.
    connections: Mutex<BTreeMap<ConnectionId, mpsc::UnboundedSender<Vec<u8>>>>,
}

impl InProcessCluster {
    /// Starts the nodes.
    #[must_use]
    #[expect(
        clippy::new_without_default,
        reason = "as the other clusters, which are started"
    )]
    #[expect(
        clippy::disallowed_methods,
        reason = "tokio's time, which a test may pause"
    )]
    pub fn new() -> Self {
        let time = TokioTime {
            begun: Instant::now(),
            begun_micros: Machine.wall_micros().max(BEGUN_BEFORE),
        };
        let cluster = Cluster {
            time,
            nodes: ["a", "b", "c"].map(|name| Node::new(name, WallTime(time.begun_micros))),
            weather: watch::Sender::new(Weather::default()),
        };
        Self(Arc::new(cluster))
    }

    /// Connects a client with default settings.
    ///
    /// # Panics
    ///
    /// Outside of a tokio runtime.
    pub async fn connect(&self) -> Redlock {
        self.connect_with(Redlock::builder())
            .await
            .expect("the default settings are valid")
    }

    /// Connects a client with other settings; its nodes are these.
    ///
    /// # Errors
    ///
    /// As [`RedlockBuilder::connect`].
    pub async fn connect_with(&self, builder: RedlockBuilder) -> Result<Redlock, SettingsError> {
        check_runtime()?;
        let settings = builder
            .without_nodes()
            .nodes(["redis://a", "redis://b", "redis://c"])
            .validate()?;
        Ok(settings.connect_by(Arc::new(self.0.time), self).await)
    }

    /// Takes a lock for good, as another client: `key` is its name, behind the `key_prefix` if there is one.
    /// Whoever holds the lock loses it.
    pub fn take(&self, key: &str) {
        self.0.command(&["SET", key, "another client"]);
    }

    /// Removes the key of a lock, whoever holds the lock. A holder learns of the loss with the next renewal,
    /// within a third of its TTL.
    pub fn remove(&self, key: &str) {
        self.0.command(&["DEL", key]);
    }

    /// Cuts the nodes off: attempts fail, because there is no quorum, and locks that are held expire.
    pub fn cut_off(&self) {
        self.0.weather.send_modify(|weather| weather.is_down = true);
    }

    /// Ends [`cut_off`](Self::cut_off). Clients connect again within a second or so.
    pub fn reconnect(&self) {
        self.0
            .weather
            .send_modify(|weather| weather.is_down = false);
    }

    /// Carries out a command on one node.
    #[cfg(test)]
    pub(crate) fn command(&self, node: usize, words: &[&str]) {
        self.0.nodes[node].command(words, self.0.wall());
    }

    /// Lets each answer take this time longer from now on.
    pub fn delay(&self, delay: Duration) {
        self.0.weather.send_modify(|weather| weather.delay = delay);
    }
}

impl fmt::Debug for InProcessCluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("InProcessCluster").finish_non_exhaustive()
    }
}

impl Cluster {
    fn wall(&self) -> WallTime {
        WallTime(self.time.wall_micros())
    }

    /// Carries out a command on every node, as an operator would.
    fn command(&self, words: &[&str]) {
        for node in &self.nodes {
            node.command(words, self.wall());
        }
    }

    /// Carries bytes between a client and a node until either has gone, or the nodes are cut off.
    async fn carry(self: Arc<Self>, node: usize, id: ConnectionId, mut stream: DuplexStream) {
        let (words, mut said) = mpsc::unbounded_channel();
        self.nodes[node].connections.lock().insert(id, words);
        let mut weather = self.weather.subscribe();
        let mut buffer = vec![0; PIPE_BYTES];
        // What the client has said, and when the node hears it.
        let mut under_way = VecDeque::<(Instant, Vec<u8>)>::new();
        let mut is_open = true;
        while is_open || !under_way.is_empty() {
            let next = under_way.front().map(|(at, _)| *at);
            tokio::select! {
                // What is said after the nodes were cut off is not heard.
                biased;
                () = async { drop(weather.wait_for(|weather| weather.is_down).await) } => break,
                Some(bytes) = said.recv() => is_open &= stream.write_all(&bytes).await.is_ok(),
                () = async { tokio::time::sleep_until(next.unwrap_or(self.time.begun)).await }, if next.is_some() => {
                    if let Some((_, bytes)) = under_way.pop_front() {
                        self.nodes[node].receive(id, &bytes, self.wall());
                    }
                }
                read = stream.read(&mut buffer), if is_open && under_way.len() < UNDER_WAY_MAX => match read {
                    Ok(length @ 1..) => {
                        let delay = self.weather.borrow().delay;
                        if delay.is_zero() && under_way.is_empty() {
                            self.nodes[node].receive(id, &buffer[..length], self.wall());
                        } else {
                            under_way.push_back((self.time.begun + self.time.begun.elapsed() + delay, buffer[..length].to_vec()));
                        }
                    }
                    // What the client said before is heard all the same.
                    Ok(0) | Err(_) => is_open = false,
                },
            }
        }
        self.nodes[node].server.lock().disconnect(id);
        self.nodes[node].connections.lock().remove(&id);
    }
}

impl Node {
    fn new(name: &str, now: WallTime) -> Self {
        let mut settings = Settings::default();
        stand_in(&mut settings);
        let node = Self {
            server: Mutex::new(Server::new(name, settings, now)),
            connections: Mutex::default(),
        };
        // As `redlock init` does.
        node.command(&["HSET", "redlock-quorum:node", "declared", "1"], now);
        node
    }

    fn command(&self, words: &[&str], now: WallTime) {
        let mut request = format!("*{}\r\n", words.len());
        words
            .iter()
            .for_each(|word| request += &format!("${}\r\n{word}\r\n", word.len()));
        let operator = self.server.lock().connect(now);
        if let Some(operator) = operator {
            self.receive(operator, request.as_bytes(), now);
            self.server.lock().disconnect(operator);
        }
    }

    /// Hands bytes to the server, and its output to the connections that it is for.
    fn receive(&self, id: ConnectionId, bytes: &[u8], now: WallTime) {
        let mut server = self.server.lock();
        server.receive(id, bytes, now);
        let connections = self.connections.lock();
        for id in server.with_output().collect::<Vec<_>>() {
            let said = server.take_output(id);
            if let Some(connection) = connections.get(&id) {
                // Whoever has gone hears nothing.
                let _ = connection.send(said);
            }
        }
    }
}

impl Network for InProcessCluster {
    fn connector(&self, node: &NodeUrl, _: Duration) -> Arc<dyn Connector> {
        let node = ["a", "b", "c"]
            .iter()
            .position(|name| node.name.starts_with(name))
            .unwrap_or(0);
        Arc::new(Pipes {
            cluster: Arc::clone(&self.0),
            node,
        })
    }
}

/// Connects to one node.
struct Pipes {
    cluster: Arc<Cluster>,
    node: usize,
}

impl Connector for Pipes {
    fn connect(&self) -> BoxFuture<'_, Result<Opened, NodeFailure>> {
        async {
            let mut id = None;
            if !self.cluster.weather.borrow().is_down {
                id = self.cluster.nodes[self.node]
                    .server
                    .lock()
                    .connect(self.cluster.wall());
            }
            let Some(id) = id else {
                return Err(NodeFailure::Unreachable {
                    detail: "the cluster is cut off".into(),
                });
            };
            let (ours, theirs) = tokio::io::duplex(PIPE_BYTES);
            tokio::spawn(Arc::clone(&self.cluster).carry(self.node, id, theirs));
            Ok(ours.into())
        }
        .boxed()
    }
}

impl Stream for DuplexStream {
    fn abandon(&mut self) {}
}

/// The time of tokio, and the machine's randomness.
#[derive(Clone, Copy)]
struct TokioTime {
    begun: Instant,
    /// The machine's wall clock at that moment. Fencing tokens grow with it, also from one cluster to the next.
    begun_micros: u64,
}

impl Ambient for TokioTime {
    fn now(&self) -> Moment {
        Moment::from_nanos(START) + self.begun.elapsed()
    }

    fn wall_micros(&self) -> u64 {
        WallTime(self.begun_micros).after(self.begun.elapsed()).0
    }

    fn random(&self) -> u128 {
        Machine.random()
    }

    fn timer(&self) -> Box<dyn Timer> {
        Box::new(Sleeper::new(Arc::new(*self)))
    }
}
