//! Scenarios in which a lock's queue node fails and returns. The clients notice the return at
//! different times, so that some still wait on the next node when others release.

use std::cell::Cell;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{join, join_all};
use redlock_sim::{Data, Persistence};
use tokio::time::sleep;

use crate::types::Claim;
use crate::verification::simulation::rig::fleet::{Fleet, NODES};
use crate::verification::simulation::rig::locks::LockKind;
use crate::verification::simulation::rig::open_load::{Call, SECOND, Service};
use crate::verification::simulation::rig::placement::name_queued_on_last_node;

const QUEUE_NODE: usize = NODES - 1;
const OUTAGE: Duration = Duration::from_secs(6);
/// The longest time for which a lock may stay free. It allows for a few round trips, and is far below
/// the poll interval of a waiter that has missed the release.
const FREE_MAX: Duration = Duration::from_millis(150);

#[derive(Clone, Copy, Debug)]
enum Failure {
    Kill,
    Hang,
    Delay,
}

async fn start_on_durable_nodes(clients: usize, seed: u64) -> Arc<Service> {
    let fleet = Fleet::with_nodes(NODES, seed);
    for server in fleet.network.servers() {
        server.with(|server| server.settings_mut().persistence = Persistence::Always);
    }
    Service::start_on(fleet, clients, Fleet::builder()).await
}

async fn fail_and_return(service: &Service, failure: Failure) {
    let network = &service.fleet.network;
    let server = &network.servers()[QUEUE_NODE];
    let set_delay = |delay| {
        for client in 0..service.clients.len() {
            let route = network.route((client, QUEUE_NODE));
            route.modify(|route| route.extra_reply_delay = delay);
        }
    };
    match failure {
        Failure::Kill => server.crash(),
        Failure::Hang => server.set_paused(true),
        Failure::Delay => set_delay(Duration::from_millis(400)),
    }
    sleep(OUTAGE).await;
    match failure {
        Failure::Kill => server.restart(Data::Kept),
        Failure::Hang => server.set_paused(false),
        Failure::Delay => set_delay(Duration::ZERO),
    }
}

/// Lets eight clients take turns, and returns the longest wait that ends after the return.
async fn longest_wait_after_return(failure: Failure) -> Duration {
    let service = start_on_durable_nodes(8, 0).await;
    let name = name_queued_on_last_node(&service);
    let returned = service.now() + OUTAGE;
    let longest = Cell::new(Duration::ZERO);
    let turns = join_all(service.clients.iter().map(async |client| {
        while service.now() < returned + SECOND * 4 {
            let began = service.now();
            let guard = client.redlock.lock(&name).await.unwrap();
            if service.now() > returned {
                longest.set(longest.get().max(service.now() - began));
            }
            sleep(Duration::from_millis(20)).await;
            guard.finish().await.unwrap();
        }
    }));
    join(turns, fail_and_return(&service, failure)).await;
    longest.get()
}

/// A round of turns takes a quarter of a second, and a missed release adds a poll interval.
#[tokio::test(start_paused = true)]
async fn waiters_miss_no_release_when_the_queue_node_returns() {
    for failure in [Failure::Kill, Failure::Hang, Failure::Delay] {
        let wait = longest_wait_after_return(failure).await;
        assert!(wait < SECOND * 3 / 4, "{failure:?}: {wait:?}");
    }
}

/// The holder makes no call during the outage, and releases as soon as it has reconnected.
#[tokio::test(start_paused = true)]
async fn a_standby_is_notified_by_a_holder_that_has_only_reconnected() {
    for seed in 0..5 {
        let service = start_on_durable_nodes(2, seed).await;
        let name = name_queued_on_last_node(&service);
        let holder = &service.clients[0].redlock;
        let guard = holder.lock(&name).await.unwrap();
        let standby = service.clients[1].redlock.lock(&name).into_future();
        let release = async {
            fail_and_return(&service, Failure::Kill).await;
            while !holder.coordinator.queues.can_all_nodes_notify() {
                sleep(Duration::from_millis(10)).await;
            }
            guard.finish().await.unwrap();
            service.now()
        };
        let (acquired, released) = join(standby, release).await;
        let free = service.now() - released;
        assert!(acquired.is_ok() && free < FREE_MAX, "{seed}: {free:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_release_notifies_on_one_node_again_when_all_waiters_have_polled() {
    let service = start_on_durable_nodes(1, 0).await;
    let queues = &service.clients[0].redlock.coordinator.queues;
    let claim = Claim::mutex("job");
    let healthy = queues.notify_targets(&claim, claim.all_keys());
    fail_and_return(&service, Failure::Kill).await;
    sleep(SECOND * 15).await;
    assert_ne!(queues.notify_targets(&claim, claim.all_keys()), healthy);
    sleep(SECOND * 7).await;
    assert_eq!(queues.notify_targets(&claim, claim.all_keys()), healthy);
}

#[tokio::test(start_paused = true)]
async fn a_client_that_never_waits_does_not_remember_a_late_node() {
    let service = start_on_durable_nodes(1, 0).await;
    let queues = &service.clients[0].redlock.coordinator.queues;
    let claim = Claim::mutex("job");
    let healthy = queues.notify_targets(&claim, claim.all_keys());
    let calls = service.offer(Call::new(LockKind::Mutex), 2.0, OUTAGE * 2);
    join(calls, fail_and_return(&service, Failure::Delay)).await;
    assert_eq!(queues.notify_targets(&claim, claim.all_keys()), healthy);
}

/// Returns in how many of 200 moments `node` has a key of a try, although another owner has that key
/// on all other nodes. The holder could not restore it then.
async fn moments_with_key_of_try(node: usize, is_reader: bool) -> usize {
    let fleet = Fleet::new();
    let key = if is_reader {
        "job"
    } else {
        "redlock-quorum:slot:0:job"
    };
    let clients = join_all((0..8).map(|client| fleet.connect(client))).await;
    for client in &clients {
        client.ready(SECOND * 60).await.unwrap();
    }
    let servers = fleet.network.servers();
    for other in (0..NODES).filter(|other| *other != node) {
        servers[other].execute(&["SET", key, "holder", "PX", "60000"]);
    }
    let tries = join_all(clients.iter().map(async |client| {
        loop {
            if is_reader {
                client.rwlock("job").unwrap().try_read().await.unwrap_err();
            } else {
                let semaphore = client.semaphore("job", 1).unwrap();
                semaphore.try_acquire().await.unwrap_err();
            }
            sleep(Duration::from_millis(5)).await;
        }
    }));
    let counting = async {
        let mut count = 0;
        for _ in 0..200 {
            sleep(Duration::from_millis(7)).await;
            count += usize::from(!servers[node].holder_tokens(key).is_empty());
        }
        count
    };
    tokio::select! { biased; count = counting => count, _ = tries => unreachable!() }
}

#[tokio::test(start_paused = true)]
async fn a_flood_of_tries_leaves_room_for_a_restore_on_any_node() {
    for is_reader in [false, true] {
        let mut moments = Vec::new();
        for node in 0..NODES {
            moments.push(moments_with_key_of_try(node, is_reader).await);
        }
        // The other nodes get one check at a time. The queue node soon stops dealing the key.
        assert!(moments.iter().any(|count| *count < 30), "{moments:?}");
        assert!(moments.iter().all(|count| *count < 120), "{moments:?}");
    }
}

/// A local waiter refuses the tries without a request, so all commands are those of the queries.
#[tokio::test(start_paused = true)]
async fn a_flood_of_tries_shares_the_queries_that_confirm_its_refusals() {
    const TRIES: u32 = 1000;
    for is_reader in [false, true] {
        let service = Service::start(1).await;
        service.add_distance(Duration::from_millis(10));
        let redlock = &service.clients[0].redlock;
        let exclusive = || match is_reader {
            true => redlock.lock("job"),
            false => redlock.permit("job", 1),
        };
        let _held = exclusive().await.unwrap();
        let waiter = tokio::spawn(exclusive().into_future());
        sleep(SECOND / 10).await;

        let server = &service.fleet.network.servers()[0];
        let before = server.with(|server| server.commands_run());
        let arrivals = (0..TRIES).map(|number| SECOND / 5000 * number);
        let tried = service.offer_at(arrivals, |_| match is_reader {
            true => redlock.try_lock_shared("job").into_future(),
            false => redlock.try_permit("job", 1).into_future(),
        });
        for result in tried.await {
            assert!(result.unwrap_err().is_contended());
        }
        let commands = server.with(|server| server.commands_run()) - before;
        assert!(commands < u64::from(TRIES) / 5, "{commands}");
        waiter.abort();
    }
}

/// The bug: each node had missed a reply in turn, and was avoided. Without a dealer, all but one of
/// simultaneous tries were then refused, although the nodes were back and the lock was free.
#[tokio::test(start_paused = true)]
async fn tries_get_a_free_lock_right_after_a_pause_of_all_nodes() {
    let service = Service::start(1).await;
    service.add_distance(Duration::from_millis(10));
    let redlock = &service.clients[0].redlock;
    let lock = redlock.rwlock("job").unwrap();
    let writer = redlock.lock("job").await.unwrap();
    lock.try_read().await.unwrap_err();
    writer.finish().await.unwrap();

    let servers = service.fleet.network.servers();
    servers.iter().for_each(|server| server.set_paused(true));
    let arrivals = (0..60).map(|number| SECOND / 50 * number);
    let pause = async {
        sleep(SECOND * 3 / 2).await;
        servers.iter().for_each(|server| server.set_paused(false));
    };
    let tries = service.offer_at(arrivals, |_| redlock.try_lock_shared("job").into_future());
    join(tries, pause).await;
    sleep(SECOND / 2).await;

    let tried = join_all((0..8).map(|_| lock.try_read())).await;
    assert!(tried.iter().all(Result::is_ok), "{tried:?}");
}
