//! How a lock's holder is reported to other clients. Each test is a regression test.

use std::assert_matches;
use std::time::Duration;

use redlock_quorum::testing::Data;
use redlock_quorum::{Guard, LeaderState, LockError, LockState};
use tokio::time::timeout;

use crate::support::{
    LONG, SLACK, all_replied, builder, builder_of, client, eventually, everywhere, leases_of,
    no_quorum, run, runtime, servers, try_lock,
};
use crate::waiting::waits;

/// The owner that a contention error names, and whether that owner is this client.
pub(crate) fn named(refused: Result<Guard, LockError>) -> (String, bool) {
    let error = refused.unwrap_err();
    let LockError::Contended { taken, .. } = error.reason() else {
        panic!("{error}")
    };
    let Some(taken) = taken.first() else {
        return ("nobody".into(), false);
    };
    (taken.owner.clone(), taken.is_this_client)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_holder_is_displayed_as_its_owner() {
    let cluster = servers(1);
    let redlock = client(&cluster).await;
    let _guard = redlock.lock("deploy").owner("Zoë").await.unwrap();
    let holder = redlock.holder("deploy").await.unwrap().unwrap();
    assert_eq!(format!("{holder}|{holder:>5}"), "Zoë|  Zoë");
}

/// The bug: a reader removed the members of an application's sorted set, whose scores it mistook
/// for the expiry times of readers.
#[tokio::test(flavor = "multi_thread")]
async fn locking_a_key_with_application_data_fails_and_preserves_the_data() {
    let cluster = servers(3);
    let redlock = client(&cluster).await;
    let ranking = ["ZADD", "ranking", "1", "anna", "9999999999999", "ben"];
    everywhere(&cluster, &ranking);
    everywhere(&cluster, &["PEXPIRE", "ranking", "600000"]);
    everywhere(&cluster, &["HSET", "hash", "a", "b"]);
    let refusals = ["hash", "ranking"].map(async |name| {
        let free = format!("beside {name}");
        let lock = redlock.rwlock(name).unwrap();
        let soon = Duration::from_secs(2);
        for refused in [
            lock.try_read().await,
            lock.try_write().await.map(Into::into),
            redlock.multi([name, &free]).unwrap().try_lock().await,
            redlock.try_lock(name).max_wait(soon / 4).await,
        ] {
            let error = no_quorum(refused).to_string();
            assert!(error.contains("is not a lock"), "{error}");
        }
        for refused in [
            redlock.lock(name).max_wait(soon).await,
            redlock.lock_shared(name).max_wait(soon).await,
        ] {
            assert_eq!(named(refused), (String::new(), false), "{name}");
        }
        assert!(redlock.inspect(name).await.unwrap().is_other_data());
    });
    futures::future::join_all(refusals).await;
    for node in 0..3 {
        let members = cluster.command(node, &["ZCARD", "ranking"]).unwrap();
        assert_eq!(members.int(), Some(2));
    }
}

/// The bugs: readers were reported as application data, a client never recognized itself as the
/// leader, and a reader blocked by a writer was reported as waiting for itself.
#[tokio::test(flavor = "multi_thread")]
async fn contention_errors_recognize_the_clients_own_read_lock_and_leadership() {
    let cluster = servers(3);
    let redlock = builder(&cluster).owner("alpha").connect().await.unwrap();
    let _reader = redlock.lock_shared("index").await.unwrap();
    let election = redlock.election("led").unwrap().value("alpha");
    let _leader = election.campaign().await.unwrap();
    all_replied(&redlock).await;
    let ours = ("alpha".to_owned(), true);
    for name in ["index", "led"] {
        let several = redlock.multi([name, "other"]).unwrap();
        assert_eq!(named(try_lock(&redlock, name).await), ours, "{name}");
        assert_eq!(named(several.try_lock().await), ours, "{name}");
    }
    let omega = builder(&cluster).owner("omega").connect().await.unwrap();
    // A waiter for exclusive access blocks new readers.
    let waiting = waits(omega.lock("index").max_wait(LONG));
    let intent = ["EXISTS", "redlock-quorum:intent:index"];
    let keeps_out = |node| cluster.command(node, &intent).unwrap().int() == Some(1);
    eventually(SLACK, "it waits", || (0..3).all(keeps_out)).await;
    assert!(!named(redlock.rwlock("index").unwrap().try_read().await).1);
    waiting.abort();
}

/// The bug: the holder was taken from a single node, on which a dead client had left a key.
#[tokio::test(flavor = "multi_thread")]
async fn a_contention_error_names_the_majority_owner_not_a_stray_key() {
    let cluster = servers(3);
    let alpha = builder(&cluster).owner("alpha").connect().await.unwrap();
    let zeta = client(&cluster).await;
    let gamma = "gamma:0123456789abcdef0123456789abcdef";
    run(&cluster, 0, &["SET", "job", gamma, "PX", "60000"]);
    let _held = alpha.lock("job").await.unwrap();
    for _ in 0..10 {
        let (owner, is_us) = named(try_lock(&zeta, "job").await);
        assert!(owner == "alpha" && !is_us, "{owner}");
    }
}

/// The bug: an observer with a subset of the nodes, or with a larger quorum, saw a held lock as
/// free.
#[tokio::test(flavor = "multi_thread")]
async fn inspect_uses_the_quorum_of_the_locking_clients_instead_of_its_own() {
    let cluster = servers(3);
    let urls = cluster.urls();
    let holder = client(&cluster).await;
    cluster.kill(0).unwrap();
    let _held = holder.lock("job").await.unwrap();
    cluster.restart(0, Data::Kept).unwrap();
    let inspect = async |urls: &[String], quorum| {
        let observer = builder_of(urls).read_only().quorum(quorum);
        let observer = observer.connect().await.unwrap();
        let state = async |name| observer.inspect(name).await.unwrap().state();
        (state("job").await, state("free").await)
    };
    let (job, free) = inspect(&urls, 3).await;
    assert_matches!(job, LockState::Held(_));
    assert_eq!(free, LockState::NotHeld);
    let unknown = LockState::Unknown;
    let two = inspect(&urls[..2], 2).await;
    assert_eq!(two, (unknown.clone(), LockState::NotHeld));
    let one = inspect(&urls[..1], 1).await;
    assert_eq!(one, (unknown.clone(), unknown));
}

/// The bug: `leader` and `holder` waited for the slowest node although the others were a quorum.
#[tokio::test(flavor = "multi_thread")]
async fn holder_and_leader_queries_await_a_slow_node_only_if_its_reply_decides() {
    let cluster = servers(3);
    let patient = builder(&cluster).connect_timeout(LONG);
    let redlock = patient.node_timeout(SLACK).connect().await.unwrap();
    let [led, vacant] = ["led", "vacant"].map(|name| redlock.election(name).unwrap());
    let leadership = led.campaign().await.unwrap();
    all_replied(&redlock).await;
    cluster.pause(2).unwrap();
    let asking = async {
        assert_matches!(led.leader().await, LeaderState::Leads(_));
        assert_eq!(vacant.leader().await, LeaderState::Vacant);
        let holder = redlock.holder("led").await.unwrap().unwrap();
        assert_eq!(holder.token(), Some(leadership.token()));
        assert_eq!(redlock.holder("vacant").await, Ok(None));
    };
    timeout(SLACK, asking).await.expect("a quorum is enough");

    // The two fast nodes disagree.
    run(&cluster, 0, &["DEL", "led"]);
    let resuming = async {
        tokio::time::sleep(Duration::from_millis(200)).await;
        cluster.resume(2).unwrap();
    };
    let (leader, holder, ()) = tokio::join!(led.leader(), redlock.holder("led"), resuming);
    assert_matches!(leader, LeaderState::Leads(_));
    assert_eq!(holder.unwrap().unwrap().token(), Some(leadership.token()));
}

/// The bug: after a membership change, a client with the former list saw no leader.
#[tokio::test(flavor = "multi_thread")]
async fn an_observer_of_a_retired_node_list_reports_the_leader_as_unknown() {
    let cluster = servers(6);
    let urls = cluster.urls();
    let (old, new) = urls.split_at(3);
    let with = |urls| leases_of(Duration::from_secs(3)).nodes(urls);
    let observer = with(old).read_only().connect().await.unwrap();
    let _changes = with(old).next_nodes(new).connect().await.unwrap();
    let next = with(new).connect().await.unwrap();
    let election = next.election("led").unwrap();
    let leader = timeout(LONG, election.campaign()).await;
    let _leader = leader.expect("the change ends").unwrap();
    let state = observer.inspect("led").await.unwrap().state();
    assert_eq!(state, LockState::Unknown);
    let leader = observer.election("led").unwrap().leader().await;
    assert_eq!(leader, LeaderState::Unknown);
}

/// The bug: a leader watch hung if the leader was still unknown when the client's runtime ended.
#[test]
fn a_leader_watch_in_unknown_state_returns_after_its_runtime_ends() {
    let home = runtime();
    let guest = runtime();
    let cluster = servers(3);
    let redlock = home.block_on(client(&cluster));
    let election = redlock.election("led").unwrap();
    let _leader = home.block_on(election.campaign()).unwrap();
    let mut watch = election.watch();
    let leads = guest.block_on(watch.next_state());
    assert_matches!(leads, LeaderState::Leads(_));
    cluster.kill(0).unwrap();
    cluster.kill(1).unwrap();
    assert_eq!(guest.block_on(watch.next_state()), LeaderState::Unknown);
    home.shutdown_timeout(SLACK);
    guest.block_on(async {
        assert_eq!(timeout(SLACK, watch.changed()).await, Ok(None));
        let state = timeout(SLACK, watch.next_state()).await;
        assert_eq!(state, Ok(LeaderState::Unknown));
    });
}
