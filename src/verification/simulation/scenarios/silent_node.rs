//! Scenarios in which connections stay open, but replies are slow or never arrive.

use std::assert_matches;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use futures::future::{join, join_all};
use tokio::time::sleep;

use crate::error::ExtendError;
use crate::internal::survivable_outage;
use crate::protocol::RECONNECT_BACKOFF_MAX;
use crate::verification::simulation::rig::fleet::{Fleet, NODES};
use crate::verification::simulation::rig::locks::LockKind;
use crate::verification::simulation::rig::open_load::{Call, SECOND, Service, count_lost};
use crate::{RedlockBuilder, TickOutcome};

const MILLISECOND: Duration = Duration::from_millis(1);
/// Longer than any scenario.
const FOR_EVER: Duration = Duration::from_hours(1);

/// Another application sends every node one command after another, each of which takes `each`.
async fn run_slow_commands(service: &Service, each: Duration, lasts: Duration) {
    let end = service.now() + lasts;
    let servers = service.fleet.network.servers();
    join_all(servers.iter().map(async |server| {
        while service.now() < end {
            server.run_slow_command(each).await;
        }
    }))
    .await;
}

/// The bugs: the client closed its connections after a second, and no handshake finished in time.
/// And of many clients, only the one that won the write of the node's record had a valid
/// observation, without which renewals do not count.
#[tokio::test(start_paused = true)]
async fn holders_keep_their_locks_beside_slow_commands_of_another_application() {
    for (clients, millis) in [(1, 1500), (1, 2000), (20, 1500)] {
        let service = Service::start(clients).await;
        let call = Call::new(LockKind::Mutex);
        let holders = service.start_holders(call).await;
        let load = service.offer(call.with_max_wait(SECOND), 10.0, SECOND * 30);
        join(
            load,
            run_slow_commands(&service, MILLISECOND * millis, SECOND * 30),
        )
        .await;
        service.assert_safe();
        assert_eq!(count_lost(&holders), 0, "{clients} clients, {millis} ms");
    }
}

/// `extend` waits for a node timeout and then fails, but a later reply still prolongs the lock.
#[tokio::test(start_paused = true)]
async fn extensions_take_effect_beside_slow_commands_of_another_application() {
    let service = Service::start(1).await;
    let redlock = &service.clients[0].redlock;
    let guard = redlock.lock("guarded").keep_alive(false).await.unwrap();
    let lock = redlock.token_lock("token").unwrap();
    let token = lock.take("", SECOND * 10).await.unwrap().token;
    let extending = async {
        for _ in 0..10 {
            sleep(MILLISECOND * 2600).await;
            let results = join(guard.extend(SECOND * 10), lock.extend(&token, SECOND * 10)).await;
            for result in <[_; 2]>::from(results) {
                assert_matches!(result, Ok(()) | Err(ExtendError::NoQuorum { .. }));
            }
        }
    };
    join(
        extending,
        run_slow_commands(&service, MILLISECOND * 1500, SECOND * 30),
    )
    .await;
    assert!(guard.is_valid());
    assert_eq!(lock.extend(&token, SECOND * 10).await, Ok(()));
}

/// All connections die without notice, as when a firewall forgets them. New connections work.
#[tokio::test(start_paused = true)]
async fn holders_survive_dead_connections_and_locking_resumes_after_the_stall_timeout() {
    for ttl in [1, 2, 3, 5, 10] {
        let service = Service::start(1).await;
        let mut held = Call::new(LockKind::Mutex);
        held.options.ttl = SECOND * ttl;
        let holders = service.start_holders(held).await;
        for node in 0..NODES {
            service.clients[0].sockets.stall_connections(node, FOR_EVER);
        }
        let result = Arc::clone(&service).call(Call::new(LockKind::Mutex)).await;
        assert_eq!(result.error, None);
        assert!(result.returned - result.began < SECOND * 4, "{result:?}");
        sleep(SECOND * 12).await;
        service.assert_safe();
        assert_eq!(count_lost(&holders), 0, "a TTL of {ttl} s");
    }
}

/// The same for a holder that extends its lock itself, as the clients of `redlock serve` do.
#[tokio::test(start_paused = true)]
async fn holders_that_extend_a_short_ttl_survive_dead_connections() {
    for ttl in [2, 3, 5, 10].map(|seconds| SECOND * seconds) {
        let service = Service::start(1).await;
        let lock = service.clients[0].redlock.token_lock("token").unwrap();
        let token = lock.take("", ttl).await.unwrap().token;
        sleep(ttl / 3).await;
        for node in 0..NODES {
            service.clients[0].sockets.stall_connections(node, FOR_EVER);
        }
        let expiry = service.now() + ttl * 2 / 3;
        while let Err(error) = lock.extend(&token, ttl).await {
            assert!(service.now() < expiry, "a TTL of {ttl:?}: {error}");
            sleep(MILLISECOND * 50).await;
        }
    }
}

/// No handshake with these nodes would finish in time, so all holders need their connections.
#[tokio::test(start_paused = true)]
async fn leaving_a_short_ttl_on_slow_nodes_keeps_the_connections() {
    let service = Service::start(1).await;
    let redlock = &service.clients[0].redlock;
    let guard = redlock.lock("job").ttl(SECOND * 3).await.unwrap();
    sleep(MILLISECOND * 400).await;
    service.add_distance(MILLISECOND * 1500);
    assert_eq!(guard.leave(SECOND * 60).await, Ok(()));
    sleep(SECOND / 10).await;
    for node in redlock.stats().nodes {
        assert_eq!((node.connected, node.failure), (1, None));
    }
}

/// The outage is the one that the tool prints. For one of the holders, it begins just before a renewal.
#[tokio::test(start_paused = true)]
async fn holders_survive_the_outage_that_follows_from_their_settings() {
    let usual = Fleet::builder;
    for builder in [
        usual(),
        usual().ttl(SECOND * 5),
        usual().ttl(SECOND * 20),
        usual().ttl(SECOND * 30).max_ttl(SECOND * 30),
        usual().clock_drift_factor(0.09),
        usual().node_timeout(SECOND),
        usual().ttl(SECOND * 15).connect_timeout(SECOND * 3),
    ] {
        let settings = builder.clone().settings().unwrap();
        let outage = survivable_outage(&settings);
        assert!(!outage.is_zero());
        // A simulated connection attempt succeeds as soon as its route opens. A real one has lost
        // its packets, and can time out.
        let cut = outage + settings.values.connect_timeout;
        for offset in (0..4).map(|step| MILLISECOND * 650 * step) {
            let lost = count_lost_in_cut(builder.clone(), offset, cut).await;
            assert_eq!(lost, 0, "{outage:?}, offset {offset:?}");
        }
        // The formula leaves little unused.
        let too_long = cut + RECONNECT_BACKOFF_MAX + settings.node_timeout() * 2 + SECOND;
        let lost = count_lost_in_cut(builder, Duration::ZERO, too_long).await;
        assert!(lost > 0, "{outage:?}");
    }
}

/// Cuts a client off from all nodes, `offset` after its first renewals. Returns the number of its
/// holders that lose their lock.
async fn count_lost_in_cut(builder: RedlockBuilder, offset: Duration, lasts: Duration) -> usize {
    let ttl = builder.clone().settings().unwrap().ttl();
    let service = Service::start_with(1, builder).await;
    let mut held = Call::new(LockKind::Mutex);
    held.options.ttl = ttl;
    let holders = service.start_holders(held).await;
    sleep(ttl / 3 + offset).await;
    let set_open = |is_open| {
        for node in 0..NODES {
            let route = service.fleet.network.route((0, node));
            route.modify(|route| route.is_open = [is_open; 2]);
        }
    };
    // TCP retransmits so late that the old connections may be of no use afterwards.
    for node in 0..NODES {
        service.clients[0].sockets.stall_connections(node, FOR_EVER);
    }
    set_open(false);
    sleep(lasts).await;
    set_open(true);
    sleep(ttl).await;
    count_lost(&holders)
}

/// The connection to a hung node stays open for a third of the TTL, but after four node timeouts
/// no call waits for that node, and no work piles up for it.
#[tokio::test(start_paused = true)]
async fn a_silent_minority_gets_no_attempts_and_delays_no_call() {
    let service = Service::start(2).await;
    let [first, second] = [0, 1].map(|client| &service.clients[client].redlock);
    let _guard = first.lock("split").await.unwrap();
    sleep(SECOND / 10).await;
    let servers = service.fleet.network.servers();
    servers[1].delete_keys(&["split".to_owned()]);
    servers[2].set_paused(true);
    let call = Call::new(LockKind::Mutex);
    service.offer(call, 100.0, MILLISECOND * 1300).await;

    let pending = || second.stats().nodes[2].releases_pending;
    let before = pending();
    let results = service.offer(call, 100.0, SECOND / 2).await;
    assert!(results.iter().all(|result| result.error.is_none()));
    assert_eq!(pending(), before);

    // One node grants and one denies, so only the hung node could still decide the attempt.
    let began = service.now();
    let single = second.mutex("split").unwrap();
    let single = single.retry(crate::Retry::fixed(1, Duration::ZERO));
    assert!(single.lock().await.unwrap_err().is_contended());
    assert_eq!(second.stats().held_back, 0);
    second.shutdown().await;
    assert!(service.now() - began < MILLISECOND * 50);
}

/// The connection of a hung node takes no more bytes, so a command stays in the process. The bug:
/// after a timeout, that node got a release for the key that it had never been asked to set.
#[tokio::test(start_paused = true)]
async fn an_attempt_that_was_never_written_needs_no_release() {
    let service = Service::start(1).await;
    let client = &service.clients[0];
    client.sockets.fill_send_buffers();
    let mutex = client.redlock.mutex("job").unwrap();
    // The driver has already encoded the first command, and can withdraw only later ones.
    for _ in 0..3 {
        assert!(mutex.try_lock().await.is_err());
    }
    for node in client.redlock.stats().nodes {
        assert_eq!(node.releases_pending, 1);
    }
}

/// After winning a claim, a replica waits for all nodes to rule out an earlier one. That wait for a
/// hung node is longer than this job's lateness.
#[tokio::test(start_paused = true)]
async fn a_tick_that_was_claimed_in_time_runs_beside_a_hung_node() {
    let fleet = Fleet::new();
    let redlock = fleet.connect(0).await;
    redlock.ready(SECOND * 60).await.unwrap();
    sleep(SECOND).await;
    let job = redlock.periodic_job("report").unwrap();
    let job = job.max_lateness(MILLISECOND * 100);
    fleet.network.servers()[2].set_paused(true);
    let now_ms = redlock.coordinator.nodes.env.wall_micros() / 1000;
    let tick = UNIX_EPOCH + Duration::from_millis(now_ms);
    let run = job.run_once(tick, async |_, _| Ok::<_, !>(()));
    assert_eq!(run.await, Ok(TickOutcome::Ran(())));
}
