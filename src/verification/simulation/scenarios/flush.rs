//! Scenarios of test suites that flush their nodes, and set `dangerous_no_locks_on_new_nodes`.
//!
//! The random runs cannot use that setting, because with it a flush may give a lock two holders.

use std::time::Duration;

use redlock_sim::Server;
use tokio::time::sleep;

use crate::verification::simulation::rig::fleet::{Fleet, NODES};
use crate::{NodeFailure, Redlock, RedlockBuilder};

/// The indexes of the clients' machines.
const SERVICE: usize = 0;
const NEIGHBOUR: usize = 1;
/// The interval at which a client observes each node.
const OBSERVATION_INTERVAL: Duration = Duration::from_millis(2500);
/// How much longer the one-way delay from the service to a node is than that to the previous node.
const DELAY_STEP: Duration = Duration::from_millis(10);

fn suite_builder() -> RedlockBuilder {
    Fleet::builder().dangerous_no_locks_on_new_nodes()
}

/// Gives the nodes different distances, so that the service learns of a flush from one at a time.
fn spread_nodes(fleet: &Fleet) {
    for node in 0..NODES {
        let delay = DELAY_STEP * node as u32;
        let route = fleet.network.route((SERVICE, node));
        route.modify(|route| (route.delay_min, route.delay_max) = (delay, delay));
    }
}

async fn assert_locks_at_once(client: &Redlock) {
    let guard = client.try_lock("job").await.unwrap();
    guard.finish().await.unwrap();
}

/// Flushes each subset of the nodes twice, because only the first flush meets servers that the
/// service has found unused. Either the service or a new client sees the flush first.
///
/// The bugs: a node did not vote until its new id was announced, and the service took the old ids
/// of the nodes that it had not observed again for other servers.
#[tokio::test(start_paused = true)]
async fn no_flush_costs_a_running_or_a_new_client_a_vote() {
    for flushed in 1..1 << NODES {
        for has_neighbour in [false, true] {
            let fleet = Fleet::new();
            spread_nodes(&fleet);
            let service = fleet.connect_with(SERVICE, suite_builder()).await;
            for flush in 0..2 {
                assert_locks_at_once(&service).await;
                for node in (0..NODES).filter(|node| flushed >> node & 1 == 1) {
                    fleet.network.server_at(node).with(Server::flush);
                }
                if has_neighbour {
                    let neighbour = fleet.connect_with(NEIGHBOUR + flush, suite_builder()).await;
                    assert_locks_at_once(&neighbour).await;
                    neighbour.shutdown().await;
                }
                // Polls more often than the replies of two nodes are apart.
                for _ in 0..OBSERVATION_INTERVAL.as_millis() * 2 / DELAY_STEP.as_millis() {
                    sleep(DELAY_STEP).await;
                    for node in service.nodes() {
                        let failure = node.failure();
                        assert_eq!(failure, None, "{flushed:03b}, {has_neighbour}, {flush}");
                    }
                }
            }
            assert_locks_at_once(&service).await;
        }
    }
}

/// Pins a limit in `docs/safety.md`: another database of a used server looks like a flushed node.
#[tokio::test(start_paused = true)]
async fn a_wrong_database_number_gets_a_held_lock_for_about_half_a_minute() {
    let fleet = Fleet::new();
    let service = fleet.connect_with(SERVICE, suite_builder()).await;
    let held = service.lock("job").await.unwrap();
    sleep(Duration::from_secs(60)).await;

    let mistaken = Redlock::builder().nodes(["redis://n0", "redis://n1/1", "redis://n2/1"]);
    let mistaken = mistaken.dangerous_no_locks_on_new_nodes();
    let neighbour = fleet.connect_with(NEIGHBOUR, mistaken).await;
    for pause in [Duration::ZERO, Duration::from_secs(30)] {
        sleep(pause).await;
        let second = neighbour.try_lock("job").await;
        second.expect("a second holder").finish().await.unwrap();
    }

    sleep(OBSERVATION_INTERVAL * 3).await;
    let error = neighbour.try_lock("job").await.unwrap_err();
    let mut failures = error.votes().unwrap().failures();
    let is_dispute = failures.any(|(_, failure)| *failure == NodeFailure::NodesInDispute);
    assert!(is_dispute, "{error}");
    held.check().unwrap();
}
