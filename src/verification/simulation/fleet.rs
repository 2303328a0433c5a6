//! Scenarios with many simultaneous clients, against servers that need time to serve each of them.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use redlock_sim::{Data, Persistence, Settings};

use super::CALM_WIRE;
use super::clock::{ClientEnv, MachineClock, TrueTime};
use super::network::SimulatedNetwork;
use super::rate_limits::RateOracle;
use super::sockets::Sockets;
use crate::types::Published;
use crate::{Redlock, RedlockBuilder};

const CLIENTS: usize = 100;
pub(super) const NODES: usize = 3;
/// The time that a server needs for each packet from a client. With it, connecting all clients
/// takes longer than the connect timeout.
const WORK: Duration = Duration::from_millis(3);
/// Every tenth client competes for the lock that was held before the restart.
const RIVALS: usize = 10;
const TTL: Duration = Duration::from_secs(10);

/// A test fixture: three nodes without persistence, and a network for up to [`CLIENTS`] clients.
pub(super) struct Fleet {
    pub(super) time: TrueTime,
    pub(super) internet: Arc<SimulatedNetwork>,
    storms: Arc<RateOracle>,
}

impl Fleet {
    pub(super) fn new() -> Self {
        let time = TrueTime::start();
        let server = |_| {
            let settings = Settings {
                persistence: Persistence::None,
                ..Settings::default()
            };
            (settings, exact())
        };
        let servers = (0..NODES).map(server).collect();
        let wires = vec![vec![CALM_WIRE; NODES]; CLIENTS];
        Self {
            time,
            internet: SimulatedNetwork::new(time, servers, NODES, wires, 1),
            storms: Arc::default(),
        }
    }

    pub(super) fn builder() -> RedlockBuilder {
        Redlock::builder().nodes((0..NODES).map(|node| format!("redis://n{node}")))
    }

    pub(super) async fn connect(&self, client: usize) -> Redlock {
        self.connect_with(client, Self::builder()).await
    }

    pub(super) async fn connect_with(&self, client: usize, builder: RedlockBuilder) -> Redlock {
        let settings = builder.validate().unwrap();
        let sockets = self.sockets(client);
        settings.connect_via(self.ambient(client), &sockets).await
    }

    pub(super) fn sockets(&self, client: usize) -> Sockets {
        let sendings = Arc::new(Published::new(0));
        Sockets::new(&self.internet, &self.storms, client, sendings)
    }

    pub(super) fn ambient(&self, client: usize) -> Arc<ClientEnv> {
        ClientEnv::new(self.time, exact(), client as u64)
    }

    fn restart(&self, node: usize) {
        let server = &self.internet.servers()[node];
        server.crash();
        server.restart(Data::Kept);
    }

    /// The largest number of connections that one client has opened to one node within ten seconds.
    /// Panics if a rate limit was exceeded.
    fn connects(&self) -> usize {
        let (most, wrong) = self.storms.take();
        assert!(wrong.is_empty(), "{wrong:?}");
        most.connects
    }
}

fn exact() -> MachineClock {
    MachineClock {
        rate: 1.0,
        wall_offset_micros: 0,
    }
}

/// After a power cut, the nodes have lost a lock whose holder is still running, and all services
/// start at once. The bug: a client abandoned a busy server after a second and reconnected, so that
/// no client acquired a lock for half a minute, or at all.
#[tokio::test(start_paused = true)]
async fn many_clients_start_at_servers_that_have_just_restarted() {
    let fleet = Fleet::new();
    let holder = fleet.connect(0).await;
    let held = holder.lock("held").ttl(TTL).max_wait(TTL * 3);
    let held = held.keep_alive(false).await.unwrap();
    for node in 0..NODES {
        fleet.restart(node);
        fleet.internet.servers()[node].work_for(WORK);
    }
    let restarted = fleet.time.now();
    let clients = join_all((1..CLIENTS).map(async |client| {
        let redlock = fleet.connect(client).await;
        let is_rival = client % RIVALS == 0;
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
    assert_eq!(fleet.connects(), 1);
    drop(clients);
}
