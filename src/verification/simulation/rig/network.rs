//! The simulated network and the servers behind it. Each client has its own route to each address,
//! with a delay and with a separate state for each direction.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, ready};
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use redlock_sim::{ConnectionId, Data, Persistence, Server, Settings, WallTime};
use tokio::io::ReadBuf;
use tokio::sync::mpsc::{
    UnboundedReceiver, UnboundedSender, WeakUnboundedSender, unbounded_channel,
};

use super::clock::{MachineClock, TrueTime};
use super::wire_trace::trace_bytes;
use crate::error::NodeFailure;
use crate::node::is_release_script_with_get;
use crate::protocol::ProcessId;
use crate::types::Watched;
use crate::verification::simulation::oracles::revived_key;
use crate::verification::simulation::oracles::traffic::Path;

/// The servers, the addresses that lead to them, and the routes between clients and addresses.
pub(crate) struct SimulatedNetwork {
    time: TrueTime,
    servers: Vec<Arc<SimServer>>,
    /// For each address, the index of the server that it leads to.
    server_by_address: Mutex<Vec<usize>>,
    /// Whether clients probe addresses for a load balancer, as they do over TCP.
    probes_enabled: AtomicBool,
    routes: Vec<Vec<Route>>,
    random: Mutex<StdRng>,
    /// The number of packets that were delivered to servers.
    delivered_packets: Mutex<u64>,
    /// The tokens of acquire requests that reached a server after the client had closed the
    /// connection.
    late_acquire_tokens: Mutex<Vec<String>>,
}

/// The network route between one client and one address, in both directions.
pub(crate) type Route = Watched<RouteState>;

#[derive(Clone, Copy, Debug)]
pub(crate) struct RouteState {
    pub(crate) delay_min: Duration,
    pub(crate) delay_max: Duration,
    /// The additional delay from the server to the client.
    pub(crate) extra_reply_delay: Duration,
    /// Whether packets pass, indexed by [`TO_SERVER`] and [`TO_CLIENT`].
    pub(crate) is_open: [bool; 2],
}

/// How long the servers have been running when the simulation starts.
const INITIAL_UPTIME: Duration = Duration::from_hours(1);

/// How many bytes a server reads from one connection before it turns to the next, as Redis does.
const READ_BYTES_MAX: usize = 16 * 1024;

const TO_SERVER: usize = 0;
const TO_CLIENT: usize = 1;

/// The time at which a chunk of bytes was sent, and the bytes.
type Packet = (Duration, Vec<u8>);

/// The client's end of a connection.
pub(crate) struct ClientEndpoint {
    to_server: UnboundedSender<Packet>,
    from_server: UnboundedReceiver<Vec<u8>>,
    /// The last packet that was received. The client has read it up to `read_position`.
    read_buffer: Vec<u8>,
    read_position: usize,
}

impl ClientEndpoint {
    /// Sends bytes to the server. Returns `false` if the other end of the connection is gone.
    pub(crate) fn send(&self, now: Duration, bytes: &[u8]) -> bool {
        self.to_server.send((now, bytes.to_vec())).is_ok()
    }

    pub(crate) fn poll_read(&mut self, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<()> {
        if self.read_position == self.read_buffer.len() {
            let Some(arrived) = ready!(self.from_server.poll_recv(cx)) else {
                return Poll::Ready(());
            };
            self.read_buffer = arrived;
            self.read_position = 0;
        }
        let rest = &self.read_buffer[self.read_position..];
        let length = rest.len().min(buf.remaining());
        buf.put_slice(&rest[..length]);
        self.read_position += length;
        Poll::Ready(())
    }
}

/// A server with its clock.
pub(crate) struct SimServer {
    name: String,
    server: Mutex<Server>,
    time: TrueTime,
    clock: MachineClock,
    /// The total time by which the clock was stepped forward, and the total by which it was stepped
    /// back.
    clock_steps: Mutex<[Duration; 2]>,
    /// When the server last started without data. `None` if its clock was stepped forward since.
    wiped_at: Mutex<Option<Duration>>,
    is_running: Watched<bool>,
    /// The time that the server takes for each command, including the calls from scripts.
    command_cost: Mutex<Duration>,
    /// The server's only thread, which the connections get in turn.
    thread: tokio::sync::Mutex<()>,
    outputs: Mutex<BTreeMap<ConnectionId, UnboundedSender<Packet>>>,
    /// The tokens whose release has failed since the ACL began to deny `GET`.
    refused_releases: Mutex<BTreeSet<String>>,
}

impl SimulatedNetwork {
    pub(crate) fn new(
        time: TrueTime,
        servers: Vec<(Settings, MachineClock)>,
        addresses: usize,
        routes: Vec<Vec<RouteState>>,
        seed: u64,
    ) -> Arc<Self> {
        let start = |(i, (settings, rate)): (usize, (Settings, MachineClock))| {
            let name = format!("s{i}");
            let began = WallTime(rate.wall_micros(Duration::ZERO)).before(INITIAL_UPTIME);
            Arc::new(SimServer {
                server: Mutex::new(Server::new(&name, settings, began)),
                name,
                time,
                clock: rate,
                clock_steps: Mutex::default(),
                wiped_at: Mutex::default(),
                is_running: Watched::new(true),
                command_cost: Mutex::default(),
                thread: tokio::sync::Mutex::default(),
                outputs: Mutex::default(),
                refused_releases: Mutex::default(),
            })
        };
        let routes = routes.into_iter();
        let routes = routes.map(|routes| routes.into_iter().map(Watched::new).collect());
        Arc::new(Self {
            time,
            servers: servers.into_iter().enumerate().map(start).collect(),
            server_by_address: Mutex::new((0..addresses).collect()),
            probes_enabled: AtomicBool::new(false),
            routes: routes.collect(),
            random: Mutex::new(StdRng::seed_from_u64(seed)),
            delivered_packets: Mutex::new(0),
            late_acquire_tokens: Mutex::default(),
        })
    }

    /// Lets clients probe addresses for a load balancer. Most runs leave this off, because a probe
    /// costs eight connections.
    pub(crate) fn enable_probes(&self) {
        self.probes_enabled.store(true, Ordering::Relaxed);
    }

    pub(crate) fn probes_enabled(&self) -> bool {
        self.probes_enabled.load(Ordering::Relaxed)
    }

    pub(crate) fn route(&self, (client, address): Path) -> &Route {
        &self.routes[client][address]
    }

    pub(crate) fn server_at(&self, address: usize) -> &Arc<SimServer> {
        &self.servers[self.server_index_at(address)]
    }

    /// Returns the index of a master that no address leads to.
    pub(crate) fn find_spare_master(&self) -> Option<usize> {
        let is_spare =
            |server: &usize| self.has_no_address(*server) && !self.servers[*server].is_replica();
        (0..self.servers.len()).find(is_spare)
    }

    /// Whether no address leads to the server.
    pub(crate) fn has_no_address(&self, server: usize) -> bool {
        !self.server_by_address.lock().unwrap().contains(&server)
    }

    pub(crate) fn server_index_at(&self, address: usize) -> usize {
        self.server_by_address.lock().unwrap()[address]
    }

    pub(crate) fn address_count(&self) -> usize {
        self.server_by_address.lock().unwrap().len()
    }

    pub(crate) fn servers(&self) -> &[Arc<SimServer>] {
        &self.servers
    }

    /// Closes the connections of the server at `address`, and routes new connections to `server`.
    pub(crate) fn disconnect_and_redirect(&self, address: usize, server: usize) {
        self.server_at(address).drop_connections();
        self.redirect(address, server);
    }

    /// Routes new connections to `address` to `server`. Existing connections stay open.
    pub(crate) fn redirect(&self, address: usize, server: usize) {
        self.server_by_address.lock().unwrap()[address] = server;
    }

    /// Returns the tokens of the acquire requests that have arrived on closed connections since the
    /// last call.
    pub(crate) fn take_late_acquire_tokens(&self) -> Vec<String> {
        std::mem::take(&mut self.late_acquire_tokens.lock().unwrap())
    }

    pub(crate) fn delivered_packets(&self) -> u64 {
        *self.delivered_packets.lock().unwrap()
    }

    pub(crate) fn time(&self) -> TrueTime {
        self.time
    }

    fn draw_delay(&self, route: &Route) -> Duration {
        let state = route.read_with(|state| *state);
        let [shortest, longest] =
            [state.delay_min, state.delay_max].map(|delay| delay.as_micros() as u64);
        let micros = self.random.lock().unwrap().random_range(shortest..=longest);
        Duration::from_micros(micros)
    }

    /// Connects a client to the server to which the address leads.
    pub(crate) async fn connect(
        self: &Arc<Self>,
        path: Path,
    ) -> Result<ClientEndpoint, NodeFailure> {
        let route = self.route(path);
        for direction in [TO_SERVER, TO_CLIENT] {
            wait_until_open(route, direction).await;
            tokio::time::sleep(self.draw_delay(route)).await;
        }
        let (_, address) = path;
        let server = Arc::clone(self.server_at(address));
        let now = server.wall_time();
        let id = server.with(|server| server.connect(now));
        let id = id.ok_or_else(|| NodeFailure::Unreachable {
            detail: "connection refused".into(),
        })?;
        let (output, outputs) = unbounded_channel();
        server.outputs.lock().unwrap().insert(id, output);
        let (to_client, from_server) = unbounded_channel();
        let (to_server, from_client) = unbounded_channel();
        tokio::spawn(Arc::clone(self).forward_to_client(path, outputs, to_client));
        let (to_socket, socket) = unbounded_channel();
        tokio::spawn(Arc::clone(self).forward_to_server(path, from_client, to_socket));
        tokio::spawn(Arc::clone(self).serve(server, id, socket, to_server.downgrade()));
        Ok(ClientEndpoint {
            to_server,
            from_server,
            read_buffer: Vec::new(),
            read_position: 0,
        })
    }

    /// Delivers the client's packets to the server in order, each after a delay. Packets in flight
    /// are delivered even after the client has closed the connection.
    async fn forward_to_server(
        self: Arc<Self>,
        path: Path,
        mut packets: UnboundedReceiver<Packet>,
        to_socket: UnboundedSender<Vec<u8>>,
    ) {
        let route = self.route(path);
        let mut last = Duration::ZERO;
        while let Some((sent, bytes)) = packets.recv().await {
            last = last.max(sent + self.draw_delay(route));
            tokio::time::sleep_until(self.time.to_instant(last)).await;
            wait_until_open(route, TO_SERVER).await;
            *self.delivered_packets.lock().unwrap() += 1;
            let _ = to_socket.send(bytes);
        }
    }

    /// Lets the server read and execute the bytes that have arrived on one connection. `client`
    /// shows whether the client still has that connection open.
    async fn serve(
        self: Arc<Self>,
        server: Arc<SimServer>,
        id: ConnectionId,
        mut socket: UnboundedReceiver<Vec<u8>>,
        client: WeakUnboundedSender<Packet>,
    ) {
        while let Some(mut unread) = socket.recv().await {
            while !unread.is_empty() {
                let _thread = server.thread.lock().await;
                server.is_running.wait_for(|is_running| *is_running).await;
                while let Ok(bytes) = socket.try_recv() {
                    unread.extend(bytes);
                }
                let bytes: Vec<u8> = unread.drain(..unread.len().min(READ_BYTES_MAX)).collect();
                if client.strong_count() == 0 {
                    let late = revived_key::tokens_in_acquire_requests(&bytes);
                    self.late_acquire_tokens.lock().unwrap().extend(late);
                }
                let busy = server.receive(id, &bytes);
                if !busy.is_zero() {
                    tokio::time::sleep(busy).await;
                }
            }
        }
        server.with(|server| server.disconnect(id));
        server.outputs.lock().unwrap().remove(&id);
    }

    /// Delivers the server's packets to the client in order, each after a delay.
    async fn forward_to_client(
        self: Arc<Self>,
        path: Path,
        mut outputs: UnboundedReceiver<Packet>,
        to_client: UnboundedSender<Vec<u8>>,
    ) {
        let route = self.route(path);
        let mut last = Duration::ZERO;
        while let Some((sent, bytes)) = outputs.recv().await {
            last = last.max(
                sent + self.draw_delay(route) + route.read_with(|state| state.extra_reply_delay),
            );
            tokio::time::sleep_until(self.time.to_instant(last)).await;
            wait_until_open(route, TO_CLIENT).await;
            if to_client.send(bytes).is_err() {
                return;
            }
        }
        // The server has closed the connection. The client notices only once the route is open.
        wait_until_open(route, TO_CLIENT).await;
    }
}

async fn wait_until_open(route: &Route, direction: usize) {
    route.wait_for(|state| state.is_open[direction]).await;
}

impl SimServer {
    /// Limits the server's capacity: from now on it takes `cost` for each command.
    pub(crate) fn set_command_cost(&self, cost: Duration) {
        *self.command_cost.lock().unwrap() = cost;
    }

    /// Runs another application's command, which keeps the server busy for `lasts`.
    pub(crate) async fn run_slow_command(&self, lasts: Duration) {
        let _thread = self.thread.lock().await;
        tokio::time::sleep(lasts).await;
    }

    pub(crate) fn crash(&self) {
        let now = self.wall_time();
        self.with(|server| server.crash(now));
        self.outputs.lock().unwrap().clear();
    }

    /// Starts a new server process. If crash faults overlap, a previous process may still be
    /// running, and its connections are closed.
    pub(crate) fn restart(&self, data: Data) {
        let now = self.wall_time();
        *self.wiped_at.lock().unwrap() = matches!(data, Data::Wiped).then(|| self.time.now());
        self.with(|server| server.restart(now, data));
        self.outputs.lock().unwrap().clear();
    }

    /// Returns how long ago the server started without data. Returns `None` if it kept its data, or
    /// if `process` is not its current process.
    pub(crate) fn time_since_wipe(&self, process: &ProcessId) -> Option<Duration> {
        let wiped_at = (*self.wiped_at.lock().unwrap())?;
        let now = self.wall_time();
        let is_running = self.with(|server| match process {
            ProcessId::Reported(run_id) => server.run_id() == &**run_id,
            // A record that exists after a wipe was written by the current process.
            ProcessId::Inferred { record_id, .. } => {
                let stored = server.field(0, b"redlock-quorum:node", b"id", now);
                stored.is_some_and(|id| id == record_id.as_bytes())
            }
        });
        is_running.then(|| self.time.now() - wiped_at)
    }

    pub(crate) fn is_replica(&self) -> bool {
        self.with(|server| server.is_replica())
    }

    /// Whether the server has refused to release the key of `token`, because its ACL denies `GET`.
    pub(crate) fn has_refused_release(&self, token: &str) -> bool {
        self.refused_releases.lock().unwrap().contains(token)
    }

    fn track_refused_releases(&self, settings: &Settings, requests: &[u8]) {
        let mut refused = self.refused_releases.lock().unwrap();
        let mut users = settings.users.values();
        if users.any(|user| user.denied.contains("get")) {
            let tokens = revived_key::tokens_in_requests(requests, is_release_script_with_get);
            refused.extend(tokens);
        } else {
            refused.clear();
        }
    }

    /// Returns which data survives a crash that loses unsynced writes. The server loses the last
    /// second, unless it syncs every write.
    pub(crate) fn data_after_power_loss(&self) -> Data {
        match self.with(|server| server.settings_mut().persistence) {
            Persistence::Always => Data::Kept,
            Persistence::EverySec | Persistence::None => Data::LostLastSecond,
        }
    }

    /// Makes this server a replica of `master`, with the data that the master had `lag` ago.
    pub(crate) fn replicate_from(&self, master: &Self, lag: Duration) {
        let now = master.wall_time();
        master.with(|master| self.with(|replica| replica.follow(master, lag, now)));
    }

    /// Deletes keys, as an operator would.
    pub(crate) fn delete_keys(&self, keys: &[String]) {
        keys.iter().for_each(|key| self.execute(&["DEL", key]));
    }

    /// Executes an operator's command, unless the server is down.
    pub(crate) fn execute(&self, command: &[&str]) {
        let request = redlock_resp::encode(command);
        let now = self.wall_time();
        self.with(|server| {
            let Some(operator) = server.connect(now) else {
                return;
            };
            server.receive(operator, &request, now);
            server.disconnect(operator);
        });
    }

    /// Returns the tokens under a lock's key: that of the exclusive holder, or those of all
    /// readers.
    pub(crate) fn holder_tokens(&self, key: &str) -> Vec<String> {
        let now = self.wall_time();
        let holders = self.with(|server| match server.text(0, key.as_bytes(), now) {
            Some(owner) => vec![owner],
            None => server.members_alive(0, key.as_bytes(), now),
        });
        to_lossy_strings(&holders)
    }

    /// Returns whether the lock's key holds unexpired readers.
    pub(crate) fn has_readers(&self, key: &str) -> bool {
        let now = self.wall_time();
        self.with(|server| !server.members_alive(0, key.as_bytes(), now).is_empty())
    }

    pub(crate) fn set_paused(&self, is_paused: bool) {
        self.is_running.set(!is_paused);
    }

    pub(crate) fn with<T>(&self, access: impl FnOnce(&mut Server) -> T) -> T {
        access(&mut self.server.lock().unwrap())
    }

    pub(crate) fn keys(&self) -> Vec<String> {
        let now = self.wall_time();
        to_lossy_strings(&self.with(|server| server.keys(0, now)))
    }

    pub(crate) fn drop_connections(&self) {
        let connections = std::mem::take(&mut *self.outputs.lock().unwrap());
        for id in connections.into_keys() {
            self.with(|server| server.disconnect(id));
        }
    }

    pub(crate) fn wall_time(&self) -> WallTime {
        let [ahead, back] = *self.clock_steps.lock().unwrap();
        let wall = WallTime(self.clock.wall_micros(self.time.now()));
        wall.after(ahead).before(back)
    }

    pub(crate) fn step_clock_forward(&self, by: Duration) {
        self.clock_steps.lock().unwrap()[0] += by;
        *self.wiped_at.lock().unwrap() = None;
    }

    pub(crate) fn step_clock_back(&self, by: Duration) {
        self.clock_steps.lock().unwrap()[1] += by;
    }

    /// Passes bytes to the server, and sends the resulting output to the connections it belongs to.
    /// Returns how long the commands take. The output leaves the server after that time.
    fn receive(&self, id: ConnectionId, bytes: &[u8]) -> Duration {
        let mut server = self.server.lock().unwrap();
        if !server.is_up() {
            return Duration::ZERO;
        }
        self.track_refused_releases(server.settings_mut(), bytes);
        let before = server.commands_run();
        server.receive(id, bytes, self.wall_time());
        trace_bytes(self.time.now(), "->", &self.name, id, bytes);
        let commands = u32::try_from(server.commands_run() - before).unwrap();
        let busy = *self.command_cost.lock().unwrap() * commands;
        let time = self.time.now() + busy;
        let ready: Vec<_> = server.with_output().collect();
        let mut outputs = self.outputs.lock().unwrap();
        for id in ready {
            let bytes = server.take_output(id);
            trace_bytes(time, "<-", &self.name, id, &bytes);
            let output = outputs.get(&id);
            let is_heard = output.is_some_and(|output| output.send((time, bytes)).is_ok());
            if !is_heard || !server.is_open(id) {
                outputs.remove(&id);
            }
        }
        busy
    }
}

fn to_lossy_strings(all: &[Vec<u8>]) -> Vec<String> {
    let text = |bytes: &Vec<u8>| String::from_utf8_lossy(bytes).into_owned();
    all.iter().map(text).collect()
}
