//! Scenarios in which connections are closed, or are slow or hang during the handshake.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use futures::future::{AbortHandle, BoxFuture, FutureExt as _, abortable};
use redlock_sim::{Data, Version};
use tokio::io::{AsyncWriteExt as _, duplex};
use tokio::time::sleep;

use crate::config::NodeUrl;
use crate::error::NodeFailure;
use crate::group::Network;
use crate::node::{Accepted, Connector};
use crate::types::{Env, Moment, NodeId, Timer};
use crate::verification::simulation::rig::fleet::{Fleet, NODES};
use crate::verification::simulation::rig::network::SimulatedNetwork;
use crate::{Drained, Login, Redlock};

const SECOND: Duration = Duration::from_secs(1);
/// Longer than the quarantine of new nodes.
const READY_TIMEOUT: Duration = Duration::from_secs(30);

/// A cloud provider closes all connections at once, because their access tokens expire together.
/// The bug: every `try_lock` failed until the client had reconnected.
#[tokio::test(start_paused = true)]
async fn try_lock_waits_for_reconnects_that_are_under_way() {
    let fleet = Fleet::new();
    let provider = |_| async {
        sleep(SECOND / 10).await;
        Ok::<_, String>(Login::without_expiry(None, None))
    };
    let redlock = fleet
        .connect_with(0, Fleet::builder().credentials(provider))
        .await;
    redlock.ready(READY_TIMEOUT).await.unwrap();
    // The connections are closed before the request, while it is in flight, and after its reply.
    for close_after in (0..8).map(Duration::from_millis) {
        sleep(SECOND * 6).await;
        let trying = async {
            sleep(Duration::from_millis(4)).await;
            redlock.try_lock(format!("{close_after:?}")).await
        };
        let closing = async {
            sleep(close_after).await;
            for server in fleet.network.servers() {
                server.drop_connections();
            }
        };
        let (tried, ()) = tokio::join!(biased; trying, closing);
        assert!(tried.is_ok(), "{close_after:?}: {tried:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn try_lock_does_not_wait_for_nodes_that_refuse_connections() {
    let fleet = Fleet::new();
    let redlock = fleet.connect(0).await;
    redlock.ready(READY_TIMEOUT).await.unwrap();
    for server in fleet.network.servers() {
        server.crash();
    }
    let began = fleet.time.now();
    assert!(redlock.try_lock("job").await.is_err());
    let node_timeout = redlock.coordinator.settings().node_timeout();
    assert!(fleet.time.now() - began < node_timeout / 4);
}

/// The first node starts just after a failed connection attempt, and the second stops at once.
#[tokio::test(start_paused = true)]
async fn only_the_loss_of_a_steady_connection_ends_the_backoff_of_another_node() {
    for is_steady in [true, false] {
        let fleet = Fleet::new();
        let redlock = fleet.connect(0).await;
        let servers = fleet.network.servers();
        servers[0].crash();
        sleep(SECOND * 6).await;
        if !is_steady {
            servers[1].drop_connections();
            sleep(SECOND).await;
        }
        let first = redlock.coordinator.nodes.node(NodeId(0));
        first.wait_for_state_change().await;
        servers[0].restart(Data::Kept);
        servers[1].crash();
        sleep(SECOND / 4).await;
        assert_eq!(redlock.nodes()[0].is_connected(), is_steady);
    }
}

/// The server at an address accepts connections and never answers. Later the address leads to a
/// healthy server, while the old connection stays open. The bug: the client waited for 30 s.
#[tokio::test(start_paused = true)]
async fn a_hung_server_is_abandoned_when_its_address_has_moved() {
    // The longest handshake timeout plus the longest reconnect backoff.
    let longest = SECOND * (4 + 3);
    for (hangs_for, within) in [(SECOND * 4, SECOND * 3), (SECOND * 60, longest)] {
        let fleet = Fleet::new();
        fleet.network.servers()[0].set_paused(true);
        let one = Redlock::builder().nodes(["redis://n0"]);
        let (redlock, ()) = tokio::join!(biased; fleet.connect_with(0, one), sleep(hangs_for));
        fleet.network.redirect(0, NODES - 1);
        sleep(within).await;
        assert!(redlock.nodes()[0].is_connected(), "{redlock:?}");
    }
}

/// Tokens are valid for an hour. The provider then fails, hangs, returns the old token twice, and
/// only then has a new one. All that happens before the expiry, and no lock notices.
#[tokio::test(start_paused = true)]
async fn expiring_credentials_are_replaced_in_time_although_the_provider_fails() {
    const HOUR: Duration = Duration::from_hours(1);
    let fleet = Fleet::new();
    let clock = fleet.new_env(0);
    let began = SystemTime::UNIX_EPOCH + Duration::from_micros(clock.wall_micros());
    let calls = Arc::new(Mutex::new(Vec::new()));
    let provider = {
        let calls = Arc::clone(&calls);
        move |_| {
            let now = SystemTime::UNIX_EPOCH + Duration::from_micros(clock.wall_micros());
            let mut calls = calls.lock().unwrap();
            calls.push(now.duration_since(began).unwrap().as_secs() / 60);
            let call = calls.len();
            async move {
                match call {
                    2 => Err("unavailable"),
                    3 => std::future::pending().await,
                    1 | 4 | 5 => Ok(Login::new("old").expires_at(began + HOUR)),
                    _ => Ok(Login::new("new").expires_at(now + HOUR)),
                }
            }
        }
    };
    let one = Redlock::builder().nodes(["redis://n0"]);
    let redlock = fleet.connect_with(0, one.credentials(provider)).await;
    redlock.ready(READY_TIMEOUT).await.unwrap();
    let guard = redlock.lock("job").await.unwrap();
    sleep(HOUR * 3 / 2).await;
    assert!(guard.is_valid());
    assert_eq!(*calls.lock().unwrap(), [0, 30, 45, 52, 56, 58, 88]);
}

/// The provider returns only refused tokens after the first. The server is busy, so it reads each
/// `AUTH` behind other commands, and Redis 8 then omits the refusal.
#[tokio::test(start_paused = true)]
async fn a_refused_token_interrupts_no_call() {
    for version in [Version::Redis7, Version::Redis8] {
        let fleet = Fleet::with_nodes(1, 0);
        let server = &fleet.network.servers()[0];
        server.with(|server| server.settings_mut().version = version);
        let calls = Arc::new(AtomicUsize::new(0));
        let counter = Arc::clone(&calls);
        let provider = move |_| {
            counter.fetch_add(1, Ordering::Relaxed);
            async { Ok::<_, String>(Login::new("token").expires_at(SystemTime::UNIX_EPOCH)) }
        };
        let builder = Fleet::builder_for(1).credentials(provider);
        let redlock = fleet.connect_with(0, builder).await;
        redlock.ready(READY_TIMEOUT).await.unwrap();
        server.with(|server| server.settings_mut().refused_passwords = ["token".into()].into());
        let held = redlock.lock("held").await.unwrap();
        // An overdue token is replaced once a minute.
        while fleet.time.now() < SECOND * 130 {
            let busy = server.run_slow_command(SECOND / 5);
            let ((), tried) = tokio::join!(biased; busy, redlock.try_lock("job"));
            assert!(tried.is_ok(), "{version:?}: {tried:?}");
        }
        assert_eq!(calls.load(Ordering::Relaxed), 3, "{version:?}");
        held.finish().await.unwrap();
    }
}

/// Connects to one node with a provider whose call number `n` takes `delay(n)`. Returns the client
/// and the number of calls.
async fn connect_with_provider(
    fleet: &Fleet,
    delay: impl Fn(usize) -> Duration + Send + Sync + 'static,
) -> (Redlock, Arc<AtomicUsize>) {
    let calls = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&calls);
    let provider = move |_| {
        let delay = delay(counter.fetch_add(1, Ordering::Relaxed));
        async move {
            sleep(delay).await;
            Ok::<_, String>(Login::without_expiry(None, None))
        }
    };
    let one = Redlock::builder().nodes(["redis://n0"]);
    let redlock = fleet.connect_with(0, one.credentials(provider)).await;
    (redlock, calls)
}

/// The bug: each attempt dropped the provider's future after `connect_timeout`, or blamed the
/// network for the time that the provider had used.
#[tokio::test(start_paused = true)]
async fn slow_provider_is_called_once_and_named_in_errors() {
    for delay in [995, 1500, 5000, 20_000].map(Duration::from_millis) {
        let fleet = Fleet::new();
        let (redlock, calls) = connect_with_provider(&fleet, move |_| delay).await;
        let failure = redlock.nodes()[0].failure().unwrap().to_string();
        assert!(failure.contains("the provider"), "{delay:?}: {failure}");
        redlock.ready(delay + READY_TIMEOUT).await.unwrap();
        assert_eq!(calls.load(Ordering::Relaxed), 1, "{delay:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn connect_try_lock_drain_and_shutdown_return_promptly_if_the_provider_hangs() {
    let fleet = Fleet::new();
    let began = fleet.time.now();
    let (redlock, _) = connect_with_provider(&fleet, |_| Duration::MAX).await;
    redlock.try_lock("job").await.unwrap_err();
    assert_eq!(redlock.drain(READY_TIMEOUT).await, Drained::InTime);
    redlock.shutdown().await;
    assert!(fleet.time.now() - began < SECOND * 2);
}

/// The first call hangs, and so does the call for the reconnect of a holder.
#[tokio::test(start_paused = true)]
async fn hung_provider_call_is_retried_before_a_lock_expires() {
    let fleet = Fleet::new();
    let delay = |call| [Duration::MAX, Duration::ZERO][call % 2];
    let (redlock, calls) = connect_with_provider(&fleet, delay).await;
    redlock.ready(READY_TIMEOUT * 2).await.unwrap();
    let guard = redlock.lock("job").await.unwrap();
    fleet.network.servers()[0].drop_connections();
    sleep(SECOND * 2).await;
    assert!(redlock.nodes()[0].is_connected());
    sleep(SECOND * 20).await;
    assert!(guard.is_valid());
    assert_eq!(calls.load(Ordering::Relaxed), 4);
}

/// The token service is away for a few seconds, so that two calls in a row hang.
#[tokio::test(start_paused = true)]
async fn a_short_outage_of_the_provider_delays_a_reconnect_only_briefly() {
    let fleet = Fleet::new();
    let delay = |call| [Duration::ZERO, Duration::MAX, Duration::MAX][call % 3];
    let (redlock, _) = connect_with_provider(&fleet, delay).await;
    redlock.ready(READY_TIMEOUT).await.unwrap();
    fleet.network.servers()[0].drop_connections();
    sleep(SECOND * 5).await;
    assert!(redlock.nodes()[0].is_connected());
}

/// The step of connecting that a [`SlowConnector`] delays.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    /// Discovery and TCP, which the dialer does not tell apart.
    Connection,
    Tls,
    Login,
    FirstObservation,
}

/// A connector to the first address. On the first server, one step always takes `delay`. The server
/// spends that time on an accepted connection even if the client has left.
#[derive(Clone)]
struct SlowConnector {
    inner: Arc<dyn Connector>,
    network: Arc<SimulatedNetwork>,
    step: Step,
    delay: Duration,
    /// Whether the client is told when the address gets another server, as by Sentinels.
    has_discovery: bool,
    accepted: Arc<AtomicUsize>,
}

impl SlowConnector {
    fn new(fleet: &Fleet, client: usize, step: Step, delay: Duration) -> Self {
        Self {
            inner: fleet.new_sockets(client).connector_to(0),
            network: Arc::clone(&fleet.network),
            step,
            delay,
            has_discovery: false,
            accepted: Arc::default(),
        }
    }

    async fn start_client(&self, fleet: &Fleet, client: usize, timeout: Duration) -> Redlock {
        let one = Redlock::builder().nodes(["redis://n0"]);
        let settings = one.connect_timeout(timeout).settings_or_first_error();
        let env = fleet.new_env(client);
        settings.unwrap().connect_via(env, self).await
    }

    async fn connect_slowly(&self) -> Result<Accepted, NodeFailure> {
        let Self { step, delay, .. } = *self;
        if step == Step::Connection {
            sleep(delay).await;
        }
        let accepted = self.inner.connect().await?;
        self.accepted.fetch_add(1, Ordering::Relaxed);
        if step == Step::Connection || self.network.server_index_at(0) != 0 {
            return Ok(accepted);
        }
        let network = Arc::clone(&self.network);
        let work = tokio::spawn(async move {
            let before_login = network.delivered_packets();
            while step == Step::FirstObservation && network.delivered_packets() == before_login {
                sleep(Duration::from_millis(1)).await;
            }
            network.servers()[0].run_slow_command(delay).await;
        });
        if step == Step::Tls {
            return Ok(Accepted::Tls(work.then(|_| accepted.open()).boxed()));
        }
        Ok(accepted)
    }
}

impl Network for SlowConnector {
    fn connector(&self, _: &NodeUrl, _: Duration) -> Arc<dyn Connector> {
        Arc::new(self.clone())
    }
}

impl Connector for SlowConnector {
    fn connect(&self) -> BoxFuture<'_, Result<Accepted, NodeFailure>> {
        self.connect_slowly().boxed()
    }

    fn wait_until_no_longer_master(&self) -> BoxFuture<'_, NodeFailure> {
        let master = self.network.server_index_at(0);
        Box::pin(async move {
            while !self.has_discovery || self.network.server_index_at(0) == master {
                sleep(SECOND).await;
            }
            let detail = "the master has changed".into();
            NodeFailure::Sentinel { detail }
        })
    }
}

#[tokio::test(start_paused = true)]
async fn a_step_that_always_takes_five_seconds_succeeds_or_names_the_setting_that_helps() {
    for step in [
        Step::Connection,
        Step::Tls,
        Step::Login,
        Step::FirstObservation,
    ] {
        for timeout in [SECOND, SECOND * 6] {
            let fleet = Fleet::new();
            let slow = SlowConnector::new(&fleet, 0, step, SECOND * 5);
            let redlock = slow.start_client(&fleet, 0, timeout).await;
            while !redlock.nodes()[0].is_connected() && fleet.time.now() < SECOND * 60 {
                let advice = redlock.nodes()[0].failure().unwrap().advice();
                assert!(
                    advice.contains("raise connect_timeout"),
                    "{step:?}: {advice}"
                );
                sleep(SECOND / 2).await;
            }
            if timeout > slow.delay {
                assert!(redlock.nodes()[0].is_connected(), "{step:?}: {redlock:?}");
            }
        }
    }
}

/// The bug: each client abandoned its TLS handshake before its turn, and began another. The server
/// worked only for abandoned connections, and no client returned.
#[tokio::test(start_paused = true)]
async fn a_fleet_returns_to_a_restarted_tls_node_without_repeating_its_handshakes() {
    const CLIENTS: usize = 40;
    const ALL_HANDSHAKES: Duration = Duration::from_secs(12);
    // Behind a proxy, or after a quick restart, no client finds the node unreachable.
    for down_for in [Duration::ZERO, SECOND * 3] {
        let fleet = Fleet::new();
        let mut clients = Vec::new();
        for client in 0..CLIENTS {
            let slow =
                SlowConnector::new(&fleet, client, Step::Tls, ALL_HANDSHAKES / CLIENTS as u32);
            clients.push((slow.start_client(&fleet, client, SECOND).await, slow));
        }
        let server = &fleet.network.servers()[0];
        server.crash();
        sleep(down_for).await;
        server.restart(Data::Kept);
        sleep(ALL_HANDSHAKES + SECOND * 2).await;
        for (redlock, slow) in clients {
            assert!(redlock.nodes()[0].is_connected(), "{redlock:?}");
            assert_eq!(slow.accepted.load(Ordering::Relaxed), 2);
        }
    }
}

/// Without discovery, as behind a virtual IP address, the limit is that of a server without TLS.
#[tokio::test(start_paused = true)]
async fn a_hung_tls_server_is_abandoned_for_its_successor() {
    for (has_discovery, hangs_for, within) in [(true, 40, 2), (false, 10, 6), (false, 40, 6)] {
        let fleet = Fleet::new();
        let hung = SlowConnector {
            has_discovery,
            ..SlowConnector::new(&fleet, 0, Step::Tls, Duration::ZERO)
        };
        let redlock = hung.start_client(&fleet, 0, SECOND).await;
        fleet.network.servers()[0].set_paused(true);
        sleep(SECOND * hangs_for).await;
        assert!(!redlock.nodes()[0].is_connected());
        fleet.network.redirect(0, NODES - 1);
        sleep(SECOND * within).await;
        assert!(redlock.nodes()[0].is_connected(), "not within {within} s");
    }
}

/// A proxy that accepts each connection. While its server is down, it sends `reply` and closes.
#[derive(Clone)]
struct Proxy {
    server: Arc<dyn Connector>,
    reply: &'static str,
}

impl Network for Proxy {
    fn connector(&self, _: &NodeUrl, _: Duration) -> Arc<dyn Connector> {
        Arc::new(self.clone())
    }
}

impl Connector for Proxy {
    fn connect(&self) -> BoxFuture<'_, Result<Accepted, NodeFailure>> {
        Box::pin(async {
            let (ours, mut theirs) = duplex(1024);
            theirs.write_all(self.reply.as_bytes()).await.unwrap();
            Ok(self.server.connect().await.unwrap_or_else(|_| ours.into()))
        })
    }
}

/// Neither reply is from a server that refuses us, which would be retried only every three seconds.
#[tokio::test(start_paused = true)]
async fn a_node_returns_within_a_second_behind_a_proxy_and_after_loading() {
    for reply in ["", "-LOADING Redis is loading the dataset in memory\r\n"] {
        let fleet = Fleet::new();
        let server = fleet.new_sockets(0).connector_to(0);
        let proxy = Proxy { server, reply };
        let settings = Fleet::builder_for(1).settings_or_first_error().unwrap();
        let redlock = settings.connect_via(fleet.new_env(0), &proxy).await;
        for outage in 4..12 {
            fleet.network.servers()[0].crash();
            sleep(SECOND * outage).await;
            fleet.network.servers()[0].restart(Data::Kept);
            sleep(SECOND + SECOND / 10).await;
            assert!(redlock.nodes()[0].is_connected(), "{redlock:?}");
        }
    }
}

/// Lets a test drop the drivers of the connections, as an ending runtime does.
struct EndingEnv {
    inner: Arc<dyn Env>,
    drivers: Mutex<Vec<AbortHandle>>,
}

impl Env for EndingEnv {
    fn now(&self) -> Moment {
        self.inner.now()
    }

    fn wall_micros(&self) -> u64 {
        self.inner.wall_micros()
    }

    fn random(&self) -> u128 {
        self.inner.random()
    }

    fn timer(&self) -> Box<dyn Timer> {
        self.inner.timer()
    }

    fn wrap_task(&self, task: BoxFuture<'static, ()>) -> BoxFuture<'static, ()> {
        let (task, handle) = abortable(task);
        // Supervisors spawn the drivers, whereas the test, which is no task, spawns the supervisors.
        if tokio::task::try_id().is_some() {
            self.drivers.lock().unwrap().push(handle);
        }
        task.map(drop).boxed()
    }
}

/// The bug: at the exit of a program, one thread dropped a driver while another still ran the
/// supervisor. That logged a healthy node as down, and reset the connection.
#[tokio::test(start_paused = true)]
async fn a_driver_that_the_runtime_drops_is_no_failure_of_the_node() {
    let fleet = Fleet::new();
    let env = Arc::new(EndingEnv {
        inner: fleet.new_env(0),
        drivers: Mutex::default(),
    });
    let builder = Fleet::builder().dangerous_no_restart_guard();
    let settings = builder.settings_or_first_error().unwrap();
    let sockets = fleet.new_sockets(0);
    let redlock = settings.connect_via(env.clone(), &sockets).await;
    sleep(Duration::from_secs(1)).await;
    let guard = redlock.lock("job").await.unwrap();
    sleep(Duration::from_millis(100)).await;
    let drivers = std::mem::take(&mut *env.drivers.lock().unwrap());
    drivers.iter().for_each(AbortHandle::abort);
    sleep(Duration::from_millis(1)).await;
    for node in redlock.nodes() {
        assert_eq!(node.failure(), Some(&NodeFailure::RuntimeEnded));
    }
    drop(guard);
    sleep(Duration::from_millis(100)).await;
    for server in fleet.network.servers() {
        assert!(server.holder_tokens("job").is_empty());
    }
}
