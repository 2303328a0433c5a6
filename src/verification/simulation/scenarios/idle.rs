//! Scenarios that check that long-idle clients behave like busy ones.

use std::assert_matches;
use std::time::Duration;

use tokio::time::sleep;

use crate::error::NodeFailure;
use crate::verification::simulation::rig::fleet::{Fleet, NODES};
use crate::{QuarantineCause, Redlock};

const CLIENTS: usize = 5;
/// Long enough for the quarantine of the new nodes to end.
const IDLE_TIME: Duration = Duration::from_mins(1);
/// The interval at which a client observes each node.
const OBSERVATION_INTERVAL: Duration = Duration::from_millis(2500);
/// Long enough for the round trips of one observation.
const OBSERVATION_DURATION: Duration = Duration::from_millis(100);

/// Clients that connected at different times, and have been idle since.
struct IdleClients {
    fleet: Fleet,
    clients: Vec<Redlock>,
}

impl IdleClients {
    async fn new() -> Self {
        let fleet = Fleet::new();
        let mut clients = Vec::new();
        for client in 0..CLIENTS {
            clients.push(fleet.connect(client).await);
            sleep(Duration::from_millis(430)).await;
        }
        sleep(IDLE_TIME).await;
        Self { fleet, clients }
    }

    fn set_round_trip(&self, round_trip: Duration) {
        for client in 0..CLIENTS {
            for node in 0..NODES {
                let route = self.fleet.network.route((client, node));
                route.modify(|route| {
                    (route.delay_min, route.delay_max) = (round_trip / 2, round_trip / 2);
                });
            }
        }
    }
}

/// An idle client must keep its observations of the nodes fresh. Otherwise its first `try_lock`
/// would have to observe them first. On distant nodes, those two round trips exceed the node
/// timeout, so it would fail to acquire a free lock.
#[tokio::test(start_paused = true)]
async fn first_try_lock_after_idling_succeeds_on_distant_nodes() {
    for round_trip in [90, 130].map(Duration::from_millis) {
        let idle = IdleClients::new().await;
        idle.set_round_trip(round_trip);
        for turn in 0..30 {
            let offset = Duration::from_millis(turn as u64 * 137 % 1000);
            sleep(IDLE_TIME / CLIENTS as u32 + offset).await;
            let tried = idle.clients[turn % CLIENTS].try_lock("invoice").await;
            let guard = tried.expect("the lock is free");
            guard.finish().await.unwrap();
        }
    }
}

#[tokio::test(start_paused = true)]
async fn has_quorum_turns_false_soon_after_all_nodes_hang() {
    let idle = IdleClients::new().await;
    assert!(idle.clients.iter().all(Redlock::has_quorum));
    for server in idle.fleet.network.servers() {
        server.set_paused(true);
    }
    // Waits for the next observation, plus the second after which a silent connection is closed.
    sleep(OBSERVATION_INTERVAL + Duration::from_secs(1) + OBSERVATION_DURATION).await;
    assert!(!idle.clients.iter().any(Redlock::has_quorum));
}

#[tokio::test(start_paused = true)]
async fn every_client_notices_an_eviction_with_its_next_observation() {
    let idle = IdleClients::new().await;
    let _held = idle.clients[0].lock("held").await.unwrap();
    sleep(OBSERVATION_DURATION).await;
    let server = &idle.fleet.network.servers()[0];
    let now = server.wall_time();
    server.with(|server| server.evict(0, b"held", now));
    sleep(OBSERVATION_INTERVAL + OBSERVATION_DURATION).await;
    for redlock in &idle.clients {
        let failure = redlock.nodes()[0].failure().cloned();
        let Some(NodeFailure::Quarantined { cause, .. }) = failure else {
            panic!("{failure:?}");
        };
        assert_eq!(cause, QuarantineCause::Evicted);
    }
}

/// A node gets an eviction policy while clients that allow evictions keep its node record up to
/// date. The other clients must still notice the policy, and refuse the node.
#[tokio::test(start_paused = true)]
async fn every_client_refuses_a_node_that_begins_to_evict() {
    let idle = IdleClients::new().await;
    let lenient = Fleet::builder().dangerous_allow_eviction();
    let _lenient = idle.fleet.connect_with(CLIENTS, lenient).await;
    idle.fleet.network.servers()[0].with(|server| {
        server.settings_mut().max_memory = 1 << 30;
        server.settings_mut().max_memory_policy = "allkeys-lru".into();
    });
    sleep(OBSERVATION_INTERVAL + OBSERVATION_DURATION).await;
    for redlock in &idle.clients {
        let failure = redlock.nodes()[0].failure().cloned();
        assert_matches!(failure, Some(NodeFailure::MayEvict { .. }));
    }
}

/// One node's clock is set back while no client runs, so the other two seem to have jumped ahead.
/// The bug: they had no vote until that clock had caught up.
#[tokio::test(start_paused = true)]
async fn locking_resumes_after_a_clock_was_set_back_between_jobs() {
    let idle = IdleClients::new().await;
    for redlock in &idle.clients {
        redlock.shutdown().await;
    }
    sleep(IDLE_TIME).await;
    idle.fleet.network.servers()[1].step_clock_back(Duration::from_hours(1));
    let job = idle.fleet.connect(CLIENTS).await;
    sleep(Duration::from_secs(35)).await;
    let guard = job.try_lock("invoice").await;
    guard.expect("the lock is free").finish().await.unwrap();
}
