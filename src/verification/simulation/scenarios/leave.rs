//! Scenarios in which a job ends, and calls `leave`, while the nodes are away.

use std::assert_matches;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use redlock_sim::{Data, Persistence};
use tokio::time::sleep;

use crate::error::FailureCause;
use crate::internal::finished_work_left;
use crate::verification::simulation::rig::fleet::Fleet;
use crate::{ExtendError, Guard, Redlock, TickOutcome};

const SECOND: Duration = Duration::from_secs(1);
/// How long the locks are left: five times the default TTL.
const PERIOD: Duration = Duration::from_secs(50);

async fn durable_fleet() -> (Fleet, Redlock) {
    let fleet = Fleet::new();
    for server in fleet.network.servers() {
        server.with(|server| server.settings_mut().persistence = Persistence::Always);
    }
    let redlock = fleet.connect(0).await;
    redlock.ready(SECOND * 30).await.unwrap();
    sleep(SECOND).await;
    (fleet, redlock)
}

fn nodes_with_key(fleet: &Fleet, key: &str) -> usize {
    let servers = fleet.network.servers().iter();
    servers
        .filter(|server| !server.holder_tokens(key).is_empty())
        .count()
}

/// Calls `leave` while two of the three nodes are down for `outage`. Returns when both have ended.
async fn leave_during_outage(
    fleet: &Fleet,
    guard: Guard,
    at_least: Duration,
    outage: Duration,
    data: Data,
) -> Result<(), ExtendError> {
    sleep(SECOND / 10).await;
    let servers = &fleet.network.servers()[1..];
    servers.iter().for_each(|server| server.crash());
    let restarting = async {
        sleep(outage).await;
        servers
            .iter()
            .for_each(|server| server.restart(data.clone()));
    };
    let limit = guard.remaining().min(at_least) + SECOND / 100;
    let leaving = tokio::time::timeout(limit, guard.leave(at_least));
    let (left, ()) = tokio::join!(biased; leaving, restarting);
    left.expect("leave ends by the deadline")
}

/// The bug: `leave` made one attempt. The lock expired after its TTL, and the job ran again.
#[tokio::test(start_paused = true)]
async fn leave_outlasts_an_outage_and_keeps_the_original_expiry() {
    let (fleet, redlock) = durable_fleet().await;
    let guard = redlock.lock("job").await.unwrap();
    let almost_expired = sleep(PERIOD - SECOND / 10);
    let left = leave_during_outage(&fleet, guard, PERIOD, SECOND * 2, Data::Kept).await;
    assert_eq!(left, Ok(()));
    almost_expired.await;
    assert!(nodes_with_key(&fleet, "job") >= 2);
    sleep(SECOND / 5).await;
    assert_eq!(nodes_with_key(&fleet, "job"), 0);
}

/// The nodes execute the command, and close their connections before the replies arrive. The retry
/// finds the replaced value, and must not take it for another owner's.
#[tokio::test(start_paused = true)]
async fn leave_succeeds_after_its_replies_are_lost() {
    let (fleet, _) = durable_fleet().await;
    let sockets = fleet.new_sockets(1);
    let settings = Fleet::builder().settings().unwrap();
    let redlock = settings.connect_via(fleet.new_env(1), &sockets).await;
    for (key, lock) in [
        ("mutex", redlock.lock("mutex")),
        ("b", redlock.lock_all(["a", "b"])),
        ("reader", redlock.lock_shared("reader")),
        ("redlock-quorum:slot:0:permit", redlock.permit("permit", 1)),
    ] {
        let guard = lock.await.unwrap();
        sleep(SECOND / 10).await;
        let addresses = 0..fleet.network.address_count();
        addresses
            .clone()
            .for_each(|address| sockets.delay_replies(address, SECOND));
        let resetting = async {
            sleep(SECOND / 50).await;
            addresses.for_each(|address| sockets.reset_connections(address));
        };
        let (left, ()) = tokio::join!(biased; guard.leave(PERIOD), resetting);
        assert_eq!(left, Ok(()), "{key}");
        sleep(PERIOD - SECOND * 5).await;
        assert_eq!(nodes_with_key(&fleet, key), 3, "{key}");
    }
}

#[tokio::test(start_paused = true)]
async fn leave_fails_and_recreates_no_key_after_a_quorum_restarts_empty() {
    let (fleet, redlock) = durable_fleet().await;
    let guard = redlock.lock("job").await.unwrap();
    let left = leave_during_outage(&fleet, guard, PERIOD, SECOND * 2, Data::Wiped).await;
    assert_matches!(left, Err(ExtendError::NoQuorum { .. }));
    sleep(SECOND / 10).await;
    assert_eq!(nodes_with_key(&fleet, "job"), 1);
}

#[tokio::test(start_paused = true)]
async fn leave_reports_an_outage_that_outlasts_the_lease() {
    let (fleet, redlock) = durable_fleet().await;
    let guard = redlock.lock("job").await.unwrap();
    let left = leave_during_outage(&fleet, guard, PERIOD, SECOND * 15, Data::Kept).await;
    assert_matches!(left, Err(ExtendError::NoQuorum { .. }));
}

#[tokio::test(start_paused = true)]
async fn leave_releases_the_lock_if_the_minimum_hold_time_ends_during_an_outage() {
    let (fleet, redlock) = durable_fleet().await;
    let guard = redlock.lock("job").await.unwrap();
    let left = leave_during_outage(&fleet, guard, SECOND, SECOND * 2, Data::Kept).await;
    assert_eq!(left, Ok(()));
    sleep(SECOND * 4).await;
    assert_eq!(nodes_with_key(&fleet, "job"), 0);
}

/// Only a distant node has the key of a finished job, and a new client is still connecting to it.
/// With the longer round trip, the handshake outlasts `connect_timeout`.
#[tokio::test(start_paused = true)]
async fn the_search_for_a_finished_job_waits_for_a_node_that_is_connecting() {
    for round_trip in [150, 300].map(Duration::from_millis) {
        let (fleet, redlock) = durable_fleet().await;
        let guard = redlock.lock("job").await.unwrap();
        guard.leave(PERIOD).await.unwrap();
        sleep(SECOND).await;
        for server in &fleet.network.servers()[1..] {
            server.delete_keys(&["job".to_owned()]);
        }
        let route = fleet.network.route((1, 0));
        route.modify(|route| route.extra_reply_delay = round_trip);
        let late = fleet.connect(1).await;
        assert!(!late.nodes()[0].is_connected());
        let left = finished_work_left(&late, "job", PERIOD).await.unwrap();
        assert!(left.is_some(), "{round_trip:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_search_for_a_finished_job_waits_briefly_for_a_hung_node_and_not_for_a_dead_one() {
    let (fleet, _) = durable_fleet().await;
    let search_time = async |client| {
        let redlock = fleet.connect(client).await;
        let began = fleet.time.now();
        assert_eq!(finished_work_left(&redlock, "job", PERIOD).await, Ok(None));
        fleet.time.now() - began
    };
    fleet.network.servers()[0].set_paused(true);
    assert!(search_time(1).await <= SECOND);
    fleet.network.servers()[0].crash();
    assert!(search_time(2).await < SECOND / 10);
}

/// Such a wait would delay every tick of a periodic job, and cost it ticks if its period is short.
#[tokio::test(start_paused = true)]
async fn only_a_new_client_makes_the_search_wait_for_a_slow_handshake() {
    let (fleet, _) = durable_fleet().await;
    let route = fleet.network.route((1, 0));
    route.modify(|route| route.extra_reply_delay = Duration::from_millis(850));
    let redlock = fleet.connect(1).await;
    sleep(SECOND * 2).await;
    let failure = redlock.nodes()[0].failure().cloned().unwrap();
    assert_eq!(failure.cause(), Some(FailureCause::TooSlow));
    let began = fleet.time.now();
    assert_eq!(finished_work_left(&redlock, "job", PERIOD).await, Ok(None));
    assert!(fleet.time.now() - began < SECOND / 10);
}

async fn run_tick(redlock: &Redlock, tick: SystemTime) -> Option<TickOutcome<()>> {
    let job = redlock.periodic_job("report").unwrap();
    let run = job.run_once(tick, async |_, _| Ok::<_, !>(()));
    run.await.ok()
}

/// Lets a replica run a tick beside a hung node, while another node hangs too, from `after` the tick
/// until the claim's lock has expired. Returns its outcome, and that of a replica that comes later.
async fn tick_during_outage(after: Duration) -> [Option<TickOutcome<()>>; 2] {
    let (fleet, redlock) = durable_fleet().await;
    let other = fleet.connect(1).await;
    let route = fleet.network.route((0, 1));
    route.modify(|route| route.extra_reply_delay = SECOND / 20);
    let now_ms = redlock.coordinator.nodes.env.wall_micros() / 1000;
    let tick = UNIX_EPOCH + Duration::from_millis(now_ms);
    let servers = fleet.network.servers();
    servers[2].set_paused(true);
    let outage = async {
        sleep(after).await;
        servers[1].set_paused(true);
        sleep(SECOND * 13).await;
        servers.iter().for_each(|server| server.set_paused(false));
        sleep(SECOND * 5).await;
    };
    let (first, ()) = tokio::join!(biased; run_tick(&redlock, tick), outage);
    [first, run_tick(&other, tick).await]
}

/// The bug: the remaining node kept the unconfirmed claim, so that the other replica skipped the tick.
#[tokio::test(start_paused = true)]
async fn a_tick_whose_claim_has_failed_is_left_to_other_replicas() {
    let outcomes = tick_during_outage(SECOND / 40).await;
    assert_eq!(outcomes, [None, Some(TickOutcome::Ran(()))]);
}

/// The bug: the claim was confirmed only after the search, which waits for the hung node.
#[tokio::test(start_paused = true)]
async fn an_outage_during_the_search_for_an_earlier_claim_only_delays_the_tick() {
    let outcomes = tick_during_outage(SECOND / 5).await;
    let expected = [TickOutcome::Ran(()), TickOutcome::AlreadyClaimed];
    assert_eq!(outcomes, expected.map(Some));
}
