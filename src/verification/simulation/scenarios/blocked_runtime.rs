//! Simulation of clients whose runtime is blocked by synchronous work, so that the watchdog renews
//! their leases: faults for seeded runs, and fixed scenarios.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use rand::RngExt as _;
use rand::rngs::StdRng;
use redlock_sim::Data;
use tokio::time::sleep;

use crate::group::TAKEOVERS_MAX;
use crate::verification::simulation::rig::clock::ClientEnv;
use crate::verification::simulation::rig::fault_kind::{DataLoss, FaultKind};
use crate::verification::simulation::rig::fault_schedule::{
    Fault, WorldSize, log_uniform_duration,
};
use crate::verification::simulation::rig::fleet::{Fleet, NODES};
use crate::verification::simulation::rig::sockets::Sockets;
use crate::{Guard, Redlock, RedlockBuilder};

const SECOND: Duration = Duration::from_secs(1);
const MILLISECOND: Duration = Duration::from_millis(1);
/// Longer than the quarantine of new nodes.
const READY_TIMEOUT: Duration = Duration::from_secs(30);
const KEY: &str = "job";

/// The share of seeds in which runtimes are blocked.
const BLOCKED_RUNTIME_SHARE: f64 = 0.3;
const BLOCKS_FOR: Range<Duration> = Duration::from_millis(200)..Duration::from_secs(8);
/// The delay of late replies.
const LATE_BY: Range<Duration> = Duration::from_millis(200)..Duration::from_secs(2);
/// The maximum number of connections whose replies are delayed while a runtime is blocked.
const LATE_CONNECTIONS_MAX: usize = 4;
/// The probability that replies are still delayed when the runtime is unblocked. At that moment,
/// the client's main connection and the watchdog's side connection are both in use.
const LATE_ACROSS_UNBLOCK_SHARE: f64 = 0.6;
/// The probability that a server restarts while its replies are in flight.
const CRASH_SHARE: f64 = 0.4;

/// In some seeds, adds faults that block a client's runtime and meanwhile delay the replies on some
/// connections. The client and its watchdog have separate connections to a node, so that node's
/// replies can then arrive out of order.
pub(crate) fn add_faults(random: &mut StdRng, size: WorldSize, list: &mut Vec<Fault>) {
    if !random.random_bool(BLOCKED_RUNTIME_SHARE) {
        return;
    }
    let mut at = Duration::ZERO;
    loop {
        at += Duration::from_millis(random.random_range(200..2000));
        let lasts =
            log_uniform_duration(random, &BLOCKS_FOR).min(size.faults_end.saturating_sub(at));
        if lasts.is_zero() {
            return;
        }
        let client = random.random_range(0..size.clients);
        Fault::immediate(at, lasts, FaultKind::BlockRuntime(client)).add_unless_overlapping(list);
        for _ in 0..random.random_range(0..=LATE_CONNECTIONS_MAX) {
            let address = random.random_range(0..size.addresses);
            let late_by = log_uniform_duration(random, &LATE_BY).min(lasts);
            let late_at = if random.random_bool(LATE_ACROSS_UNBLOCK_SHARE) {
                at + lasts - late_by.mul_f64(random.random_range(0.0..1.0))
            } else {
                at + lasts.mul_f64(random.random_range(0.0..1.0))
            };
            if late_at + late_by >= size.faults_end {
                continue;
            }
            Fault::immediate(late_at, late_by, FaultKind::LateReplies { client, address })
                .add_unless_overlapping(list);
            if random.random_bool(CRASH_SHARE) {
                let crash_at = late_at + late_by.mul_f64(random.random_range(0.0..0.8));
                let crash = FaultKind::Crash(address, DataLoss::Everything);
                Fault::immediate(crash_at, late_by / 10, crash).add_unless_overlapping(list);
            }
        }
    }
}

/// A client whose runtime can be blocked.
struct BlockableClient {
    redlock: Redlock,
    env: Arc<ClientEnv>,
    sockets: Sockets,
}

impl BlockableClient {
    async fn start(fleet: &Fleet, builder: RedlockBuilder, sockets: Sockets) -> Self {
        let client_env = fleet.new_env(0);
        let settings = builder.settings_or_first_error().unwrap();
        let redlock = settings
            .connect_via(Arc::<ClientEnv>::clone(&client_env), &sockets)
            .await;
        redlock.ready(READY_TIMEOUT).await.unwrap();
        sleep(SECOND).await;
        Self {
            redlock,
            env: client_env,
            sockets,
        }
    }

    /// Starts a client that uses all nodes, acquires the lock, and blocks the client's runtime.
    async fn start_blocked_with_lock(fleet: &Fleet) -> (Self, Guard) {
        let service = Self::start(fleet, Fleet::builder(), fleet.new_sockets(0)).await;
        let guard = service.redlock.lock(KEY).await.unwrap();
        sleep(SECOND / 10).await;
        service.env.block_runtime();
        (service, guard)
    }
}

fn restart_without_data(fleet: &Fleet, node: usize) {
    let server = &fleet.network.servers()[node];
    server.crash();
    server.restart(Data::Wiped);
}

fn has_key(fleet: &Fleet, node: usize) -> bool {
    !fleet.network.servers()[node].holder_tokens(KEY).is_empty()
}

/// The bug: the watchdog did not restore keys, so the lock was lost at the second restart.
#[tokio::test(start_paused = true)]
async fn locks_survive_empty_restarts_ten_seconds_apart() {
    for first_after in [1, 4, 7, 13] {
        let fleet = Fleet::new();
        let (_service, guard) = BlockableClient::start_blocked_with_lock(&fleet).await;
        sleep(SECOND * first_after).await;
        for node in 0..NODES {
            restart_without_data(&fleet, node);
            sleep(SECOND * if first_after < 7 { 15 } else { 10 }).await;
            assert_eq!(guard.check(), Ok(()), "{first_after} s, node {node}");
        }
    }
}

/// Only two nodes have the lock's key, as if the third had denied the attempt. The watchdog must
/// set the key on the third node, so that the lock survives the crash of another node.
#[tokio::test(start_paused = true)]
async fn a_lock_survives_a_deleted_key_on_one_node_and_a_later_crash_of_another() {
    let fleet = Fleet::new();
    let (_service, guard) = BlockableClient::start_blocked_with_lock(&fleet).await;
    fleet.network.servers()[2].delete_keys(&[KEY.to_owned()]);
    sleep(SECOND * 15).await;
    fleet.network.servers()[0].crash();
    sleep(SECOND * 30).await;
    assert_eq!(guard.check(), Ok(()));
}

/// The bug: the reported loss blamed the client's process, although the cause was that the nodes
/// refused the watchdog's connections.
#[tokio::test(start_paused = true)]
async fn a_loss_says_why_the_watchdog_could_not_connect() {
    let fleet = Fleet::new();
    let (_service, guard) = BlockableClient::start_blocked_with_lock(&fleet).await;
    for server in fleet.network.servers() {
        server.crash();
    }
    let loss = guard.lost().await.to_string();
    assert!(loss.contains("connection refused"), "{loss}");
}

/// A key that the watchdog restores must not outlive the lock's release. The test tries a release
/// at each millisecond around the restore. The holder's process ends right afterwards, so that its
/// main connection cannot repeat the release.
#[tokio::test(start_paused = true)]
async fn a_key_that_the_watchdog_restores_is_released() {
    let restored_after = {
        let fleet = Fleet::new();
        let _blocked = BlockableClient::start_blocked_with_lock(&fleet).await;
        fleet.network.servers()[2].delete_keys(&[KEY.to_owned()]);
        let began = fleet.time.now();
        while !has_key(&fleet, 2) {
            sleep(MILLISECOND).await;
        }
        fleet.time.now() - began
    };
    for early in 0..8 {
        let fleet = Fleet::new();
        let (service, guard) = BlockableClient::start_blocked_with_lock(&fleet).await;
        fleet.network.servers()[2].delete_keys(&[KEY.to_owned()]);
        sleep(restored_after - MILLISECOND * early).await;
        // Stall the watchdog's connection, so that the release reaches the node before the command
        // that restores the key.
        service.sockets.stall_newest_connection(2, SECOND / 4);
        service.env.unblock_runtime();
        guard.finish().await.unwrap();
        sleep(SECOND / 2).await;
        service.sockets.kill_process();
        assert!(
            !has_key(&fleet, 2),
            "released {early} ms before the restore"
        );
    }
}

/// The order of events of the bug:
///
/// 1. B's runtime is blocked. Its watchdog observes the only node, and the last reply is late.
/// 2. A takes the lock. The node restarts without it.
/// 3. B's runtime runs again, connects, and puts the node into quarantine.
/// 4. The late reply arrives and replaces that observation. B acquires the lock that A holds.
#[tokio::test(start_paused = true)]
async fn a_late_watchdog_reply_from_before_a_rollback_allows_no_second_holder() {
    let one = || Redlock::builder().nodes(["redis://n0"]);
    for replies in 0..6 {
        let fleet = Fleet::new();
        let b = BlockableClient::start(&fleet, one(), fleet.new_sockets(0)).await;
        let a = fleet.connect_with(1, one()).await;
        let _own = b.redlock.lock("own").await.unwrap();
        let server = &fleet.network.servers()[0];
        let snapshot = server.with(|server| server.snapshot());
        b.env.block_runtime();
        for _ in 0..=replies {
            b.sockets.wait_for_next_write().await;
        }
        b.sockets.delay_replies(0, SECOND * 3 / 4);
        sleep(SECOND / 20).await;
        let first = a.lock(KEY).await.unwrap();
        server.crash();
        server.restart(Data::Saved(snapshot));
        b.env.unblock_runtime();
        let second = b.redlock.lock(KEY).max_wait(SECOND * 3).await;
        assert!(
            second.is_err() || !first.is_valid(),
            "two holders: {replies}"
        );
    }
}

/// The client takes its first lock while its process can start no thread. After that shortage, it
/// either takes another lock or only renews the first one, and then blocks its runtime.
#[tokio::test(start_paused = true)]
async fn a_watchdog_that_failed_to_start_is_started_by_the_next_lock_or_renewal() {
    for takes_another_lock in [true, false] {
        let fleet = Fleet::new();
        let service = BlockableClient::start(&fleet, Fleet::builder(), fleet.new_sockets(0)).await;
        service.sockets.set_lacks_threads(true);
        let mut guards = vec![service.redlock.lock(KEY).await.unwrap()];
        sleep(SECOND).await;
        service.sockets.set_lacks_threads(false);
        if takes_another_lock {
            guards.push(service.redlock.lock("another").await.unwrap());
        } else {
            sleep(SECOND * 4).await;
        }
        service.env.block_runtime();
        sleep(SECOND * 30).await;
        assert!(guards.iter().all(Guard::is_valid), "{takes_another_lock}");
    }
}

/// All threads of the runtime are blocked for good. One guard is checked after two minutes, and
/// the other lock only through its `Lease`.
#[tokio::test(start_paused = true)]
async fn a_lock_of_a_blocked_runtime_expires_ten_minutes_after_the_last_check_of_its_guard() {
    const MINUTE: Duration = Duration::from_mins(1);
    let fleet = Fleet::new();
    let service = BlockableClient::start(&fleet, Fleet::builder(), fleet.new_sockets(0)).await;
    let checked = service.redlock.lock(KEY).await.unwrap();
    let other = service.redlock.lock("other").await.unwrap();
    service.env.block_runtime();
    sleep(MINUTE * 2).await;
    checked.check().unwrap();
    sleep(MINUTE * 7).await;
    other.lease().check().unwrap();
    sleep(MINUTE * 2).await;
    assert!(checked.is_valid() && !other.is_valid());
    sleep(MINUTE * 3 / 2).await;
    assert!(!checked.is_valid() && !has_key(&fleet, 0));
}

#[tokio::test(start_paused = true)]
async fn clients_beyond_the_takeover_limit_keep_their_locks() {
    let fleet = Fleet::new();
    let process = fleet.new_sockets(0);
    let mut services = Vec::new();
    for _ in 0..TAKEOVERS_MAX + 2 {
        services.push(BlockableClient::start(&fleet, Fleet::builder(), process.clone()).await);
    }
    let mut guards = Vec::new();
    for (number, service) in services.iter().enumerate() {
        guards.push(service.redlock.lock(number.to_string()).await.unwrap());
        service.env.block_runtime();
    }
    sleep(SECOND * 15).await;
    assert!(guards.iter().all(Guard::is_valid));
}
