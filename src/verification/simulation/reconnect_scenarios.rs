//! Scenarios in which connections are closed, or hang during the handshake.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use tokio::time::sleep;

use super::fleet_scenarios::{Fleet, NODES};
use crate::types::Env as _;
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
        assert!(matches!(tried, Ok(Some(_))), "{close_after:?}: {tried:?}");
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
    const HOUR: Duration = Duration::from_secs(3600);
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
    for delay in [995, 1500, 20_000].map(Duration::from_millis) {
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
