//! Scenarios in which the distances between clients and nodes differ, so that the clients choose
//! different queue nodes for one lock.

use std::time::Duration;

use futures::future::{join, join_all};
use tokio::time::sleep;

use crate::verification::simulation::rig::fleet::NODES;
use crate::verification::simulation::rig::locks::LockKind;
use crate::verification::simulation::rig::open_load::{Call, SECOND};
use crate::verification::simulation::rig::placement::{name_queued_on_last_node, start_clients};
use crate::verification::simulation::rig::stalled_waiters::append_dead_queue_entries;

const MILLISECOND: Duration = Duration::from_millis(1);
const HOLD: Duration = Duration::from_millis(200);
/// How long the clients contend for a lock.
const CONTENDED: Duration = Duration::from_secs(10);

/// A client's round trip to each node, in milliseconds.
type RoundTrips = [u32; NODES];

/// Lets each client take one lock again and again. Each must get half of the mean number of turns,
/// and must have left all queues at the end.
async fn assert_all_get_turns(layout: &[RoundTrips]) {
    let service = start_clients(layout).await;
    let name = name_queued_on_last_node(&service);
    let end = service.now() + CONTENDED;
    let turns = join_all(service.clients.iter().map(async |client| {
        let mut turns = 0;
        loop {
            let guard = client.redlock.lock(&name).await.unwrap();
            if service.now() >= end {
                return turns;
            }
            turns += 1;
            sleep(HOLD).await;
            guard.finish().await.unwrap();
        }
    }))
    .await;
    let mean = turns.iter().sum::<usize>() / turns.len();
    assert!(turns.iter().all(|own| own * 2 >= mean), "{turns:?}");
    sleep(SECOND).await;
    for server in service.fleet.network.servers() {
        let keys = server.keys();
        assert!(!keys.iter().any(|key| key.contains(&name)), "{keys:?}");
    }
}

/// Each site queues on a node of its own. A release notifies both queues, and the site that has a
/// quorum nearby wins the race. The bug: the other site got no turn.
#[tokio::test(start_paused = true)]
async fn clients_at_two_sites_all_get_turns() {
    assert_all_get_turns(&[[1, 1, 70], [1, 1, 70], [70, 70, 1], [70, 70, 1]]).await;
}

/// The third node is late for half of the clients. The others queue on it, and so are notified
/// later. The bug: they got no turn.
#[tokio::test(start_paused = true)]
async fn clients_that_disagree_on_a_distant_node_all_get_turns() {
    assert_all_get_turns(&[[1, 3, 30], [3, 1, 36], [1, 3, 30], [3, 1, 36]]).await;
}

/// A standby keeps the queues on all nodes from expiring, so it must also remove dead clients from
/// them. No release does that while the lock is held.
#[tokio::test(start_paused = true)]
async fn a_standby_removes_dead_clients_from_all_queues_that_it_joins() {
    let service = start_clients(&[[1, 1, 70]; 2]).await;
    let _guard = service.clients[0].redlock.lock("job").await.unwrap();
    let queue = "redlock-quorum:queue:job";
    let standby = service.clients[1].redlock.lock("job").max_wait(SECOND * 11);
    let check = async {
        sleep(SECOND * 5).await;
        let servers = service.fleet.network.servers();
        for server in servers {
            append_dead_queue_entries(server, queue, 0..3);
        }
        sleep(SECOND * 5).await;
        for server in servers {
            let now = server.wall_time();
            let waiters = server.with(|server| server.members_alive(0, queue.as_bytes(), now));
            assert_eq!(waiters.len(), 1);
        }
    };
    let (waited, ()) = join(standby.into_future(), check).await;
    assert!(waited.is_err());
}

/// The bug: any read ended a sample, so the client reported the gap between two replies.
#[tokio::test(start_paused = true)]
async fn a_busy_client_reports_the_round_trip_of_a_distant_node() {
    let service = start_clients(&[[1, 1, 70]]).await;
    let calls = service.offer(Call::new(LockKind::Mutex), 100.0, SECOND);
    let reported = async {
        sleep(SECOND * 9 / 10).await;
        service.clients[0].redlock.stats().nodes[2].round_trip
    };
    let (_, reported) = join(calls, reported).await;
    assert!(reported >= Some(MILLISECOND * 70), "{reported:?}");
}

/// Load lengthens the round trips to all nodes. If the client took the nodes for distant ones, each
/// release would make a second node look for waiters.
#[tokio::test(start_paused = true)]
async fn a_release_notifies_on_one_node_if_near_nodes_are_equally_slow() {
    let service = start_clients(&[[1, 1, 1]]).await;
    let redlock = &service.clients[0].redlock;
    let servers = service.fleet.network.servers();
    let commands_run = || -> u64 {
        let each = servers
            .iter()
            .map(|server| server.with(|server| server.commands_run()));
        each.sum()
    };
    let commands_per_release = async || {
        for _ in 0..20 {
            redlock.lock("job").await.unwrap().finish().await.unwrap();
        }
        let guard = redlock.lock("job").await.unwrap();
        let before = commands_run();
        guard.finish().await.unwrap();
        commands_run() - before
    };
    let unloaded = commands_per_release().await;
    service.add_distance(MILLISECOND * 40);
    assert_eq!(commands_per_release().await, unloaded);
}
