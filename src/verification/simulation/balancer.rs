//! Simulation of a load balancer whose single address leads to several masters: seeded runs and a
//! fixed scenario.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt as _, join_all};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::time::sleep;

use super::fleet::{Fleet, NODES};
use super::outcome::Outcome;
use super::sockets::Sockets;
use crate::config::NodeUrl;
use crate::error::NodeFailure;
use crate::group::Network;
use crate::node::{Connector, OpenedStream};
use crate::{Redlock, RedlockBuilder};

const TTL: Duration = Duration::from_secs(1);
/// Longer than the quarantine of a new node.
const QUARANTINE: Duration = Duration::from_secs(4);
/// How many clients come through the balancer at most.
const CLIENTS_MAX: usize = 5;
/// How soon a client gets the lock after the balancer has been corrected: its longest pause between
/// connections for each of three clean probes, a quarantine for another server, and the other
/// clients.
const RECOVERY_MAX: Duration = Duration::from_secs(30);

/// The masters behind the balancer, which get its connections in turn.
#[derive(Default)]
struct Backends {
    masters: Mutex<Vec<usize>>,
    connections: AtomicUsize,
}

/// The balancer as one client reaches it.
#[derive(Clone)]
struct Balancer {
    backends: Arc<Backends>,
    sockets: Sockets,
    /// How long each connection but the very first one takes longer, and the first one stalls.
    congestion: Duration,
}

impl Network for Balancer {
    fn connector(&self, _: &NodeUrl, _: Duration) -> Arc<dyn Connector> {
        Arc::new(self.clone())
    }
}

impl Connector for Balancer {
    fn connect(&self) -> BoxFuture<'_, Result<OpenedStream, NodeFailure>> {
        let number = self.backends.connections.fetch_add(1, Ordering::Relaxed);
        let masters = self.backends.masters.lock().unwrap();
        let master = self.sockets.connector_to(masters[number % masters.len()]);
        let connected = async move {
            if number == 1 {
                self.sockets.stall(0, self.congestion);
            }
            if number > 0 {
                sleep(self.congestion).await;
            }
            master.connect().await
        };
        connected.boxed()
    }

    fn probed_address(&self) -> Option<String> {
        Some("balancer".to_owned())
    }
}

fn builder(host: &str) -> RedlockBuilder {
    let builder = Redlock::builder().nodes([format!("redis://{host}")]);
    builder.ttl(TTL).max_ttl(TTL)
}

/// One seeded run. Some masters are used by their own addresses. Then clients come through a
/// balancer that has several masters, from the start or from some moment on, and at most one client
/// may hold the lock. When the balancer has one master again, every client must get the lock.
pub(super) async fn simulate(seed: u64) -> Outcome {
    let mut random = StdRng::seed_from_u64(seed);
    let crowd = Fleet::new();
    crowd.internet.enable_probes();
    let outcome = Mutex::new(Outcome::default());
    let note = |text: String| {
        let line = format!("{:>8.3} {text}", crowd.time.now().as_secs_f64());
        outcome.lock().unwrap().log.push(line);
    };
    let violation = |text: String| {
        note(format!("VIOLATION {text}"));
        outcome.lock().unwrap().violations.push(text);
    };
    for master in (0..NODES).filter(|_| random.random_bool(0.6)) {
        // A client of its own for each master, because a client's random numbers become the node's
        // id.
        let direct = builder(&format!("n{master}"));
        crowd
            .connect_with(CLIENTS_MAX + master, direct)
            .await
            .shutdown()
            .await;
        note(format!("master {master} was used by its own address"));
    }
    let backends = Arc::new(Backends::default());
    let lead_to = |masters: usize| {
        *backends.masters.lock().unwrap() = (0..masters).collect();
        note(format!("the balancer has {masters} masters"));
    };
    let several = random.random_range(2..=NODES);
    let several_after = QUARANTINE.mul_f64(random.random_range(-1.0..1.0_f64).max(0.0));
    lead_to(if several_after.is_zero() { several } else { 1 });
    let holders = AtomicUsize::new(0);
    let starts: Vec<_> = (0..random.random_range(2..=CLIENTS_MAX))
        .map(|_| QUARANTINE.mul_f64(random.random_range(-0.5..2.0_f64).max(0.0)))
        .collect();
    let corrected_at = crowd.time.now() + QUARANTINE * 4;
    let clients = starts.into_iter().enumerate().map(async |(client, start)| {
        sleep(start).await;
        let balancer = Balancer {
            backends: Arc::clone(&backends),
            sockets: crowd.sockets(client),
            congestion: Duration::ZERO,
        };
        let settings = builder("balancer").validate().unwrap();
        let redlock = settings.connect_via(crowd.ambient(client), &balancer).await;
        loop {
            let is_corrected = corrected_at <= crowd.time.now();
            let max_wait = if is_corrected { RECOVERY_MAX } else { TTL };
            match redlock.lock("job").max_wait(max_wait).await {
                Ok(_guard) => {
                    note(format!("client {client} has the lock"));
                    outcome.lock().unwrap().leases += 1;
                    if holders.fetch_add(1, Ordering::Relaxed) > 0 {
                        violation(format!("client {client} and another one hold the lock"));
                    }
                    sleep(TTL / 2).await;
                    holders.fetch_sub(1, Ordering::Relaxed);
                }
                Err(error) if is_corrected => violation(format!("client {client}: {error}")),
                Err(_) => {}
            }
            if is_corrected {
                return redlock.shutdown().await;
            }
        }
    });
    let operator = async {
        sleep(several_after).await;
        lead_to(several);
        tokio::time::sleep_until(crowd.time.at(corrected_at)).await;
        lead_to(1);
    };
    tokio::join!(biased; join_all(clients), operator);
    let mut outcome = outcome.into_inner().unwrap();
    outcome.count("balancer with several masters", 1);
    outcome.lasted = crowd.time.now();
    outcome
}

/// The bug: the first of a thousand clients connected at once, and gave up the looks that came
/// behind all other clients. It then had the vote of one master, and the others waited for two
/// seconds before the next one looked.
#[tokio::test(start_paused = true)]
async fn looks_are_awaited_while_the_first_connection_is_as_slow() {
    // Longer than the connect timeout, and shorter than the handshake timeout.
    const BUSY: Duration = Duration::from_millis(1800);
    let crowd = Fleet::new();
    let balancer = Balancer {
        backends: Arc::default(),
        sockets: crowd.sockets(0),
        congestion: BUSY,
    };
    *balancer.backends.masters.lock().unwrap() = vec![0, 1];
    let one = Redlock::builder().nodes(["redis://n0"]).validate().unwrap();
    let redlock = one.connect_via(crowd.ambient(0), &balancer).await;
    while redlock.nodes()[0].failure() != Some(&NodeFailure::SeveralMasters) {
        assert!(!redlock.nodes()[0].is_connected());
        assert!(crowd.time.now() < BUSY * 2, "{redlock:?}");
        sleep(BUSY / 100).await;
    }
}
