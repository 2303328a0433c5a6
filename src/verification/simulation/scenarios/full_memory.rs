//! Scenarios with a server whose memory is full, so that it refuses new keys and `SCRIPT LOAD`.

use futures::future::join_all;
use redlock_sim::{Data, Persistence, Server, Version};
use tokio::time::sleep;

use crate::verification::simulation::rig::fleet::Fleet;
use crate::verification::simulation::rig::open_load::{SECOND, Service};
use crate::{NodeFailure, NodeOptions, Redlock};

fn one_durable_valkey() -> Fleet {
    let fleet = Fleet::with_nodes(1, 0);
    fleet.network.server_at(0).with(|server| {
        server.settings_mut().version = Version::Valkey92;
        server.settings_mut().persistence = Persistence::Always;
    });
    fleet
}

fn restart_with_full_memory(fleet: &Fleet, data: Data) {
    let server = fleet.network.server_at(0);
    server.restart(data);
    server.with(|server| server.set_full(true));
}

#[tokio::test(start_paused = true)]
async fn a_holder_that_reconnects_to_a_full_server_keeps_its_lock() {
    let fleet = one_durable_valkey();
    let holder = fleet.connect(0).await;
    let held = holder.lock("job").await.unwrap();
    restart_with_full_memory(&fleet, Data::Kept);
    sleep(SECOND * 30).await;
    held.finish().await.unwrap();
    assert!(fleet.network.server_at(0).holder_tokens("job").is_empty());
}

/// The server process has refused every `SCRIPT LOAD`, and is older than a quarantine. At a local
/// address, a new client would skip the quarantine after a flush if the process looked unused.
#[tokio::test(start_paused = true)]
async fn a_full_server_gets_a_quarantine_after_a_flush_and_after_an_empty_restart() {
    for url in ["redis://n0", "redis://localhost"] {
        for is_flushed in [true, false] {
            let fleet = one_durable_valkey();
            let builder = Redlock::builder().nodes([NodeOptions::new(url).name("n0")]);
            let first = fleet.connect_with(0, builder.clone()).await;
            restart_with_full_memory(&fleet, Data::Kept);
            sleep(SECOND * 30).await;
            assert!(first.has_quorum(), "{first:?}");
            first.shutdown().await;

            if is_flushed {
                fleet.network.server_at(0).with(Server::flush);
            } else {
                restart_with_full_memory(&fleet, Data::Wiped);
            }
            let second = fleet.connect_with(1, builder).await;
            sleep(SECOND * 20).await;
            let nodes = second.nodes();
            let is_quarantined =
                matches!(nodes[0].failure(), Some(NodeFailure::Quarantined { .. }));
            assert!(is_quarantined, "{url}, {is_flushed}: {nodes:?}");
        }
    }
}

/// Waiters avoid both nodes, and use the third one, whatever its rank for the lock.
#[tokio::test(start_paused = true)]
async fn a_release_notifies_a_waiter_beside_a_full_node_and_a_distant_one() {
    let fleet = Fleet::new();
    for client in 0..2 {
        fleet.network.route((client, 1)).modify(|route| {
            route.delay_min = SECOND / 25;
            route.delay_max = route.delay_min;
        });
    }
    let (holder, waiter) = (fleet.connect(0).await, fleet.connect(1).await);
    sleep(SECOND * 30).await;
    fleet.network.server_at(0).with(|server| {
        server.settings_mut().max_memory = 1;
        server.set_full(true);
    });
    sleep(SECOND * 30).await;
    for name in (0..12).map(|number| format!("job-{number}")) {
        let held = holder.lock(&name).await.unwrap();
        let release = async {
            sleep(SECOND / 5).await;
            drop(held);
            fleet.time.now()
        };
        let (released_at, next) = tokio::join!(release, waiter.lock(&name));
        let waited = fleet.time.now() - released_at;
        assert!(waited < SECOND * 3 / 10, "{name}: {waited:?}");
        next.unwrap().finish().await.unwrap();
    }
}

/// The calls share the queue of their first name, so only the first of them makes attempts.
#[tokio::test(start_paused = true)]
async fn waiters_behind_a_call_for_other_names_report_its_outage() {
    let service = Service::start(1).await;
    for server in service.fleet.network.servers() {
        server.with(|server| server.set_full(true));
    }
    let redlock = &service.clients[0].redlock;
    let calls = ["b", "c", "d"].map(async |name| {
        let call = redlock.lock_all(["a", name]).max_wait(SECOND / 2);
        let error = call.await.unwrap_err().to_string();
        assert!(
            error.contains(&format!("no quorum for \"a, {name}\"")),
            "{error}"
        );
        assert!(error.contains("out of memory"), "{error}");
    });
    join_all(calls).await;
}
