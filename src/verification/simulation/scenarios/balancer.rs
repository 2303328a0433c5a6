//! Simulation of a load balancer whose single address leads to several masters: seeded runs and a
//! fixed scenario.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt as _, join_all};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::time::sleep;

use crate::config::NodeUrl;
use crate::error::NodeFailure;
use crate::group::Network;
use crate::node::{Accepted, Connector};
use crate::verification::simulation::rig::fleet::{Fleet, NODES};
use crate::verification::simulation::rig::outcome::Outcome;
use crate::verification::simulation::rig::sockets::Sockets;
use crate::{Redlock, RedlockBuilder};

const TTL: Duration = Duration::from_secs(1);
/// Longer than the quarantine of a new node.
const PAST_QUARANTINE: Duration = Duration::from_secs(4);
/// The maximum number of clients that connect through the balancer.
const CLIENTS_MAX: usize = 5;
/// The time within which a client must acquire the lock once the balancer leads to a single master
/// again. It allows for three probes that find one master, each after the longest reconnect
/// backoff. It also covers the quarantine of a replaced server, and the time in which other clients
/// hold the lock.
const RECOVERY_MAX: Duration = Duration::from_secs(30);

/// The masters behind the balancer, which receive its connections round-robin.
#[derive(Default)]
struct Backends {
    masters: Mutex<Vec<usize>>,
    connection_count: AtomicUsize,
}

/// One client's view of the balancer.
#[derive(Clone)]
struct Balancer {
    backends: Arc<Backends>,
    sockets: Sockets,
    /// The simulated congestion: each connection after the first takes this much longer to open.
    /// When the second connection is opened, the first one also stalls for this long.
    congestion: Duration,
}

impl Network for Balancer {
    fn connector(&self, _: &NodeUrl, _: Duration) -> Arc<dyn Connector> {
        Arc::new(self.clone())
    }
}

impl Connector for Balancer {
    fn connect(&self) -> BoxFuture<'_, Result<Accepted, NodeFailure>> {
        let number = self
            .backends
            .connection_count
            .fetch_add(1, Ordering::Relaxed);
        let masters = self.backends.masters.lock().unwrap();
        let master = self.sockets.connector_to(masters[number % masters.len()]);
        let connected = async move {
            if number == 1 {
                self.sockets.stall_connections(0, self.congestion);
            }
            if number > 0 {
                sleep(self.congestion).await;
            }
            master.connect().await
        };
        connected.boxed()
    }

    fn address_to_probe(&self) -> Option<String> {
        Some("balancer".to_owned())
    }
}

fn builder_for_host(host: &str) -> RedlockBuilder {
    let builder = Redlock::builder().nodes([format!("redis://{host}")]);
    builder.ttl(TTL).max_ttl(TTL)
}

/// Runs one seed. First, some masters are used directly, by their own addresses. Then clients
/// connect through a balancer that leads to several masters, either from the start or from a random
/// moment on. At most one client may hold the lock at a time. Once the balancer leads to a single
/// master again, every client must acquire the lock.
pub(crate) async fn simulate(seed: u64) -> Outcome {
    let mut random = StdRng::seed_from_u64(seed);
    let fleet = Fleet::new();
    fleet.network.enable_probes();
    let outcome = Mutex::new(Outcome::default());
    let note = |text: String| {
        let line = format!("{:>8.3} {text}", fleet.time.now().as_secs_f64());
        outcome.lock().unwrap().log.push(line);
    };
    let violation = |text: String| {
        note(format!("VIOLATION {text}"));
        outcome.lock().unwrap().violations.push(text);
    };
    for master in (0..NODES).filter(|_| random.random_bool(0.6)) {
        // Use a different client for each master, so that the masters get different node ids. A
        // node's id comes from the random numbers of the first client that connects to it.
        let direct = builder_for_host(&format!("n{master}"));
        fleet
            .connect_with(CLIENTS_MAX + master, direct)
            .await
            .shutdown()
            .await;
        note(format!("master {master} was used by its own address"));
    }
    let backends = Arc::new(Backends::default());
    let set_master_count = |masters: usize| {
        *backends.masters.lock().unwrap() = (0..masters).collect();
        note(format!("the balancer has {masters} masters"));
    };
    let several = random.random_range(2..=NODES);
    let misconfigured_after = PAST_QUARANTINE.mul_f64(random.random_range(-1.0..1.0_f64).max(0.0));
    set_master_count(if misconfigured_after.is_zero() {
        several
    } else {
        1
    });
    let holders = AtomicUsize::new(0);
    let starts: Vec<_> = (0..random.random_range(2..=CLIENTS_MAX))
        .map(|_| PAST_QUARANTINE.mul_f64(random.random_range(-0.5..2.0_f64).max(0.0)))
        .collect();
    let corrected_at = fleet.time.now() + PAST_QUARANTINE * 4;
    let clients = starts.into_iter().enumerate().map(async |(client, start)| {
        sleep(start).await;
        let balancer = Balancer {
            backends: Arc::clone(&backends),
            sockets: fleet.new_sockets(client),
            congestion: Duration::ZERO,
        };
        let settings = builder_for_host("balancer")
            .settings_or_first_error()
            .unwrap();
        let redlock = settings.connect_via(fleet.new_env(client), &balancer).await;
        loop {
            let is_corrected = corrected_at <= fleet.time.now();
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
        sleep(misconfigured_after).await;
        set_master_count(several);
        tokio::time::sleep_until(fleet.time.to_instant(corrected_at)).await;
        set_master_count(1);
    };
    tokio::join!(biased; join_all(clients), operator);
    let mut outcome = outcome.into_inner().unwrap();
    outcome.add_to_counter("balancer with several masters", 1);
    outcome.simulated_time = fleet.time.now();
    outcome
}

/// A client must wait for its load-balancer probe even if the probe's connections are slow.
///
/// The bug: the first of a thousand clients connected immediately, but its probe connections queued
/// behind all other clients, so it abandoned the probe. It then counted the vote of one of the
/// masters. The other clients waited for two seconds before the next one probed.
#[tokio::test(start_paused = true)]
async fn a_slow_load_balancer_with_several_masters_is_detected_and_never_used() {
    // Longer than the connect timeout, and shorter than the handshake timeout.
    const BUSY: Duration = Duration::from_millis(1800);
    let fleet = Fleet::new();
    let balancer = Balancer {
        backends: Arc::default(),
        sockets: fleet.new_sockets(0),
        congestion: BUSY,
    };
    *balancer.backends.masters.lock().unwrap() = vec![0, 1];
    let one = Redlock::builder()
        .nodes(["redis://n0"])
        .settings_or_first_error()
        .unwrap();
    let redlock = one.connect_via(fleet.new_env(0), &balancer).await;
    while redlock.nodes()[0].failure() != Some(&NodeFailure::SeveralMasters) {
        assert!(!redlock.nodes()[0].is_connected());
        assert!(fleet.time.now() < BUSY * 2, "{redlock:?}");
        sleep(BUSY / 100).await;
    }
}
