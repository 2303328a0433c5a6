//! Scenarios in which a job ends, and calls `leave`, while the nodes are away.

use std::convert::Infallible;
use std::time::{Duration, UNIX_EPOCH};

use redlock_sim::{Data, Persistence};
use tokio::time::sleep;

use super::fleet_scenarios::Fleet;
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
    assert!(
        matches!(left, Err(ExtendError::NoQuorum { .. })),
        "{left:?}"
    );
    sleep(SECOND / 10).await;
    assert_eq!(nodes_with_key(&fleet, "job"), 1);
}

#[tokio::test(start_paused = true)]
async fn leave_reports_an_outage_that_outlasts_the_lease() {
    let (fleet, redlock) = durable_fleet().await;
    let guard = redlock.lock("job").await.unwrap();
    let left = leave_during_outage(&fleet, guard, PERIOD, SECOND * 15, Data::Kept).await;
    assert!(
        matches!(left, Err(ExtendError::NoQuorum { .. })),
        "{left:?}"
    );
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

/// The bug: a replica lost its quorum in the middle of a claim, and gave the tick up. The remaining
/// node kept the claim, so that the other replicas skipped the tick after the outage.
#[tokio::test(start_paused = true)]
async fn a_tick_whose_claim_has_failed_is_left_to_other_replicas() {
    let (fleet, redlock) = durable_fleet().await;
    let other = fleet.connect(1).await;
    let now_ms = redlock.coordinator.nodes.env.wall_micros() / 1000;
    let tick = UNIX_EPOCH + Duration::from_millis(now_ms);
    let run = async |redlock: &Redlock| {
        let job = redlock.periodic_job("report").unwrap();
        job.run_once(tick, async |_, _| Ok::<_, Infallible>(()))
            .await
    };
    let servers = fleet.network.servers();
    // The search for an earlier claim waits for this node, and the second one fails meanwhile.
    servers[2].set_paused(true);
    let outage = async {
        sleep(SECOND / 10).await;
        servers[1].crash();
        sleep(SECOND * 13).await;
        servers[1].restart(Data::Kept);
        servers[2].set_paused(false);
        sleep(SECOND * 5).await;
    };
    let (failed, ()) = tokio::join!(biased; run(&redlock), outage);
    assert!(failed.is_err(), "{failed:?}");
    assert_eq!(run(&other).await, Ok(TickOutcome::Ran(())));
}
