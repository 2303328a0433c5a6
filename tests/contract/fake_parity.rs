//! One suite that runs against both real and in-process servers, so that a service's tests see the
//! same behaviour as production.

use std::time::Duration;

use futures::future::try_join_all;
use redlock_quorum::testing::{InProcessCluster, LocalCluster};
use redlock_quorum::{LeaderState, LockError, LockState, Redlock};

use crate::holders::named;
use crate::support::{
    LONG, SLACK, all_replied, builder, builder_of, eventually, give_back, servers, try_lock,
};

enum Nodes {
    Real(Box<LocalCluster>),
    InProcess(InProcessCluster),
}

impl Nodes {
    async fn clients(&self) -> [Redlock; 2] {
        [self.client().await, self.client().await]
    }

    async fn client(&self) -> Redlock {
        let redlock = match self {
            Self::Real(cluster) => builder(cluster).connect().await,
            Self::InProcess(cluster) => cluster.connect_with(builder_of([""; 0])).await,
        };
        redlock.unwrap()
    }
}

macro_rules! on_both {
    ($($case:ident)+) => {
        $(mod $case {
            use super::{InProcessCluster, Nodes, servers};

            #[tokio::test(flavor = "multi_thread")]
            async fn cases_pass_on_real_servers() {
                super::$case(Nodes::Real(Box::new(servers(3)))).await;
            }

            #[tokio::test(start_paused = true)]
            async fn cases_pass_on_the_in_process_cluster() {
                super::$case(Nodes::InProcess(InProcessCluster::new())).await;
            }
        })+
    };
}

on_both! {
    each_lock_kind_excludes_conflicting_holders
    a_waiter_acquires_after_the_release_with_a_higher_fencing_token
    a_contention_error_names_the_holder_and_whether_it_is_this_client
    leave_keeps_the_lock_for_the_requested_time
    leave_vacates_the_leadership_but_still_blocks_candidates
    leave_marks_the_holder_as_ended_and_records_its_exit_code
    a_cancelled_leave_blocks_no_waiter
    clients_with_different_permit_counts_share_the_slots_of_a_semaphore
    locks_are_listed_by_prefix
}

fn is_contended<T>(result: &Result<T, LockError>) -> bool {
    result.as_ref().is_err_and(LockError::is_contended)
}

async fn each_lock_kind_excludes_conflicting_holders(nodes: Nodes) {
    let [first, second] = nodes.clients().await;
    let both = first.lock_all(["a", "b"]).await.unwrap();
    assert!(is_contended(&try_lock(&second, "b").await));
    give_back(both).await;

    let index = |redlock: &Redlock| redlock.rwlock("index").unwrap();
    let readers = [first.lock_shared("index"), second.lock_shared("index")];
    for reader in try_join_all(readers).await.unwrap() {
        assert!(is_contended(&index(&first).try_write().await));
        give_back(reader).await;
    }
    let writer = index(&second).write().await.unwrap();
    assert!(is_contended(&index(&first).try_read().await));
    let reader = writer.downgrade().await;
    give_back(first.lock_shared("index").await.unwrap()).await;
    give_back(reader).await;

    let permits = [first.permit("exports", 2), second.permit("exports", 2)];
    let permits = try_join_all(permits).await.unwrap();
    let exports = first.semaphore("exports", 2).unwrap();
    assert!(is_contended(&exports.try_acquire().await));
    drop(permits);
    give_back(exports.acquire().await.unwrap()).await;

    let election = first.election("leader").unwrap().value("first");
    let leader = election.campaign().await.unwrap();
    let said = second.election("leader").unwrap().leader().await;
    assert!(said.to_string().starts_with("\"first\" in term"), "{said}");
    assert!(is_contended(&try_lock(&second, "leader").await));
    give_back(leader).await;
}

async fn a_waiter_acquires_after_the_release_with_a_higher_fencing_token(nodes: Nodes) {
    let [first, second] = nodes.clients().await;
    let guard = first.lock("job").await.unwrap();
    let token = guard.fencing_token();
    let short = second.lock("job").max_wait(Duration::from_secs(2)).await;
    assert!(is_contended(&short));
    let release = async {
        tokio::time::sleep(Duration::from_millis(50)).await;
        give_back(guard).await;
    };
    let (next, ()) = tokio::join!(second.lock("job").max_wait(LONG), release);
    assert!(next.unwrap().fencing_token() > token);
}

/// The bug: the statistics reported both lost leases as released.
#[tokio::test]
async fn a_loss_detected_at_release_appears_in_stats_as_lost_not_released() {
    let cluster = InProcessCluster::new();
    let redlock = cluster.connect().await;
    let guard = redlock.lock("a").await.unwrap();
    cluster.take("a");
    assert!(guard.finish().await.is_err());
    let guard = redlock.lock("b").ttl(Duration::from_millis(500));
    let guard = guard.keep_alive(false).await.unwrap();
    // The renewer cannot report the loss, because this is the only thread.
    std::thread::sleep(Duration::from_millis(600));
    drop(guard);
    let stats = redlock.stats();
    assert_eq!((stats.lost.total(), stats.released), (2, 0));
}

/// The bug: the first answers decided, and they came from nodes that still had the key.
#[tokio::test(flavor = "multi_thread")]
async fn finish_fails_if_the_key_was_deleted_on_a_majority() {
    let cluster = servers(5);
    let redlock = builder(&cluster).connect().await.unwrap();
    for _ in 0..10 {
        let guard = redlock.lock("job").await.unwrap();
        for node in [0, 2, 4] {
            let deleted = || cluster.command(node, &["DEL", "job"]).unwrap().int() == Some(1);
            eventually(SLACK, "it has the key", deleted).await;
        }
        assert!(guard.finish().await.is_err());
    }
}

/// The bug: the inspection showed neither waiters nor permits.
#[tokio::test(start_paused = true)]
async fn inspect_semaphore_reports_the_permit_count_and_waiters() {
    let cluster = InProcessCluster::new();
    let [one, two] = [cluster.connect().await, cluster.connect().await];
    let permit = one.permit("exports", 1).await.unwrap();
    let waiting = tokio::spawn(async move { two.permit("exports", 1).await });
    tokio::time::sleep(Duration::from_secs(1)).await;
    let slots = one.inspect_semaphore("exports", 1).await.unwrap();
    assert_eq!((slots[0].permits(), slots[0].waiters().len()), (Some(1), 1));
    give_back(permit).await;
    give_back(waiting.await.unwrap().unwrap()).await;
}

/// The bug: a refused attempt asked all nodes once more, for the name of the holder.
async fn a_contention_error_names_the_holder_and_whether_it_is_this_client(nodes: Nodes) {
    let [first, second] = nodes.clients().await;
    let guard = first.lock("job").await.unwrap();
    let owner = guard.token().rsplit_once(':').unwrap().0.to_owned();
    let ours = named(try_lock(&first, "job").await);
    assert_eq!(ours, (owner.clone(), true));
    let theirs = (owner, false);
    assert_eq!(named(try_lock(&second, "job").await), theirs);
    let index = second.rwlock("job").unwrap();
    assert_eq!(named(index.try_read().await), theirs);
    give_back(guard).await;
    let reader = first.lock_shared("job").await.unwrap();
    assert_eq!(named(try_lock(&second, "job").await), theirs);
    give_back(reader).await;
}

/// For how long the nodes keep a lock, or its last reader.
async fn left(redlock: &Redlock, name: &str) -> Duration {
    match redlock.inspect(name).await.unwrap().state() {
        LockState::Held(holder) => holder.remaining().unwrap(),
        LockState::HeldByReaders(readers) => {
            let left = readers.iter().filter_map(|reader| reader.remaining());
            left.max().unwrap()
        }
        state @ (LockState::NotHeld | LockState::Unknown | _) => {
            panic!("{name}: {state:?}")
        }
    }
}

/// The lock stays even after its client has gone. The bugs: a reader kept writers out for its whole
/// TTL, and a day lasted for a day and a quarter of an hour, so that a daily job ran each second
/// day.
async fn leave_keeps_the_lock_for_the_requested_time(nodes: Nodes) {
    let second = nodes.client().await;
    for time in [Duration::from_secs(20), Duration::from_hours(24)] {
        let first = nodes.client().await;
        let mutex = first.lock("mutex").await.unwrap();
        let both = first.lock_all(["multi", "too"]).await.unwrap();
        let other = second.lock_shared("index").await.unwrap();
        let reader = first.lock_shared("index").await.unwrap();
        let permit = first.permit("exports", 1).await.unwrap();
        for guard in [mutex, both, reader, permit] {
            guard.leave(time).await.unwrap();
        }
        give_back(other).await;
        first.shutdown().await;
        for name in ["mutex", "multi", "too", "index"] {
            let left = left(&second, name).await;
            assert!(
                left < time + Duration::from_millis(10) && left + SLACK > time,
                "{name}: {left:?}"
            );
            second.dangerous_break(name).await.unwrap();
            second.dangerous_break_readers(name).await.unwrap();
        }
        assert_eq!(second.inspect("exports").await.unwrap().permits(), Some(1));
        second.dangerous_break_slot("exports", 1, 0).await.unwrap();
    }
}

async fn leave_vacates_the_leadership_but_still_blocks_candidates(nodes: Nodes) {
    let [first, second] = nodes.clients().await;
    let leadership = first.election("reports").unwrap().campaign().await;
    leadership.unwrap().leave(LONG).await.unwrap();
    let other = second.election("reports").unwrap();
    assert_eq!(other.leader().await, LeaderState::Vacant);
    assert!(is_contended(&other.try_campaign().await));
}

/// The bug: a failed job was indistinguishable from a running one.
async fn leave_marks_the_holder_as_ended_and_records_its_exit_code(nodes: Nodes) {
    let [first, second] = nodes.clients().await;
    let holder = async |name| {
        let LockState::Held(holder) = second.inspect(name).await.unwrap().state() else {
            panic!("nobody holds {name}")
        };
        holder
    };
    let job = first.lock("job").await.unwrap();
    let works = holder("job").await;
    assert_eq!(works.ended(), None);
    job.leave_with_exit_code(LONG, 3).await.unwrap();
    let both = first.lock_all(["a", "b"]).await.unwrap();
    both.leave(LONG).await.unwrap();
    for (name, code) in [("job", Some(3)), ("a", None), ("b", None)] {
        let holder = holder(name).await;
        let ended = holder.ended().unwrap();
        assert_eq!(ended.exit_code(), code, "{name}");
        assert_eq!(holder.owner(), works.owner(), "{name}");
        assert!(holder.held().is_some(), "{name}");
        assert!(is_contended(&try_lock(&first, name).await), "{name}");
    }
}

/// The bug: the command never left the process, and the lock stayed taken for its TTL.
async fn a_cancelled_leave_blocks_no_waiter(nodes: Nodes) {
    let [first, second] = nodes.clients().await;
    for polls in 0..4 {
        let name = format!("job {polls}");
        let guard = first.lock(&name).await.unwrap();
        let mut leave = Box::pin(guard.leave(Duration::from_millis(100)));
        for _ in 0..polls {
            if futures::poll!(&mut leave).is_ready() {
                break;
            }
        }
        drop(leave);
        // Far less than the TTL.
        let next = second.lock(&name).max_wait(SLACK).await;
        give_back(next.unwrap_or_else(|error| panic!("after {polls} polls: {error}"))).await;
    }
}

async fn clients_with_different_permit_counts_share_the_slots_of_a_semaphore(nodes: Nodes) {
    let [first, second] = nodes.clients().await;
    let fewer = first.semaphore("exports", 2).unwrap();
    let more = second.semaphore("exports", 3).unwrap();
    let mut held = Vec::new();
    for semaphore in [&fewer, &fewer, &more] {
        held.push(semaphore.acquire().await.unwrap());
    }
    assert!(is_contended(&more.try_acquire().await) && is_contended(&fewer.try_acquire().await));
    assert_eq!(first.inspect("exports").await.unwrap().permits(), Some(3));
    for permit in held {
        give_back(permit).await;
    }
}

async fn locks_are_listed_by_prefix(nodes: Nodes) {
    let [first, second] = nodes.clients().await;
    let mut held = Vec::new();
    for name in ["invoice:[1]", "invoice:2", "report"] {
        held.push(first.lock(name).await.unwrap());
    }
    all_replied(&first).await;
    for (beginning, expected) in [
        ("invoice:", &["invoice:2", "invoice:[1]"][..]),
        ("invoice:[", &["invoice:[1]"]),
        ("x", &[]),
    ] {
        for node in second.search(beginning).await {
            assert!(
                node.result().unwrap().iter().eq(expected),
                "{beginning}: {node:?}"
            );
        }
    }
}
