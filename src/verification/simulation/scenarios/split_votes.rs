//! The oracle for acquisitions that do not wait: of simultaneous tries for a free lock on healthy
//! nodes, exactly one wins.

use std::assert_matches;
use std::time::Duration;

use futures::future::join_all;
use tokio::time::sleep;

use crate::verification::simulation::rig::fleet::{Fleet, NODES};
use crate::verification::simulation::tests::number_from_env;
use crate::{Guard, LockError, Redlock};

const SECOND: Duration = Duration::from_secs(1);

/// The calls that acquire without waiting.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Call {
    Mutex,
    ZeroWait,
    Multi,
    Writer,
    Permit,
    Election,
    Client,
    ClientPermit,
    TokenLock,
}

/// The calls whose attempts learn the holder. A token lock needs a query for that.
const WITH_GUARD: [Call; 8] = [
    Call::Mutex,
    Call::ZeroWait,
    Call::Multi,
    Call::Writer,
    Call::Permit,
    Call::Election,
    Call::Client,
    Call::ClientPermit,
];

impl Call {
    /// Returns whether the call got the lock, which then stays taken for a second.
    async fn wins(self, redlock: &Redlock, name: &str) -> bool {
        match self.try_and_leave(redlock, name).await {
            Ok(has_won) => has_won,
            Err(error) if error.is_contended() => false,
            Err(error) => panic!("{self:?}: {error}"),
        }
    }

    async fn try_and_leave(self, redlock: &Redlock, name: &str) -> Result<bool, LockError> {
        let guard: Guard = match self {
            Self::Mutex => redlock.mutex(name)?.try_lock().await?,
            Self::ZeroWait => redlock.lock(name).max_wait(Duration::ZERO).await?,
            Self::Multi => redlock.multi([name, "other"])?.try_lock().await?,
            Self::Writer => redlock.rwlock(name)?.try_write().await?.into(),
            Self::Permit => redlock.semaphore(name, 1)?.try_acquire().await?.into(),
            Self::Election => redlock.election(name)?.try_campaign().await?.into(),
            Self::Client => redlock.try_lock(name).await?,
            Self::ClientPermit => redlock.try_permit(name, 1).await?,
            Self::TokenLock => {
                return redlock
                    .token_lock(name)?
                    .take("", SECOND)
                    .await
                    .map(|_| true);
            }
        };
        tokio::spawn(guard.leave(SECOND));
        Ok(true)
    }
}

/// Connects replicas that each have one node in their own zone, and the others further away.
async fn replicas_in_zones(fleet: &Fleet, count: usize, distance: Duration) -> Vec<Redlock> {
    join_all((0..count).map(async |replica| {
        for node in (0..NODES).filter(|node| *node != replica % NODES) {
            fleet.network.route((replica, node)).modify(|route| {
                route.delay_min += distance;
                route.delay_max += distance;
            });
        }
        let redlock = fleet.connect(replica).await;
        redlock.ready(SECOND * 30).await.unwrap();
        redlock
    }))
    .await
}

/// The bug: each replica got the node in its zone, and all were told that the lock is held.
#[tokio::test(start_paused = true)]
async fn exactly_one_of_simultaneous_tries_wins() {
    let ticks = number_from_env("SIM_TICKS").unwrap_or(4);
    for (count, distance_ms, nodes_down) in [(3, 0, 0), (3, 5, 0), (7, 1, 0), (2, 2, 1)] {
        let fleet = Fleet::new();
        let replicas = replicas_in_zones(&fleet, count, Duration::from_millis(distance_ms)).await;
        for server in &fleet.network.servers()[NODES - nodes_down..] {
            server.crash();
        }
        for call in WITH_GUARD.into_iter().chain([Call::TokenLock]) {
            for tick in 0..ticks {
                sleep(SECOND * 2).await;
                // Each name is used twice, because the losers ask the queue node the second time.
                let name = format!("{call:?}:{}", tick / 2);
                let wins = join_all(replicas.iter().map(|replica| call.wins(replica, &name))).await;
                let winners = wins.iter().filter(|has_won| **has_won).count();
                assert_eq!(
                    winners, 1,
                    "{call:?}, {count} replicas, {distance_ms} ms, tick {tick}"
                );
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_held_lock_is_refused_after_one_round_trip_to_a_quorum() {
    let distance = Duration::from_millis(20);
    for call in WITH_GUARD {
        let fleet = Fleet::new();
        let replicas = replicas_in_zones(&fleet, 2, distance).await;
        sleep(SECOND).await;
        assert!(call.wins(&replicas[0], "job").await);
        sleep(distance * 5).await;
        fleet.network.servers()[2].set_paused(true);
        let began = fleet.time.now();
        assert!(!call.wins(&replicas[1], "job").await);
        let round_trips = (fleet.time.now() - began).as_millis() / (distance * 2).as_millis();
        // A candidate reads the current term first.
        assert_eq!(
            round_trips,
            if call == Call::Election { 2 } else { 1 },
            "{call:?}"
        );
    }
}

/// The holder's key is on one node only: another is down, and the third has lost the key.
#[tokio::test(start_paused = true)]
async fn a_vote_that_stays_split_finds_no_quorum_within_five_node_timeouts() {
    let fleet = Fleet::new();
    let replicas = replicas_in_zones(&fleet, 2, Duration::from_millis(5)).await;
    sleep(SECOND).await;
    let _guard = replicas[0].lock("job").await.unwrap();
    sleep(SECOND / 10).await;
    fleet.network.servers()[1].delete_keys(&["job".to_owned()]);
    fleet.network.servers()[2].crash();
    let began = fleet.time.now();
    let tried = Call::Mutex.try_and_leave(&replicas[1], "job").await;
    assert_matches!(tried, Err(LockError::NoQuorum { .. }));
    let node_timeout = replicas[1].coordinator.settings().node_timeout();
    assert!(fleet.time.now() - began <= node_timeout * 5);
}
