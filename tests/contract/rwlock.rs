//! Readers and writers.

use std::assert_matches;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use redlock_quorum::{ExtendError, LockState, Redlock, RwLock, WriteGuard};
use tokio::task::JoinHandle;
use tokio::time::timeout;

use crate::support::{
    LONG, SLACK, all_replied, as_user, builder, client, contended, deadline, eventually, give_back,
    key_set, now, pttl, run, servers, set_user,
};
use crate::topology::Topology;
use crate::waiting::{by_notification, ends_empty};

const NODES: usize = 3;

fn lock(redlock: &Redlock) -> RwLock {
    redlock.rwlock("job").unwrap().max_wait(LONG)
}

/// Waits in a task.
fn writes(redlock: &Redlock) -> JoinHandle<WriteGuard> {
    let lock = lock(redlock);
    tokio::spawn(async move { lock.write().await.unwrap() })
}

const INTENT: &str = "redlock-quorum:intent:job";

/// The bug: the intent key did not identify the waiting writer, so the first writer to leave
/// admitted readers while the next one waited. If only some nodes had the intent, a reader was
/// notified instead of the writer, and denied.
#[tokio::test(flavor = "multi_thread")]
async fn a_cancelled_waiting_writer_removes_only_its_own_write_intent() {
    let cluster = servers(NODES);
    let redlock = client(&cluster).await;
    let other = client(&cluster).await;
    let reader = redlock.lock_shared("job").await.unwrap();
    all_replied(&redlock).await;
    let first = writes(&redlock);
    let second = writes(&other);
    let waiting = async |writers| {
        let waits = |node| cluster.command(node, &["HLEN", INTENT]).unwrap().int();
        eventually(SLACK, "they say so", || {
            (0..NODES).all(|node| waits(node) == Some(writers))
        })
        .await;
    };
    waiting(2).await;
    first.abort();
    waiting(1).await;
    give_back(reader).await;
    give_back(second.await.unwrap()).await;
    ends_empty(&cluster).await;
}

/// The bug: the next writer of the process kept sleeping, and new readers acquired the lock
/// meanwhile.
#[tokio::test(flavor = "multi_thread")]
async fn next_writer_blocks_readers_after_the_first_cancels() {
    let cluster = servers(NODES);
    let redlock = client(&cluster).await;
    let reader = redlock.lock_shared("job").await.unwrap();
    let write = || {
        let lock = lock(&redlock).retry(by_notification());
        tokio::spawn(async move { lock.write().await.unwrap() })
    };
    let kept_out_by = || cluster.command(0, &["HKEYS", INTENT]).unwrap();
    let nobody = kept_out_by();
    let first = write();
    eventually(SLACK, "readers are kept out", || kept_out_by() != nobody).await;
    let by_first = kept_out_by();
    let second = write();
    eventually(SLACK, "both wait", || redlock.stats().waiting == 2).await;
    first.abort();
    eventually(SLACK, "the next one keeps them out", || {
        ![&nobody, &by_first].contains(&&kept_out_by())
    })
    .await;
    give_back(reader).await;
    give_back(second.await.unwrap()).await;
    ends_empty(&cluster).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn downgrade_keeps_fencing_token_and_deadline_and_admits_only_readers() {
    let cluster = servers(NODES);
    let redlock = client(&cluster).await;
    let other = client(&cluster).await;
    for _ in 0..20 {
        let writer = lock(&redlock).write().await.unwrap();
        let token = writer.fencing_token();
        let before = deadline(&writer);
        let waiting = tokio::spawn(other.lock_shared("job"));
        let reader = writer.downgrade().await;
        assert_eq!(reader.fencing_token(), token);
        // The bug: the deadline moved by as much as the lock had been held.
        let after = deadline(&reader);
        let moved = after.max(before) - after.min(before);
        assert!(
            reader.is_valid() && moved < Duration::from_millis(1),
            "{moved:?}"
        );
        let second = waiting.await.unwrap().unwrap();
        for reader in [second, reader] {
            assert!(reader.is_valid());
            let writer = lock(&other).try_write().await;
            contended(writer.map(Into::into));
            give_back(reader).await;
        }
    }
    ends_empty(&cluster).await;
}

/// The bug: the third node's grant came too late to be counted. When the writer had become a reader and
/// another node forgot it, the lease was lost, although two nodes had it.
#[tokio::test(flavor = "multi_thread")]
async fn a_lock_downgraded_on_a_late_granting_node_stays_valid_after_one_denial() {
    let cluster = servers(NODES);
    let redlock = client(&cluster).await;
    cluster.pause(2).unwrap();
    let writer = lock(&redlock).write().await.unwrap();
    let began = now();
    eventually(SLACK, "late answers are given up", || {
        began.elapsed() > Duration::from_secs(1)
    })
    .await;
    cluster.resume(2).unwrap();
    cluster.pause(0).unwrap();
    let reader = writer.downgrade().await;
    cluster.resume(0).unwrap();
    run(&cluster, 0, &["DEL", "job"]);
    for node in 1..3 {
        cluster.pause(node).unwrap();
    }
    // The first node denies, and the others are silent.
    let denied = reader.extend(LONG).await;
    assert_matches!(denied, Err(ExtendError::NoQuorum { .. }));
    assert!(reader.is_valid());
    for node in 1..3 {
        cluster.resume(node).unwrap();
    }
}

/// A reader that has died keeps writers out for its own TTL, and not for that of one that has left.
#[tokio::test(flavor = "multi_thread")]
async fn releasing_the_longest_reader_shortens_the_key_ttl_to_the_remaining_one() {
    let cluster = servers(NODES);
    let redlock = client(&cluster).await;
    let ttl = SLACK * 2;
    let _stays = redlock.lock_shared("job").ttl(ttl).await.unwrap();
    give_back(redlock.lock_shared("job").ttl(LONG * 2).await.unwrap()).await;
    eventually(SLACK, "the longer time is forgotten", || {
        (0..NODES).all(|node| pttl(&cluster, node, "job") <= ttl)
    })
    .await;
}

/// The rule of docs/nodes.md suffices, and an inspection shows the readers.
#[tokio::test(flavor = "multi_thread")]
async fn read_locks_work_with_the_acl_permissions_of_a_mutex() {
    let world = Topology::mutex().start().await;
    let writer = lock(&world.redlock).write().await.unwrap();
    let waiting = tokio::spawn(world.other.lock_shared("job"));
    let reader = writer.downgrade().await;
    reader.extend(LONG * 2).await.unwrap();
    let second = waiting.await.unwrap().unwrap();
    loop {
        let state = world.other.inspect("job").await.unwrap().state();
        // A node may not have answered the second one yet.
        if matches!(&state, LockState::HeldByReaders(readers) if readers.len() == 2) {
            break;
        }
        assert!(second.remaining() > LONG / 2, "{state:?}");
    }
    let writing = writes(&world.redlock);
    for reader in [reader, second] {
        give_back(reader).await;
    }
    give_back(writing.await.unwrap()).await;
    world.ends_without_keys().await;
}

/// Readers overlap, so the lock is never free. The bug: an exclusive waiter that was not explicitly
/// a writer waited forever. Without notifications, there is no queue.
#[tokio::test(flavor = "multi_thread")]
async fn every_exclusive_waiter_blocks_new_readers() {
    for channels in ["&*", "resetchannels"] {
        let cluster = servers(NODES);
        set_user(&cluster, &[channels]);
        let redlock = as_user(&cluster).connect().await.unwrap();
        let other = as_user(&cluster).connect().await.unwrap();
        let reads = Arc::new(AtomicUsize::new(0));
        let readers = [(); 3].map(|()| {
            let redlock = redlock.clone();
            let reads = Arc::clone(&reads);
            tokio::spawn(async move {
                loop {
                    let reader = redlock.lock_shared("job").max_wait(LONG).await.unwrap();
                    // Until another one reads as well, or is kept out.
                    let before = reads.fetch_add(1, Ordering::Relaxed);
                    let _ = timeout(Duration::from_millis(300), async {
                        while reads.load(Ordering::Relaxed) == before + 1 {
                            tokio::time::sleep(Duration::from_millis(5)).await;
                        }
                    })
                    .await;
                    give_back(reader).await;
                }
            })
        });
        eventually(SLACK, "they read", || reads.load(Ordering::Relaxed) > 3).await;
        for alone in [other.lock("job"), other.lock_all(["another", "job"])] {
            let guard = timeout(SLACK, alone.max_wait(LONG)).await;
            give_back(guard.expect("it starves").unwrap()).await;
        }
        let writer = timeout(SLACK, writes(&other)).await;
        give_back(writer.expect("a writer starves").unwrap()).await;
        readers.iter().for_each(JoinHandle::abort);
    }
}

/// The bug: the node mistook the reader for a new one, and kept it out. With the next node that
/// lost its data, the reader lost its lock, although never more than one node was down.
#[tokio::test(flavor = "multi_thread")]
async fn a_readers_key_is_restored_while_a_writer_waits() {
    let cluster = servers(NODES);
    let redlock = builder(&cluster).keep_alive(true).connect().await.unwrap();
    let other = client(&cluster).await;
    // Longer than a pause of the machine, or the lease is lost.
    let ttl = Duration::from_secs(8);
    let reader = redlock.lock_shared("job").ttl(ttl).await.unwrap();
    // Otherwise the writer could overtake the reader on the last node.
    for node in 0..NODES {
        key_set(&cluster, node, "job").await;
    }
    let waiting = writes(&other);
    let has = |node, command: &[&str]| cluster.command(node, command).unwrap().int() == Some(1);
    eventually(SLACK, "the writer waits", || {
        (0..NODES).all(|node| has(node, &["EXISTS", INTENT]))
    })
    .await;
    for node in 0..NODES {
        run(&cluster, node, &["DEL", "job"]);
        eventually(SLACK, "the reader is back", || has(node, &["ZCARD", "job"])).await;
    }
    assert!(reader.is_valid());
    give_back(reader).await;
    give_back(waiting.await.unwrap()).await;
}
