//! Simulation of rolling restarts: nodes without persistence restart one after the other, some
//! seconds apart. A lock whose key is on a quorum must not be lost, and no other client may acquire
//! it.
//!
//! 20,000 seeds:
//! `SIM_SEEDS=20000 cargo test --profile sim --lib simulation::restarts -- --nocapture`

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use redlock_sim::{Data, Persistence, Settings};
use tokio::time::{sleep, timeout};

use super::clock::ClientEnv;
use super::locks::{self, KEYS, Kind, Terms};
use super::network::SimulatedNetwork;
use super::oracle::{Exclusion, Oracle, Process};
use super::outcome::Outcome;
use super::rate_limits::RateOracle;
use super::sockets::Sockets;
use super::tests::number;
use super::{CALM_WIRE, ClockRateSpread, LOOK_EVERY, RESOURCES, TrueTime, rate};
use crate::Redlock;
use crate::protocol::Retry;
use crate::types::Published;

const CLIENTS: usize = 2;
/// The share of runs with five nodes instead of three.
const FIVE_NODES_SHARE: f64 = 0.2;
const RESTARTS: usize = 4;
/// The time between two restarts.
const APART: Range<u64> = 5_000..12_000;
const DOWN: Range<u64> = 5..1_000;
/// A node that has restarted without data votes again after about 9 s. A shorter lease might expire
/// before then.
const TTL: Range<u64> = 10_000..20_000;
const HOLDS: Range<u64> = 10_000..120_000;
/// Long enough to outlast any restart.
const MAX_WAIT: Duration = Duration::from_secs(30);

/// How many seeds `make test` runs.
const SEEDS: u64 = 10;

#[test]
fn no_lock_is_lost_whose_key_a_quorum_has() {
    let from = number("SIM_FROM").unwrap_or(0);
    let seeds = number("SIM_SEEDS").unwrap_or(SEEDS);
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
        (settings, rate(&mut random, ClockRateSpread::Edges))
    };
    let servers = (0..nodes).map(volatile).collect();
    // The additional machine is the operator's.
    let routes = vec![vec![CALM_WIRE; nodes]; CLIENTS + 1];
    let internet = SimulatedNetwork::new(time, servers, nodes, routes, random.random());
    let oracle = Oracle::new(Arc::clone(&internet), Exclusion::Promised, nodes / 2);
    let checker = tokio::spawn({
        let oracle = Arc::clone(&oracle);
        async move {
            loop {
                sleep(LOOK_EVERY).await;
                oracle.look();
            }
        }
    });
    let mut client = |client| {
        let ambient = ClientEnv::new(
            time,
            rate(&mut random, ClockRateSpread::Edges),
            random.random(),
        );
        let process = Process {
            client,
            number: 0,
            ambient,
        };
        let random = StdRng::seed_from_u64(random.random());
        let client = Client {
            process,
            internet: Arc::clone(&internet),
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
        .map(|(client, random)| tokio::spawn(client.live(random)))
        .collect();
    for _ in 0..RESTARTS {
        sleep(drawn(&mut random, APART)).await;
        let node = random.random_range(0..nodes);
        oracle.note(&format!(
            "node {node} restarts, and has forgotten everything"
        ));
        let server = internet.server_at(node);
        server.crash();
        sleep(drawn(&mut random, DOWN)).await;
        server.restart(Data::Wiped);
    }
    sleep(drawn(&mut random, APART)).await;
    clients.iter().for_each(tokio::task::JoinHandle::abort);
    checker.abort();
    oracle.outcome()
}

fn drawn(random: &mut StdRng, range: Range<u64>) -> Duration {
    Duration::from_millis(random.random_range(range))
}

struct Client {
    process: Process,
    internet: Arc<SimulatedNetwork>,
    oracle: Arc<Oracle>,
}

impl Client {
    async fn connect(&self) -> Redlock {
        let nodes = (0..self.internet.addresses()).map(|node| format!("redis://n{node}"));
        let builder = Redlock::builder().nodes(nodes).owner(self.process.owner());
        let settings = builder.validate().unwrap();
        let sockets = Sockets::new(
            &self.internet,
            &Arc::new(RateOracle::default()),
            self.process.client,
            Arc::new(Published::new(0)),
        );
        let ambient = Arc::<ClientEnv>::clone(&self.process.ambient);
        settings.connect_via(ambient, &sockets).await
    }

    /// Connects, and then acquires all locks repeatedly, with one concurrent loop per lock.
    async fn live(self, mut random: StdRng) {
        let redlock = self.connect().await;
        let work = RESOURCES.map(|name| {
            let random = StdRng::seed_from_u64(random.random());
            self.work(&redlock, name, random)
        });
        join_all(work).await;
    }

    async fn work(&self, redlock: &Redlock, name: &str, mut random: StdRng) {
        let Self {
            process, oracle, ..
        } = self;
        loop {
            let terms = Terms {
                max_wait: MAX_WAIT,
                ttl: drawn(&mut random, TTL),
                keep_alive: true,
                retry: Retry::default(),
                max_hold: None,
                tries: false,
            };
            let wait = oracle.start_wait(Kind::Mutex, name);
            let Ok(locked) = locks::lock(redlock, Kind::Mutex, name, terms).await else {
                continue;
            };
            let holding = oracle.handle_acquired(process, Kind::Mutex, &wait, locked);
            drop(wait);
            let token = holding.guard().token().to_owned();
            let lost = timeout(drawn(&mut random, HOLDS), holding.guard().lost()).await;
            if let Ok(loss) = lost {
                oracle.with_outcome(|outcome| outcome.count("losses", 1));
                let keepers = self.keepers(&token);
                let text = format!("{token} has lost {name}, which {keepers} nodes have: {loss}");
                if keepers > self.internet.addresses() / 2 {
                    oracle.violation(&text);
                } else {
                    oracle.note(&text);
                }
            }
            holding.release().await;
        }
    }

    /// Returns how many nodes have a key with this token. Just after a loss, the releases are still
    /// in flight, so the count shows the state at the time of the loss.
    fn keepers(&self, token: &str) -> usize {
        let servers = self.internet.servers().iter();
        let has_key = |key: &String, server: &super::network::SimServer| {
            server.holders(key).iter().any(|holder| holder == token)
        };
        let keepers = servers.filter(|server| KEYS.iter().any(|key| has_key(key, server)));
        keepers.count()
    }
}
