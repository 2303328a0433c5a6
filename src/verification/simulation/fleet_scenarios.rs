//! Scenarios with many simultaneous clients, against servers that need time to serve each of them.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use redlock_sim::{Data, Persistence, Server, Settings};

use super::HEALTHY_ROUTE;
use super::clock::{ClientEnv, MachineClock, TrueTime};
use super::network::SimulatedNetwork;
use super::sockets::Sockets;
use super::traffic_oracle::RateOracle;
use crate::types::Watched;
use crate::{Redlock, RedlockBuilder};

const CLIENTS: usize = 100;
pub(super) const NODES: usize = 3;
/// The time that a server needs for each command. With it, connecting all clients takes longer than
/// the connect timeout.
const COMMAND_COST: Duration = Duration::from_millis(1);
/// Every tenth client competes for the lock that was held before the restart.
const RIVAL_EVERY: usize = 10;
const TTL: Duration = Duration::from_secs(10);

/// A test fixture: nodes without persistence, and a network for up to [`CLIENTS`] clients.
pub(super) struct Fleet {
    pub(super) time: TrueTime,
    pub(super) network: Arc<SimulatedNetwork>,
    rate_oracle: Arc<RateOracle>,
    seed: u64,
}

impl Fleet {
    pub(super) fn new() -> Self {
        Self::with_nodes(NODES, 0)
    }

    /// `seed` determines the delays of the network, and the random numbers of the clients.
    pub(super) fn with_nodes(nodes: usize, seed: u64) -> Self {
        let time = TrueTime::start();
        let server = |_| {
            let settings = Settings {
                persistence: Persistence::None,
                ..Settings::default()
            };
            (settings, exact_clock())
        };
        let servers = (0..nodes).map(server).collect();
        let routes = vec![vec![HEALTHY_ROUTE; nodes]; CLIENTS];
        Self {
            time,
            network: SimulatedNetwork::new(time, servers, nodes, routes, seed + 1),
            rate_oracle: Arc::default(),
            seed,
        }
    }

    pub(super) fn builder() -> RedlockBuilder {
        Self::builder_for(NODES)
    }

    pub(super) fn builder_for(nodes: usize) -> RedlockBuilder {
        Redlock::builder().nodes((0..nodes).map(|node| format!("redis://n{node}")))
    }

    pub(super) async fn connect(&self, client: usize) -> Redlock {
        let builder = Self::builder_for(self.network.address_count());
        self.connect_with(client, builder).await
    }

    pub(super) async fn connect_with(&self, client: usize, builder: RedlockBuilder) -> Redlock {
        let settings = builder.settings_or_first_error().unwrap();
        let sockets = self.new_sockets(client);
        settings.connect_via(self.new_env(client), &sockets).await
    }

    pub(super) fn new_sockets(&self, client: usize) -> Sockets {
        let sendings = Arc::new(Watched::new(0));
        Sockets::new(&self.network, &self.rate_oracle, client, sendings)
    }

    pub(super) fn new_env(&self, client: usize) -> Arc<ClientEnv> {
        let seed = self.seed * CLIENTS as u64 + client as u64;
        ClientEnv::new(self.time, exact_clock(), seed)
    }

    fn restart_node(&self, node: usize) {
        let server = &self.network.servers()[node];
        server.crash();
        server.restart(Data::Kept);
    }

    /// The largest number of connections that one client has opened to one node within ten seconds.
    /// Panics if a rate limit was exceeded.
    fn take_peak_connect_count(&self) -> usize {
        let (most, wrong) = self.rate_oracle.take_results();
        assert!(wrong.is_empty(), "{wrong:?}");
        most.connects
    }
}

fn exact_clock() -> MachineClock {
    MachineClock {
        rate: 1.0,
        wall_offset_micros: 0,
    }
}

/// After a power cut, all services start at once. The nodes have lost a lock, but its holder is
/// still running. The bug: a client abandoned a busy server after a second and reconnected. As a
/// result, no client acquired a lock for half a minute, or ever.
#[tokio::test(start_paused = true)]
async fn many_clients_starting_after_all_nodes_restart_acquire_safely_and_in_time() {
    let fleet = Fleet::new();
    let holder = fleet.connect(0).await;
    let held = holder.lock("held").ttl(TTL).max_wait(TTL * 3);
    let held = held.keep_alive(false).await.unwrap();
    for node in 0..NODES {
        fleet.restart_node(node);
        fleet.network.servers()[node].set_command_cost(COMMAND_COST);
    }
    let restarted = fleet.time.now();
    let clients = join_all((1..CLIENTS).map(async |client| {
        let redlock = fleet.connect(client).await;
        let is_rival = client % RIVAL_EVERY == 0;
        let name = if is_rival {
            "held"
        } else {
            &format!("{client}")
        };
        match redlock.lock(name).max_wait(TTL * 6).await {
            Ok(guard) => {
                assert!(
                    !is_rival || !held.is_valid(),
                    "client {client} has it as well"
                );
                drop(guard);
            }
            Err(error) => panic!("client {client} has no lock: {error}"),
        }
        redlock
    }));
    let clients = clients.await;
    let lasted = fleet.time.now() - restarted;
    assert!(lasted < TTL * 6, "{lasted:?}");
    assert_eq!(fleet.take_peak_connect_count(), 1);
    drop(clients);
}

/// A flush of a majority has the longest quarantine, because the other node still names the former
/// servers. With this drift it can exceed 30 s, depending on when the client last observed the nodes.
#[tokio::test(start_paused = true)]
async fn the_default_max_wait_outlasts_the_quarantine_after_a_flush() {
    for offset in (0..5).map(|step| Duration::from_millis(500) * step) {
        let fleet = Fleet::new();
        let builder = Fleet::builder().clock_drift_factor(0.09);
        let redlock = fleet.connect_with(0, builder).await;
        redlock.ready(TTL * 6).await.unwrap();
        tokio::time::sleep(offset).await;
        for server in &fleet.network.servers()[..2] {
            server.with(Server::flush);
        }
        let locked = redlock.lock("job").await;
        assert!(locked.is_ok(), "{offset:?}: {locked:?}");
    }
}
