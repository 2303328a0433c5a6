//! FIFO waiting: waiters do not poll, no waiter is lost, and no key is left behind.

use std::assert_matches;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::future::{join_all, try_join_all};
use redlock_quorum::internal::fifo_polling_after;
use redlock_quorum::lock::Lock;
use redlock_quorum::testing::LocalCluster;
use redlock_quorum::testing::history::check;
use redlock_quorum::{LockError, Redlock, Retry};
use tokio::task::JoinHandle;
use tokio::time::timeout;

use crate::stress::{has_begun, see};
use crate::support::{
    FOREIGN, LONG, SLACK, builder, calls, client, eventually, everywhere, give_back, is_kvrocks,
    now, origin, plant, queues, run, servers,
};

pub(crate) const KEY: &str = "job";
/// The interval at which a waiter checks the lock even if it was not notified.
pub(crate) const WAITER_POLL: Duration = Duration::from_secs(1);

/// A wait of this length means that a waiter [`by_notification`] was forgotten. Longer than a pause
/// of the machine.
const FORGOTTEN: Duration = Duration::from_secs(15);

/// FIFO order, but a waiter that was not notified sleeps for longer than [`FORGOTTEN`] instead of half a
/// second.
pub(crate) fn by_notification() -> Retry {
    fifo_polling_after(FORGOTTEN * 3)
}

/// Waits for the lock in a task, and releases it.
pub(crate) fn waits(lock: Lock) -> JoinHandle<()> {
    tokio::spawn(async move { give_back(lock.await.unwrap()).await })
}

/// Waits in a task, but only for a notification.
pub(crate) fn waits_for_call(redlock: &Redlock, name: &str) -> JoinHandle<()> {
    waits(redlock.lock(name).retry(by_notification()).max_wait(LONG))
}

/// Awaits a waiter that uses [`by_notification`], after its lock has become free.
///
/// # Panics
///
/// If the waiter was not notified.
pub(crate) async fn is_called<T>(waiter: JoinHandle<T>) -> T {
    let ended = timeout(FORGOTTEN, waiter).await;
    ended.expect("the waiter was forgotten").unwrap()
}

/// The nodes that have a queue.
pub(crate) fn queue_nodes(cluster: &LocalCluster) -> Vec<usize> {
    (0..cluster.len())
        .filter(|node| !queues(cluster, *node).is_empty())
        .collect()
}

/// Waits until this many clients are in one queue for the lock, and returns its node. The queue may
/// move soon after.
#[track_caller]
pub(crate) fn queued(
    cluster: &LocalCluster,
    name: &str,
    clients: i64,
) -> impl Future<Output = usize> {
    let queue = format!("redlock-quorum:queue:{name}");
    let found = Arc::new(AtomicUsize::new(0));
    let at = Arc::clone(&found);
    let stand = eventually(SLACK, (queue.clone(), clients), move || {
        let length = |node| cluster.command(node, &["ZCARD", &queue]).ok()?.int();
        let node = (0..cluster.len()).find(|node| length(*node) == Some(clients));
        at.store(node.unwrap_or_default(), Ordering::Relaxed);
        node.is_some()
    });
    async move {
        stand.await;
        found.load(Ordering::Relaxed)
    }
}

/// Checks that all locks and queues are gone. A node would keep a queue for ten seconds after the last
/// registration.
#[track_caller]
pub(crate) fn ends_empty(cluster: &LocalCluster) -> impl Future<Output = ()> {
    eventually(
        Duration::from_secs(9),
        "no key and no queue is left",
        move || {
            let keys = |node| cluster.keys(node).is_ok_and(|keys| keys.is_empty());
            (0..cluster.len()).all(keys) && queue_nodes(cluster).is_empty()
        },
    )
}

/// Runs `each` sections by each of these clients at once, and checks the history of all.
pub(crate) async fn contend<'a>(
    clients: impl IntoIterator<Item = &'a Redlock>,
    each: usize,
    retry: Retry,
) {
    let tasks = clients.into_iter().enumerate().map(|(i, redlock)| {
        let mutex = redlock.mutex(KEY).unwrap().retry(retry).max_wait(LONG);
        tokio::spawn(async move {
            let mut sections = Vec::new();
            for _ in 0..each {
                let requested_at = origin();
                let guard = mutex.lock().await.unwrap();
                let mut section = has_begun(format!("client {i}"), requested_at, &guard);
                tokio::time::sleep(Duration::from_millis(1)).await;
                see(&guard, &mut section);
                section.ended_at = Some(origin());
                give_back(guard).await;
                sections.push(section);
            }
            sections
        })
    });
    let sections = try_join_all(tasks).await.unwrap().concat();
    check(&sections).assert_ok();
}

/// pottery, node-redlock: retry storms.
#[tokio::test(flavor = "multi_thread")]
async fn many_waiters_cause_no_retry_storm() {
    let cluster = servers(3);
    let holder = client(&cluster).await;
    let redlock = client(&cluster).await;
    let guard = holder.lock(KEY).await.unwrap();
    let waiting: Vec<_> = (0..1000)
        .map(|_| waits(redlock.lock(KEY).max_wait(LONG)))
        .collect();
    queued(&cluster, KEY, 1).await;
    let before = asked(&cluster);
    let watched = now();
    tokio::time::sleep(3 * WAITER_POLL).await;
    let asked = asked(&cluster) - before;
    // The head checks at most twice a second. The last commands of its attempt may have arrived late.
    assert!(
        asked <= 2 * watched.elapsed().as_secs() + 10,
        "{asked} commands in {:?}",
        watched.elapsed()
    );

    waiting.iter().step_by(2).for_each(JoinHandle::abort);
    give_back(guard).await;
    let ended = join_all(waiting).await;
    let served = ended.iter().filter(|ended| ended.is_ok()).count();
    assert!(served >= 500, "{served}");
    ends_empty(&cluster).await;
}

/// The commands by which locks are taken, released and waited for.
fn asked(cluster: &LocalCluster) -> u64 {
    // On Kvrocks each `SET` is part of a script.
    let commands = &["set", "eval", "evalsha"][usize::from(is_kvrocks())..];
    (0..cluster.len())
        .flat_map(|node| {
            commands
                .iter()
                .map(move |command| calls(cluster, node, command))
        })
        .sum()
}

/// A single waiter that was forgotten would sleep for longer than all waits may take. Notifications are also
/// cheap.
#[tokio::test(flavor = "multi_thread")]
async fn a_release_notifies_waiters_of_other_clients() {
    let cluster = servers(5);
    let clients = join_all((0..4).map(|_| client(&cluster))).await;
    // The first release may notify nobody, because nobody knows yet that the lock is contended.
    contend(&clients, 5, Retry::fifo()).await;
    let before = asked(&cluster);
    let started = now();
    contend(&clients, 25, by_notification()).await;
    assert!(started.elapsed() < FORGOTTEN, "{:?}", started.elapsed());
    let asked = asked(&cluster) - before;
    // For each node a lock and a release, and some for the queue.
    assert!(
        asked <= 100 * (2 * 5 + 5),
        "{asked} commands for 100 sections"
    );
    ends_empty(&cluster).await;
}

/// The bug: the client behind four that had died polled after 16 s, and the one behind seven after
/// two minutes.
#[tokio::test(flavor = "multi_thread")]
async fn a_free_lock_is_taken_soon_when_the_holder_and_the_next_clients_have_died() {
    let cluster = servers(3);
    let redlock = client(&cluster).await;
    everywhere(&cluster, &["SET", KEY, FOREIGN]);
    let waiting = waits(redlock.lock(KEY).max_wait(LONG * 3));
    let node = queued(&cluster, KEY, 1).await;
    let queue = format!("redlock-quorum:queue:{KEY}");
    // Nobody is subscribed to their channels.
    for dead in ["1", "2", "3", "4", "5", "6", "7", "8"] {
        run(&cluster, node, &["ZADD", &queue, dead, dead]);
    }
    // The waiter has removed them, although the lock is held.
    queued(&cluster, KEY, 1).await;
    everywhere(&cluster, &["DEL", KEY]);
    let next = timeout(3 * WAITER_POLL + SLACK, waiting).await;
    next.expect("the last one polls").unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn queue_time_counts_toward_max_wait_and_the_error_has_the_cause() {
    let cluster = servers(3);
    let holder = client(&cluster).await;
    let redlock = client(&cluster).await;
    let guard = holder.lock(KEY).await.unwrap();
    let first = waits(redlock.lock(KEY).max_wait(LONG));
    queued(&cluster, KEY, 1).await;
    let started = now();
    let max_wait = Duration::from_millis(200);
    let error = redlock.lock(KEY).max_wait(max_wait).await.unwrap_err();
    assert!(started.elapsed() >= max_wait && started.elapsed() < SLACK);
    assert_matches!(
        error.reason(),
        LockError::Contended { .. },
        "what the first has heard: {error}"
    );
    give_back(guard).await;
    first.await.unwrap();
}

/// A notified client hands the lock to another waiter in its process, which was never in the queue. On the
/// queue node the key is gone before the release, so that the release does not remove the notified client
/// from the queue. The bug: the client stayed there for ten seconds.
#[tokio::test]
async fn a_hand_over_within_a_process_leaves_no_stale_queue_entry() {
    let cluster = servers(3);
    // A notified client is expected for this long.
    let patient = builder(&cluster).node_timeout(LONG / 2);
    let redlock = patient.connect().await.unwrap();
    let holder = client(&cluster).await;
    let guard = holder.lock(KEY).await.unwrap();
    // On one thread and without a pause in between: the second waiter is handed the lock before it can do
    // anything else.
    let first = async { give_back(redlock.lock(KEY).await.unwrap()).await };
    let release = async {
        let node = queued(&cluster, KEY, 1).await;
        give_back(guard).await;
        node
    };
    let ((), second, node) = tokio::join!(first, redlock.lock(KEY), release);
    run(&cluster, node, &["DEL", KEY]);
    // Without this key it has no quorum if another node still had the first waiter's key when it was
    // acquired.
    assert!(second.unwrap().release().await.is_ok());
    ends_empty(&cluster).await;
}

/// The bug: a client that was connected while a node got another id chose the queue node by the old one.
#[tokio::test(flavor = "multi_thread")]
async fn clients_that_saw_a_node_under_two_ids_share_a_queue() {
    let cluster = servers(3);
    let early = client(&cluster).await;
    let record = "redlock-quorum:node";
    let id = || {
        let id = cluster.command(0, &["HGET", record, "id"]).unwrap();
        id.text().map(str::to_owned)
    };
    let before = id();
    run(&cluster, 0, &["DEL", record]);
    eventually(SLACK, "the node has another id", || {
        id().is_some() && id() != before
    })
    .await;
    let late = client(&cluster).await;
    // Enough that the old id and the new one lead some to different nodes.
    for name in (0..16).map(|i| format!("job{i}")) {
        everywhere(&cluster, &["SET", &name, FOREIGN]);
        let waiting = [&early, &late].map(|redlock| waits_for_call(redlock, &name));
        queued(&cluster, &name, 2).await;
        waiting.iter().for_each(JoinHandle::abort);
    }
}

/// The bug: a waiter whose queue node had a stray key slept, although the lock was free on all
/// other nodes.
#[tokio::test(flavor = "multi_thread")]
async fn a_stray_key_on_one_node_blocks_no_waiter() {
    let cluster = servers(3);
    let holder = client(&cluster).await;
    let other = client(&cluster).await;
    // The queues of these locks are on different nodes.
    let names: Vec<_> = (0..8).map(|i| format!("job-{i}")).collect();
    names.iter().for_each(|name| plant(&cluster, 2, name));
    let locks = names.iter().map(|name| holder.lock(name));
    let held = try_join_all(locks).await.unwrap();
    let waiting: Vec<_> = names.iter().map(|name| waits(other.lock(name))).collect();
    let are_waiting = || other.stats().waiting == 8 && other.stats().attempts.contended >= 8;
    eventually(SLACK, "all wait", are_waiting).await;
    drop(held);
    for waiter in waiting {
        waiter.await.unwrap();
    }
}
