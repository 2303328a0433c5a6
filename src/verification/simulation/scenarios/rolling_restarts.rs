//! Simulation of rolling restarts: nodes without persistence restart one after the other, some
//! seconds apart. A lock whose key is on a quorum must not be lost, and no other client may acquire
//! it.
//!
//! 20,000 seeds:
//! `SIM_SEEDS=20000 cargo test --release --lib simulation::rolling_restarts -- --nocapture`

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use redlock_sim::{Data, Persistence, Settings};
use tokio::time::{sleep, timeout};

use crate::Redlock;
use crate::Retry;
use crate::types::Watched;
use crate::verification::simulation::oracles::safety::{Exclusion, Oracle, Process};
use crate::verification::simulation::oracles::traffic::RateOracle;
use crate::verification::simulation::rig::clock::ClientEnv;
use crate::verification::simulation::rig::locks::{self, AcquireOptions, LOCK_KEYS, LockKind};
use crate::verification::simulation::rig::network::SimulatedNetwork;
use crate::verification::simulation::rig::outcome::Outcome;
use crate::verification::simulation::rig::sockets::Sockets;
use crate::verification::simulation::tests::number_from_env;
use crate::verification::simulation::{
    CHECK_INTERVAL, ClockRateSpread, HEALTHY_ROUTE, RESOURCES, TrueTime, draw_clock,
};

const CLIENTS: usize = 2;
/// The share of runs with five nodes instead of three.
const FIVE_NODES_SHARE: f64 = 0.2;
const RESTARTS: usize = 4;
/// The time between two restarts.
const RESTART_INTERVAL_MS: Range<u64> = 5_000..12_000;
const DOWNTIME_MS: Range<u64> = 5..1_000;
/// The TTLs of the leases. A node that restarts without data votes again after about 9 s. The TTLs
/// are longer than that, because a shorter lease might expire before the node votes.
const TTL_MS: Range<u64> = 10_000..20_000;
const HOLD_TIME_MS: Range<u64> = 10_000..120_000;
/// Long enough to outlast any restart.
const MAX_WAIT: Duration = Duration::from_secs(30);

/// How many seeds `make test` runs.
const SEEDS: u64 = 10;

#[test]
fn a_lock_survives_while_a_quorum_has_its_key() {
    let from = number_from_env("SIM_FROM").unwrap_or(0);
    let seeds = number_from_env("SIM_SEEDS").unwrap_or(SEEDS);
    let mut leases = 0;
    let mut losses = 0;
    for seed in from..from + seeds {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_time()
            .start_paused(true)
            .build()
            .unwrap();
        let outcome = runtime.block_on(simulate(seed));
        let story = outcome.log.join("\n");
        let violations = outcome.violations;
        assert!(
            violations.is_empty(),
            "{story}\nseed {seed}: {violations:#?}"
        );
        leases += outcome.leases;
        losses += outcome.counts.get("losses").copied().unwrap_or(0);
    }
    println!("{seeds} seeds: {leases} locks, {losses} lost, whose keys no quorum had");
    assert!(leases >= seeds, "{leases} locks");
}

async fn simulate(seed: u64) -> Outcome {
    let mut random = StdRng::seed_from_u64(seed);
    let time = TrueTime::start();
    let nodes = if random.random_bool(FIVE_NODES_SHARE) {
        5
    } else {
        3
    };
    let volatile = |_| {
        let settings = Settings {
            persistence: Persistence::None,
            ..Settings::default()
        };
        (settings, draw_clock(&mut random, ClockRateSpread::Extremes))
    };
    let servers = (0..nodes).map(volatile).collect();
    // The additional machine is the operator's.
    let routes = vec![vec![HEALTHY_ROUTE; nodes]; CLIENTS + 1];
    let network = SimulatedNetwork::new(time, servers, nodes, routes, random.random());
    let oracle = Oracle::new(Arc::clone(&network), Exclusion::Promised, nodes / 2);
    let checker = tokio::spawn({
        let oracle = Arc::clone(&oracle);
        async move {
            loop {
                sleep(CHECK_INTERVAL).await;
                oracle.check_leases();
            }
        }
    });
    let mut client = |client| {
        let env = ClientEnv::new(
            time,
            draw_clock(&mut random, ClockRateSpread::Extremes),
            random.random(),
        );
        let process = Process {
            client,
            number: 0,
            env,
        };
        let random = StdRng::seed_from_u64(random.random());
        let client = Client {
            process,
            network: Arc::clone(&network),
            oracle: Arc::clone(&oracle),
        };
        (client, random)
    };
    let (operator, _) = client(CLIENTS);
    let operator = operator.connect().await;
    operator.dangerous_declare_new().await;
    operator.shutdown().await;
    let clients = (0..CLIENTS).map(client);
    let clients: Vec<_> = clients
        .map(|(client, random)| tokio::spawn(client.run(random)))
        .collect();
    for _ in 0..RESTARTS {
        sleep(draw_duration(&mut random, RESTART_INTERVAL_MS)).await;
        let node = random.random_range(0..nodes);
        oracle.log(&format!(
            "node {node} restarts, and has forgotten everything"
        ));
        let server = network.server_at(node);
        server.crash();
        sleep(draw_duration(&mut random, DOWNTIME_MS)).await;
        server.restart(Data::Wiped);
    }
    sleep(draw_duration(&mut random, RESTART_INTERVAL_MS)).await;
    clients.iter().for_each(tokio::task::JoinHandle::abort);
    checker.abort();
    oracle.take_outcome()
}

fn draw_duration(random: &mut StdRng, range: Range<u64>) -> Duration {
    Duration::from_millis(random.random_range(range))
}

struct Client {
    process: Process,
    network: Arc<SimulatedNetwork>,
    oracle: Arc<Oracle>,
}

impl Client {
    async fn connect(&self) -> Redlock {
        let nodes = (0..self.network.address_count()).map(|node| format!("redis://n{node}"));
        let builder = Redlock::builder()
            .nodes(nodes)
            .owner(self.process.owner_label());
        let settings = builder.settings_or_first_error().unwrap();
        let sockets = Sockets::new(
            &self.network,
            &Arc::new(RateOracle::default()),
            self.process.client,
            Arc::new(Watched::new(0)),
        );
        let env = Arc::<ClientEnv>::clone(&self.process.env);
        settings.connect_via(env, &sockets).await
    }

    /// Connects, and then acquires all locks repeatedly, with one concurrent loop per lock.
    async fn run(self, mut random: StdRng) {
        let redlock = self.connect().await;
        let work = RESOURCES.map(|name| {
            let random = StdRng::seed_from_u64(random.random());
            self.acquire_and_hold_repeatedly(&redlock, name, random)
        });
        join_all(work).await;
    }

    async fn acquire_and_hold_repeatedly(&self, redlock: &Redlock, name: &str, mut random: StdRng) {
        let Self {
            process, oracle, ..
        } = self;
        loop {
            let options = AcquireOptions {
                max_wait: MAX_WAIT,
                ttl: draw_duration(&mut random, TTL_MS),
                keep_alive: true,
                retry: Retry::default(),
                max_hold: None,
                is_single_attempt: false,
            };
            let wait = oracle.start_wait(LockKind::Mutex, name);
            let Ok(locked) = locks::acquire(redlock, LockKind::Mutex, name, options).await else {
                continue;
            };
            let holding = oracle.handle_acquired(process, LockKind::Mutex, &wait, locked);
            drop(wait);
            let token = holding.guard().token().to_owned();
            let lost = timeout(
                draw_duration(&mut random, HOLD_TIME_MS),
                holding.guard().lost(),
            )
            .await;
            if let Ok(loss) = lost {
                oracle.with_outcome(|outcome| outcome.add_to_counter("losses", 1));
                let with_key = self.count_nodes_with_key(&token);
                let text = format!("{token} has lost {name}, which {with_key} nodes have: {loss}");
                if with_key > self.network.address_count() / 2 {
                    oracle.report_violation(&text);
                } else {
                    oracle.log(&text);
                }
            }
            holding.release().await;
        }
    }

    /// Returns how many nodes have a key with this token. Just after a lease is lost, its releases
    /// are still in flight, so the count shows the state at the time of the loss.
    fn count_nodes_with_key(&self, token: &str) -> usize {
        let servers = self.network.servers().iter();
        let has_key =
            |key: &String, server: &crate::verification::simulation::rig::network::SimServer| {
                server
                    .holder_tokens(key)
                    .iter()
                    .any(|holder| holder == token)
            };
        let with_key = servers.filter(|server| LOCK_KEYS.iter().any(|key| has_key(key, server)));
        with_key.count()
    }
}
