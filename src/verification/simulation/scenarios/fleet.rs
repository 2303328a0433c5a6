//! Scenarios with many simultaneous clients, against servers that need time to serve each of them.

use std::time::Duration;

use futures::future::join_all;
use redlock_sim::Server;

use crate::verification::simulation::rig::fleet::{CLIENTS, Fleet, NODES};

/// The time that a server needs for each command. With it, connecting all clients takes longer than
/// the connect timeout.
const COMMAND_COST: Duration = Duration::from_millis(1);
/// Every tenth client competes for the lock that was held before the restart.
const RIVAL_EVERY: usize = 10;
const TTL: Duration = Duration::from_secs(10);

/// After a power cut, all services start at once. The nodes have lost a lock, but its holder is
/// still running. The bug: a client abandoned a busy server after a second and reconnected. As a
/// result, no client acquired a lock for half a minute, or ever.
#[tokio::test(start_paused = true)]
async fn many_clients_starting_after_all_nodes_restart_acquire_safely_and_in_time() {
    let fleet = Fleet::new();
    let holder = fleet.connect(0).await;
    let held = holder.lock("held").ttl(TTL).max_wait(TTL * 3);
    let held = held.keep_alive(false).await.unwrap();
    for node in 0..NODES {
        fleet.restart_node(node);
        fleet.network.servers()[node].set_command_cost(COMMAND_COST);
    }
    let restarted = fleet.time.now();
    let clients = join_all((1..CLIENTS).map(async |client| {
        let redlock = fleet.connect(client).await;
        let is_rival = client % RIVAL_EVERY == 0;
        let name = if is_rival {
            "held"
        } else {
            &format!("{client}")
        };
        match redlock.lock(name).max_wait(TTL * 6).await {
            Ok(guard) => {
                assert!(
                    !is_rival || !held.is_valid(),
                    "client {client} has it as well"
                );
                drop(guard);
            }
            Err(error) => panic!("client {client} has no lock: {error}"),
        }
        redlock
    }));
    let clients = clients.await;
    let lasted = fleet.time.now() - restarted;
    assert!(lasted < TTL * 6, "{lasted:?}");
    assert_eq!(fleet.take_peak_connect_count(), 1);
    drop(clients);
}

/// A flush of a majority has the longest quarantine, because the other node still names the former
/// servers. With this drift it can exceed 30 s, depending on when the client last observed the nodes.
#[tokio::test(start_paused = true)]
async fn the_default_max_wait_outlasts_the_quarantine_after_a_flush() {
    for offset in (0..5).map(|step| Duration::from_millis(500) * step) {
        let fleet = Fleet::new();
        let builder = Fleet::builder().clock_drift_factor(0.09);
        let redlock = fleet.connect_with(0, builder).await;
        redlock.ready(TTL * 6).await.unwrap();
        tokio::time::sleep(offset).await;
        for server in &fleet.network.servers()[..2] {
            server.with(Server::flush);
        }
        let locked = redlock.lock("job").await;
        assert!(locked.is_ok(), "{offset:?}: {locked:?}");
    }
}
