//! The fixture of most scenarios: nodes, a network, and clients that connect to them.

use std::sync::Arc;

use redlock_sim::{Data, Persistence, Settings};

use super::clock::{ClientEnv, MachineClock, TrueTime};
use super::network::SimulatedNetwork;
use super::sockets::Sockets;
use crate::types::Watched;
use crate::verification::simulation::HEALTHY_ROUTE;
use crate::verification::simulation::oracles::traffic::RateOracle;
use crate::{Redlock, RedlockBuilder};

pub(crate) const CLIENTS: usize = 100;
pub(crate) const NODES: usize = 3;

/// A test fixture: nodes without persistence, and a network for up to [`CLIENTS`] clients.
pub(crate) struct Fleet {
    pub(crate) time: TrueTime,
    pub(crate) network: Arc<SimulatedNetwork>,
    rate_oracle: Arc<RateOracle>,
    seed: u64,
}

impl Fleet {
    pub(crate) fn new() -> Self {
        Self::with_nodes(NODES, 0)
    }

    /// `seed` determines the delays of the network, and the random numbers of the clients.
    pub(crate) fn with_nodes(nodes: usize, seed: u64) -> Self {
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

    pub(crate) fn builder() -> RedlockBuilder {
        Self::builder_for(NODES)
    }

    pub(crate) fn builder_for(nodes: usize) -> RedlockBuilder {
        Redlock::builder().nodes((0..nodes).map(|node| format!("redis://n{node}")))
    }

    pub(crate) async fn connect(&self, client: usize) -> Redlock {
        let builder = Self::builder_for(self.network.address_count());
        self.connect_with(client, builder).await
    }

    pub(crate) async fn connect_with(&self, client: usize, builder: RedlockBuilder) -> Redlock {
        let settings = builder.settings_or_first_error().unwrap();
        let sockets = self.new_sockets(client);
        settings.connect_via(self.new_env(client), &sockets).await
    }

    pub(crate) fn new_sockets(&self, client: usize) -> Sockets {
        let sendings = Arc::new(Watched::new(0));
        Sockets::new(&self.network, &self.rate_oracle, client, sendings)
    }

    pub(crate) fn new_env(&self, client: usize) -> Arc<ClientEnv> {
        let seed = self.seed * CLIENTS as u64 + client as u64;
        ClientEnv::new(self.time, exact_clock(), seed)
    }

    pub(crate) fn restart_node(&self, node: usize) {
        let server = &self.network.servers()[node];
        server.crash();
        server.restart(Data::Kept);
    }

    /// The largest number of connections that one client has opened to one node within ten seconds.
    /// Panics if a rate limit was exceeded.
    pub(crate) fn take_peak_connect_count(&self) -> usize {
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
