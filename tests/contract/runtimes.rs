//! Clients that are used outside the tokio runtime in which they connected, such as a static client
//! in several `#[tokio::test]`s. The connections and the renewer live in the first runtime, and end
//! with it.

use std::assert_matches;
use std::time::Duration;

use futures::executor::block_on;
use futures::future::try_join_all;
use redlock_quorum::testing::{LocalCluster, Reply};
use redlock_quorum::{
    Guard, LockError, LockState, Loss, NodeFailure, Redlock, RedlockBuilder, Released, Retry,
    RunError,
};
use tokio::runtime::Runtime;

use crate::support::{
    LONG, NODE_TIMEOUT, SLACK, builder, client, contended, eventually, everywhere, give_back,
    no_keys, now, on_one_thread, runtime, servers, try_lock,
};
use crate::waiting::{KEY, queued};

/// The client's runtime, the holder's runtime, and a client that keeps its locks alive.
fn scene(cluster: &LocalCluster) -> (Runtime, Runtime, Redlock) {
    let home = runtime();
    let connecting = builder(cluster).keep_alive(true).connect();
    let redlock = home.block_on(connecting).unwrap();
    (home, runtime(), redlock)
}

fn hold(runtime: &Runtime, redlock: &Redlock, name: &str) -> Guard {
    runtime.block_on(redlock.lock(name)).unwrap()
}

/// Runs the future to its end.
///
/// # Panics
///
/// If the future does not end within [`SLACK`], or if only the poll after the timeout would find it ready.
fn ends<T>(runtime: &Runtime, what: &str, future: impl Future<Output = T>) -> T {
    let ended = runtime.block_on(async {
        tokio::select! {
            biased;
            () = tokio::time::sleep(SLACK) => None,
            ended = future => Some(ended),
        }
    });
    ended.unwrap_or_else(|| panic!("{what} goes on for ever"))
}

const ADVICE: &str = "connect once in each runtime";

/// The bug: the renewer lived in the client's runtime, and `lost`, the token and `run` were silent
/// forever.
#[test]
fn runtime_shutdown_ends_leases_and_notifies_holders() {
    let cluster = servers(3);
    let (home, guest, redlock) = scene(&cluster);
    let watched = hold(&guest, &redlock, "watched");
    let notified = hold(&guest, &redlock, "notified");
    let token = notified.cancellation_token();
    let mutex = redlock.mutex("run").unwrap();
    let (begun, begins) = tokio::sync::oneshot::channel();
    let run = guest.spawn(async move {
        let body = async |_: &Guard| {
            begun.send(()).unwrap();
            std::future::pending::<Result<(), ()>>().await
        };
        mutex.run(body).await
    });
    guest.block_on(begins).unwrap();
    let losing = guest.spawn(async move { (watched.lost().await, watched) });
    drop(home);
    ends(&guest, "the token", token.cancelled());
    let (loss, watched) = ends(&guest, "lost", losing).unwrap();
    assert_matches!(loss, Loss::RuntimeEnded { .. });
    assert!(loss.to_string().contains(ADVICE), "{loss}");
    let ended = ends(&guest, "run", run).unwrap();
    assert_matches!(ended, Err(RunError::Lost(Loss::RuntimeEnded { .. })));
    assert!(!watched.is_valid() && !notified.is_valid());
    assert_eq!(redlock.stats().lost.runtime_ended, 3);
    assert_eq!(redlock.stats().leases_held, 0);
}

/// A runtime on one thread runs only while something blocks on it. The bug: the renewer's timer
/// stopped with it.
#[test]
fn expiry_is_reported_while_the_client_runtime_is_blocked() {
    let cluster = servers(3);
    let home = on_one_thread();
    let redlock = home.block_on(client(&cluster));
    let short = || {
        let lock = redlock.lock(KEY).ttl(Duration::from_secs(3));
        lock.min_validity(Duration::ZERO)
    };
    let guard = home.block_on(short()).unwrap();
    let guest = runtime();
    let loss = ends(&guest, "lost", guard.lost());
    assert_matches!(loss, Loss::Expired { .. });
    let guard = home.block_on(short()).unwrap();
    // A future that moves to another runtime takes its timer along.
    let mut lost = Box::pin(guard.lost());
    let first = runtime();
    let polled = first.block_on(async { futures::poll!(&mut lost) });
    assert!(polled.is_pending());
    drop(first);
    assert_matches!(ends(&guest, "lost", lost), Loss::Expired { .. });
}

/// The runtime is idle, like that of a serverless function between two calls. The bug: from then on
/// each single attempt failed.
#[test]
fn a_single_attempt_succeeds_after_the_runtime_was_blocked() {
    let cluster = servers(3);
    let home = on_one_thread();
    let redlock = home.block_on(client(&cluster));
    // Longer than an observation of a node stays valid.
    std::thread::sleep(Duration::from_secs(7));
    home.block_on(async { give_back(try_lock(&redlock, KEY).await.unwrap()).await });
}

/// The bug: the client waited for an observation of its nodes, although no task was left to make
/// one.
#[test]
fn calls_long_after_runtime_shutdown_return_errors_or_unknown() {
    let cluster = servers(3);
    let (home, guest, redlock) = scene(&cluster);
    let lock = redlock.token_lock(KEY).unwrap();
    let token = guest.block_on(lock.take("step 1", LONG)).unwrap().token;
    drop(home);
    std::thread::sleep(Duration::from_secs(7));
    assert!(block_on(lock.release(&token)).is_err());
    assert_eq!(block_on(lock.holder()), LockState::Unknown);
    assert!(guest.block_on(try_lock(&redlock, KEY)).is_err());
}

/// The bug: no node had a failure, and every lock failed with "no quorum" because of broken pipes, after
/// `max_wait`.
#[test]
fn a_client_reports_runtime_ended_after_its_runtime_is_dropped() {
    let cluster = servers(3);
    let (home, guest, redlock) = scene(&cluster);
    let [released, extended, dropped] = ["1", "2", "3"].map(|name| hold(&guest, &redlock, name));
    drop(home);
    for node in redlock.nodes() {
        assert_eq!(node.failure(), Some(&NodeFailure::RuntimeEnded));
    }
    assert!(NodeFailure::RuntimeEnded.to_string().contains(ADVICE));

    let mutex = redlock.mutex(KEY).unwrap().max_wait(LONG);
    let polling = mutex.clone().retry(Retry::exponential(SLACK, SLACK));
    for attempt in [
        ends(&guest, "lock", mutex.lock()),
        ends(&guest, "lock by trying", polling.lock()),
        ends(&guest, "try_lock", mutex.try_lock()),
    ] {
        let error = attempt.unwrap_err();
        assert_eq!(error, LockError::RuntimeEnded);
        assert!(error.to_string().contains(ADVICE), "{error}");
    }
    assert!(ends(&guest, "extend", extended.extend(LONG)).is_err());
    let released = ends(&guest, "release", released.release());
    assert_eq!(released, Ok(Released::AlreadyExpired));
    // None of these needs a runtime.
    drop(dropped);
    ends(&guest, "inspect", redlock.inspect(KEY)).unwrap();
    for node in ends(&guest, "survey", redlock.survey()) {
        assert_eq!(node.failure(), Some(&NodeFailure::RuntimeEnded));
    }
    ends(&guest, "shutdown", redlock.shutdown());
    let refused = ends(&guest, "lock", mutex.lock());
    assert_eq!(refused.unwrap_err(), LockError::ShutDown);

    // Each client in a runtime of its own, as it should be.
    let home = runtime();
    let redlock = home.block_on(client(&cluster));
    home.block_on(give_back(hold(&home, &redlock, "own")));
}

/// All operations that are under way end with the runtime.
#[test]
fn pending_operations_end_with_the_runtime() {
    let cluster = servers(3);
    let other = runtime();
    let holder = other.block_on(client(&cluster));
    let held = hold(&other, &holder, KEY);
    let (home, guest, redlock) = scene(&cluster);
    let waits = [(); 3].map(|()| guest.spawn(redlock.lock(KEY).max_wait(LONG)));
    guest.block_on(queued(&cluster, KEY, 1));
    // Hung nodes delay a release.
    let guard = hold(&guest, &redlock, "released");
    (0..3).for_each(|node| cluster.pause(node).unwrap());
    let mut releasing = Box::pin(guard.release());
    let polled = guest.block_on(async { futures::poll!(&mut releasing) });
    assert!(polled.is_pending());
    let releasing = guest.spawn(releasing);
    let surveyed = redlock.clone();
    let surveying = guest.spawn(async move { surveyed.survey().await });
    let started = now();
    drop(home);
    for wait in waits {
        let ended = ends(&guest, "a wait", wait).unwrap();
        assert_eq!(ended.unwrap_err(), LockError::RuntimeEnded);
    }
    assert!(ends(&guest, "a release", releasing).unwrap().is_err());
    for node in ends(&guest, "a survey", surveying).unwrap() {
        assert!(node.failure().is_some(), "{node:?}");
    }
    ends(&guest, "shutdown", redlock.shutdown());
    assert!(started.elapsed() < SLACK);
    (0..3).for_each(|node| cluster.resume(node).unwrap());
    ends(&other, "the holder's release", give_back(held));
}

async fn hold_each_kind(redlock: &Redlock) -> Vec<Guard> {
    let writer = redlock.rwlock("written").unwrap().write().await;
    let leader = redlock.election("leader").unwrap().campaign().await;
    vec![
        writer.unwrap().into(),
        leader.unwrap().into(),
        redlock.lock("mutex").await.unwrap(),
        redlock.lock_all(["one", "other"]).await.unwrap(),
        redlock.lock_shared("read").await.unwrap(),
        redlock.permit("permit", 1).await.unwrap(),
    ]
}

/// Where guards are when their runtime ends.
#[derive(Clone, Copy, Debug)]
enum Place {
    /// In the future that the runtime blocks on, as those of `main` are.
    Main,
    /// In a task, which the runtime drops after the tasks of the client.
    Task,
    /// In a task that was spawned before the tasks of the client.
    OlderTask,
}

/// Holds locks in runtimes that end, and takes each of them in another runtime then. Their TTL is longer than any
/// wait.
fn end_with_locks(
    cluster: &LocalCluster,
    homes: &[fn() -> Runtime],
    terms: impl Fn() -> RedlockBuilder,
) {
    let guest = runtime();
    let other = guest.block_on(terms().connect()).unwrap();
    for place in [Place::Main, Place::Task, Place::OlderTask] {
        for home in homes {
            let home = home();
            let redlock = home.block_on(async {
                let (older_task, receiver) = tokio::sync::oneshot::channel();
                tokio::spawn(async move {
                    let _guards = receiver.await;
                    std::future::pending::<()>().await;
                });
                let redlock = terms().connect().await.unwrap();
                let guards = hold_each_kind(&redlock).await;
                match place {
                    Place::Main => drop(guards),
                    Place::Task => drop(tokio::spawn(async move {
                        std::future::pending::<()>().await;
                        drop(guards);
                    })),
                    Place::OlderTask => older_task.send(guards).unwrap(),
                }
                redlock
            });
            drop(home);
            ends(&guest, "a lock", async {
                drop(hold_each_kind(&other).await);
            });
            // A client that lives on keeps no connection: the nodes would keep notifying it.
            let clients = |node| {
                let list = cluster.command(node, &["CLIENT", "LIST"]).unwrap();
                // The flag of a subscriber.
                list.text().unwrap().matches(" flags=P ").count()
            };
            let are_closed = || (0..3).all(|node| clients(node) == 1);
            guest.block_on(eventually(SLACK, "the connections are closed", are_closed));
            drop(redlock);
        }
    }
}

/// The bug: the last guard was dropped, and the runtime with it, before the task of the connection had
/// written the release. Others waited until the TTL had passed.
#[test]
fn locks_are_free_when_their_runtime_has_ended() {
    let cluster = servers(3);
    end_with_locks(&cluster, &[on_one_thread, runtime], || builder(&cluster));
}

/// A thread owns a guard and is writing when `main` returns. The bug: the end of the runtime
/// released the lock, and another client began to write.
#[test]
fn a_guard_that_outlives_its_runtime_reports_the_loss_and_keeps_others_out() {
    let cluster = servers(3);
    let guest = runtime();
    let other = guest.block_on(client(&cluster));
    for (name, home) in [("one", on_one_thread()), ("several", runtime())] {
        let redlock = home.block_on(client(&cluster));
        let guard = hold(&home, &redlock, name);
        drop(home);
        assert_matches!(guard.check(), Err(Loss::RuntimeEnded { .. }));
        let waiting = other.try_lock(name).max_wait(NODE_TIMEOUT / 2);
        contended(guest.block_on(waiting));
        // No timer is left, and none is needed.
        assert_matches!(block_on(guard.finish()), Err(LockError::Lost { .. }));
    }
}

/// A program ends without `shutdown`, so the replies to its releases are not read. The bug: the
/// releases named a script that the servers lacked, and the locks stayed until their TTL.
#[test]
fn guards_dropped_as_the_runtime_ends_are_released_whatever_scripts_are_cached() {
    let cluster = servers(3);
    for number in 0..20 {
        everywhere(&cluster, &["SCRIPT", "LOAD", &format!("return {number}")]);
    }
    for is_flushed in [false, true] {
        let home = on_one_thread();
        home.block_on(async {
            let redlock = client(&cluster).await;
            if is_flushed {
                give_back(redlock.lock(KEY).await.unwrap()).await;
            }
            let _guards = [
                redlock.lock(KEY).await.unwrap(),
                redlock.lock_all(["one", "other"]).await.unwrap(),
                redlock.lock_shared("read").await.unwrap(),
            ];
            // Awaits every node, so that no earlier reply arrives at the closed connection.
            redlock.inspect(KEY).await.unwrap();
            if is_flushed {
                everywhere(&cluster, &["SCRIPT", "FLUSH"]);
            }
        });
        drop(home);
        runtime().block_on(no_keys(&cluster));
    }
}

/// On one thread only. The workers of other runtimes write each release separately, and a server
/// reads one TLS record at a time: a slow server that fails to answer the first releases, because
/// the client has gone, drops the others unread.
#[cfg(feature = "tls")]
#[test]
fn locks_over_tls_are_free_when_their_runtime_has_ended() {
    use crate::certificates::{Authority, Validity};

    let authority = Authority::new("ours");
    let files = authority.issue("127.0.0.1", Validity::Now);
    let cluster = LocalCluster::builder().nodes(3).tls(files).start().unwrap();
    let client = authority.issue("client", Validity::Now);
    end_with_locks(&cluster, &[on_one_thread], || {
        let client = client.clone();
        let trusting = builder(&cluster).tls_ca_file(client.ca);
        trusting
            .tls_cert_file(client.certificate)
            .tls_key_file(client.key)
    });
}

/// As many releases as a batch job may leave to the end of `main`. The bug: the server answered the
/// first ones, its replies hit a closed connection, and the server dropped the rest unread.
#[test]
fn a_thousand_guards_dropped_as_the_runtime_ends_are_released_on_a_quorum() {
    let cluster = servers(3);
    let home = on_one_thread();
    home.block_on(async {
        let redlock = client(&cluster).await;
        let mut guards = Vec::new();
        for part in 0..20 {
            let locks = (0..50).map(|i| redlock.lock(format!("lock-{part}-{i}")));
            guards.extend(try_join_all(locks).await.unwrap());
        }
    });
    drop(home);
    let left = |node| match cluster.command(node, &["KEYS", "lock-*"]) {
        Ok(Reply::Array(keys)) => keys.len(),
        reply => panic!("{reply:?}"),
    };
    // A node that answers a lock after the connection was closed may miss releases. Only one node can: the
    // others have answered the last lock.
    let gone = || (0..3).filter(|node| left(*node) == 0).count() >= 2;
    runtime().block_on(eventually(SLACK, "a quorum has released all", gone));
}

/// The shutdown does not wait for hung nodes. They read the release when they resume.
#[test]
fn hung_nodes_do_not_hold_up_the_end_of_a_runtime() {
    let cluster = servers(3);
    for home in [on_one_thread(), runtime()] {
        let redlock = home.block_on(client(&cluster));
        let guard = hold(&home, &redlock, KEY);
        (0..3).for_each(|node| cluster.pause(node).unwrap());
        let started = now();
        home.block_on(async { drop(guard) });
        drop(home);
        assert!(started.elapsed() < NODE_TIMEOUT, "{:?}", started.elapsed());
        (0..3).for_each(|node| cluster.resume(node).unwrap());
        runtime().block_on(no_keys(&cluster));
    }
}

/// Destructors and callbacks of other libraries run on threads of their own.
#[test]
fn locks_are_released_on_threads_without_a_runtime() {
    let cluster = servers(3);
    let (_home, guest, redlock) = scene(&cluster);
    block_on(give_back(hold(&guest, &redlock, KEY)));
    // The bug: these panicked.
    let writing = redlock.rwlock(KEY).unwrap();
    let writer = guest.block_on(writing.write()).unwrap();
    block_on(async { give_back(writer.downgrade().await).await });
    let lock = redlock.token_lock(KEY).unwrap();
    let token = guest.block_on(lock.take("step 1", LONG)).unwrap().token;
    assert_matches!(block_on(lock.holder()), LockState::Held(_));
    assert_eq!(block_on(lock.release(&token)), Ok(Released::InTime));
    let released = block_on(lock.release_of_value("step 1"));
    assert_eq!(released, Ok(Released::AlreadyExpired));
    assert!(block_on(redlock.ready(LONG)).is_ok() && block_on(redlock.check_clock()).is_ok());
    assert_eq!(block_on(redlock.survey()).len(), 3);
    let guard = hold(&guest, &redlock, KEY);
    block_on(redlock.shutdown());
    assert!(!guard.is_valid());
    drop(guard);
    guest.block_on(no_keys(&cluster));
}
