//! Scenarios for the meaning and the cost of a refused try.

use std::assert_matches;
use std::time::Duration;

use futures::future::join_all;
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use tokio::time::sleep;

use crate::verification::simulation::rig::fleet::{Fleet, NODES};
use crate::verification::simulation::rig::open_load::SECOND;
use crate::{Lock, LockError, Redlock};

const DISTANCE: Duration = Duration::from_millis(20);

type Call = fn(&Redlock) -> Lock;

async fn ready_client(fleet: &Fleet, client: usize) -> Redlock {
    let redlock = fleet.connect(client).await;
    redlock.ready(SECOND * 30).await.unwrap();
    sleep(SECOND).await;
    redlock
}

/// Sets the one-way delay between the first client and `node`.
fn set_distance(fleet: &Fleet, node: usize, delay: Duration) {
    fleet.network.route((0, node)).modify(|route| {
        route.delay_min = delay;
        route.delay_max = delay;
    });
}

#[tokio::test(start_paused = true)]
async fn a_refusal_takes_one_round_trip_and_only_the_first_is_an_attempt() {
    let calls: [Call; 3] = [
        |redlock| redlock.try_lock("job"),
        |redlock| redlock.try_lock_shared("job"),
        |redlock| redlock.try_lock_all(["free", "job"]),
    ];
    for call in calls {
        let fleet = Fleet::new();
        (0..NODES).for_each(|node| set_distance(&fleet, node, DISTANCE));
        let redlock = ready_client(&fleet, 0).await;
        let holder = ready_client(&fleet, 1).await;
        let guard = holder.lock("job").owner("alice").await.unwrap();
        for _ in 0..3 {
            let began = fleet.time.now();
            let error = call(&redlock).await.unwrap_err();
            assert!(fleet.time.now() - began < DISTANCE * 3, "{error}");
            let LockError::Contended { taken, .. } = &error else {
                panic!("{error}");
            };
            assert_eq!(taken[0].owner, "alice");
            assert_eq!(redlock.stats().attempts.contended, 1);
        }
        guard.finish().await.unwrap();
        call(&redlock).await.unwrap().finish().await.unwrap();
    }
}

/// The writer's release misses one node, which may be the dealer. A reader then holds the lock on
/// the other nodes.
#[tokio::test(start_paused = true)]
async fn readers_and_a_stale_key_refuse_no_reader() {
    for node in 0..NODES {
        let fleet = Fleet::new();
        let redlock = ready_client(&fleet, 0).await;
        let other = ready_client(&fleet, 1).await;
        let writer = other.lock("job").await.unwrap();
        redlock.try_lock_shared("job").await.unwrap_err();
        writer.finish().await.unwrap();
        sleep(SECOND).await;
        fleet.network.servers()[node].execute(&["SET", "job", "stale", "PX", "10000"]);
        let _reader = other.try_lock_shared("job").await.unwrap();

        let tried = join_all((0..20).map(|_| redlock.try_lock_shared("job"))).await;
        assert!(tried.iter().all(Result::is_ok), "{node}: {tried:?}");
    }
}

/// A waiter's only attempt times out, and it then waits for the holder, on healthy nodes.
#[tokio::test(start_paused = true)]
async fn a_try_does_not_repeat_the_outage_that_a_waiter_has_met() {
    let reader: [Call; 3] = [
        |it| it.lock("job"),
        |it| it.lock_shared("job"),
        |it| it.try_lock_shared("job"),
    ];
    let permit: [Call; 3] = [
        |it| it.permit("job", 1),
        |it| it.permit("job", 1),
        |it| it.try_permit("job", 1),
    ];
    for [holding, waiting, trying] in [reader, permit] {
        let fleet = Fleet::new();
        let redlock = ready_client(&fleet, 0).await;
        let _held = holding(&ready_client(&fleet, 1).await).await.unwrap();
        (0..NODES).for_each(|node| set_distance(&fleet, node, DISTANCE * 13));
        let waiter = tokio::spawn(waiting(&redlock));
        sleep(DISTANCE).await;
        (0..NODES).for_each(|node| set_distance(&fleet, node, DISTANCE / 20));
        sleep(SECOND / 2).await;
        assert_eq!(redlock.stats().attempts.no_quorum, 1);

        let error = trying(&redlock).await.unwrap_err();
        assert_matches!(error, LockError::Contended { .. });
        waiter.abort();
    }
}

/// Two near nodes grant the lock. Its fencing token needs another round on those two, and one of
/// them fills up before that round.
#[tokio::test(start_paused = true)]
async fn a_try_outlasts_a_node_that_begins_to_refuse_writes() {
    let fleet = Fleet::new();
    for (node, delay) in [DISTANCE, DISTANCE, DISTANCE * 2].into_iter().enumerate() {
        set_distance(&fleet, node, delay);
    }
    let redlock = ready_client(&fleet, 0).await;
    let earlier = redlock.lock("other").await.unwrap().fencing_token().get();
    let ahead = (earlier + 1_000_000).to_string();
    let servers = fleet.network.servers();
    for server in servers {
        server.execute(&["ZADD", "redlock-quorum:fences", &ahead, "job"]);
    }
    let filling = async {
        sleep(DISTANCE * 2).await;
        servers[0].with(|server| server.set_full(true));
    };
    let (tried, ()) = tokio::join!(redlock.try_lock("job"), filling);
    tried.unwrap().finish().await.unwrap();
    assert_eq!(redlock.stats().attempts.no_quorum, 1);
}

#[tokio::test(start_paused = true)]
async fn a_key_of_another_type_is_no_holder_and_is_named_in_the_error() {
    let fleet = Fleet::new();
    let redlock = ready_client(&fleet, 0).await;
    for server in fleet.network.servers() {
        server.execute(&["HSET", "job", "field", "value"]);
    }
    let mutex = redlock.mutex("job").unwrap();
    for tried in join_all((0..20).map(|_| mutex.try_lock())).await {
        let error = tried.unwrap_err();
        assert_matches!(error, LockError::NoQuorum { .. });
        assert!(error.to_string().contains("is not a lock"), "{error}");
    }
}

/// The denials report such a slot as free, because `MGET` does.
#[tokio::test(start_paused = true)]
async fn a_slot_of_another_type_is_attempted_once() {
    let fleet = Fleet::new();
    let redlock = ready_client(&fleet, 0).await;
    for server in fleet.network.servers() {
        server.execute(&["HSET", "redlock-quorum:slot:0:job", "field", "value"]);
    }
    let error = redlock.try_permit("job", 1).await.unwrap_err();
    assert_matches!(error, LockError::NoQuorum { .. });
    assert_eq!(redlock.stats().attempts.contended, 1);
}

/// All hosts try at once, over links of unequal lengths, and again as soon as the winner has
/// released the permit. What the losers have left on the dealer must not refuse all of them.
#[tokio::test(start_paused = true)]
async fn simultaneous_tries_for_a_released_permit_have_one_winner() {
    const HOSTS: usize = 4;
    let mut without_winner = Vec::new();
    for seed in 0..20 {
        let mut random = StdRng::seed_from_u64(seed);
        let fleet = Fleet::with_nodes(NODES, seed);
        let hosts = join_all((0..HOSTS).map(|host| ready_client(&fleet, host))).await;
        for round in 0..20 {
            for route in (0..HOSTS).flat_map(|host| (0..NODES).map(move |node| (host, node))) {
                let delay = Duration::from_micros(random.random_range(100..12_000));
                fleet.network.route(route).modify(|route| {
                    route.delay_min = delay;
                    route.delay_max = delay;
                });
            }
            let name = format!("job {}", round / 5);
            let tried = join_all(hosts.iter().map(|host| host.try_permit(&name, 1))).await;
            let mut winners = Vec::from_iter(tried.into_iter().flatten());
            assert!(winners.len() <= 1, "seed {seed}, round {round}");
            match winners.pop() {
                Some(winner) => winner.finish().await.unwrap(),
                None => without_winner.push((seed, round)),
            }
        }
    }
    assert_eq!(without_winner, []);
}
