//! Fenced commands on data in a real Redis server.

use std::assert_matches;
use std::collections::BTreeMap;
use std::time::Duration;

use redis::aio::MultiplexedConnection;
use redis::{AsyncConnectionConfig, Client, Cmd, cmd, pipe};
use redlock_quorum::testing::{ClusterMode, LocalCluster};
use redlock_quorum::{FencedError, Fencing, Guard, Redlock};

use crate::support::{LONG, builder, client, pttl, run, servers, value};

const LOCK: &str = "lock:account";
const STAMP: &str = "{account}:fence";
const BALANCE: &str = "{account}:balance";

/// A server that is both the only node and the store, a lock client, and a connection for the data.
async fn store() -> (LocalCluster, Redlock, MultiplexedConnection) {
    let server = servers(1);
    let redlock = client(&server).await;
    let connection = connect(&server, "").await;
    (server, redlock, connection)
}

async fn connect(server: &LocalCluster, options: &str) -> MultiplexedConnection {
    let client = Client::open(format!("redis://127.0.0.1:{}{options}", server.port(0))).unwrap();
    let patient = AsyncConnectionConfig::new()
        .set_connection_timeout(Some(LONG))
        .set_response_timeout(Some(LONG));
    let connection = client.get_multiplexed_async_connection_with_config(&patient);
    connection.await.unwrap()
}

/// Returns a guard that has lost its lock without knowing it, and the guard of the next holder.
async fn stale_and_current(redlock: &Redlock) -> [Guard; 2] {
    let stale = redlock.lock(LOCK).await.unwrap();
    redlock.dangerous_break(LOCK).await.unwrap();
    [stale, redlock.lock(LOCK).await.unwrap()]
}

/// Two holders each read the balance and write it back, less 10. An order lists whose step is next:
/// 0 is the stale holder. Order `[0, 1, 0, 1]` loses an update unless reads stamp.
#[tokio::test]
async fn no_update_is_lost_wherever_a_holder_is_paused() {
    let (server, redlock, mut connection) = store().await;
    for (order, expected) in [
        ([0, 0, 1, 1], &[0, 1][..]),
        ([0, 1, 0, 1], &[1]),
        ([0, 1, 1, 0], &[1]),
        ([1, 0, 0, 1], &[1]),
        ([1, 0, 1, 0], &[1]),
        ([1, 1, 0, 0], &[1]),
    ] {
        run(&server, 0, &["SET", BALANCE, "100"]);
        let guards = stale_and_current(&redlock).await;
        let mut balances = [None; 2];
        let mut accepted = Vec::new();
        for holder in order {
            let account = guards[holder].fenced(STAMP).unwrap();
            let result = match balances[holder] {
                None => {
                    let get = Cmd::get(BALANCE);
                    let read = account.query_async::<i64>(&get, &mut connection).await;
                    // After a refused read, try the write all the same.
                    balances[holder] = Some(*read.as_ref().unwrap_or(&0));
                    read.map(drop)
                }
                Some(balance) => {
                    let set = Cmd::set(BALANCE, balance - 10);
                    let written = account.query_async(&set, &mut connection).await;
                    written.map(|()| accepted.push(holder))
                }
            };
            assert!(result.err().is_none_or(|error| error.is_stale()));
        }
        assert_eq!(accepted, expected, "{order:?}");
        let balance = (100 - 10 * accepted.len()).to_string();
        assert_eq!(value(&server, 0, BALANCE), Some(balance), "{order:?}");
    }
}

#[tokio::test]
async fn a_stale_holder_of_several_names_changes_no_stamp_and_no_data() {
    let (server, redlock, mut connection) = store().await;
    let stale = redlock.lock_all(["lock:other", LOCK]).await.unwrap();
    redlock.dangerous_break(LOCK).await.unwrap();
    let current = redlock.lock(LOCK).await.unwrap();
    let account = current.fenced(STAMP).unwrap();
    let stamped = account.query_async::<()>(&pipe(), &mut connection).await;
    stamped.unwrap();

    let both = stale.fenced(&["other:fence", STAMP]).unwrap();
    let set = Cmd::set(BALANCE, 1);
    let error = both.query_async::<()>(&set, &mut connection).await;
    let Err(FencedError::Stale {
        stamp_key,
        stamp,
        token,
    }) = error
    else {
        panic!("{error:?}");
    };
    assert_eq!(stamp_key, STAMP);
    assert_eq!(stamp, current.fencing_token());
    assert_eq!(token, stale.fencing_token());
    assert_eq!(value(&server, 0, STAMP), Some(format!("fence:{stamp}")));
    assert_eq!(value(&server, 0, "other:fence"), None);
    assert_eq!(value(&server, 0, BALANCE), None);
}

#[tokio::test]
async fn replies_convert_as_those_of_a_plain_pipeline() {
    type Replies = (Option<String>, Vec<u8>, i64, BTreeMap<String, f64>, bool);
    let (server, redlock, _) = store().await;
    let guard = redlock.lock(LOCK).await.unwrap();
    let fenced = guard.fenced(STAMP).unwrap();
    let mut request = pipe();
    request.del(&["bytes", "count"]).ignore();
    request.set("bytes", b"\xff\0\r\n").ignore();
    request.hset("hash", "field", 1.5).ignore();
    request.get("missing").get("bytes").incr("count", -7);
    request.hgetall("hash").exists("hash");
    let atomic = request.clone().atomic().clone();
    for options in ["", "?protocol=resp3"] {
        let mut connection = connect(&server, options).await;
        let plain: Replies = request.query_async(&mut connection).await.unwrap();
        for request in [&request, &atomic] {
            run(&server, 0, &["SCRIPT", "FLUSH"]);
            let replies = fenced.query_async::<Replies>(request, &mut connection);
            assert_eq!(replies.await.unwrap(), plain);
        }
    }
    let mut blocking = Client::open(server.url(0)).unwrap();
    let count = fenced.query::<i64>(&Cmd::get("count"), &mut blocking);
    assert_eq!(count.unwrap(), -7);
}

#[tokio::test]
async fn a_failing_command_keeps_the_earlier_ones_and_stops_the_later_ones() {
    let (server, redlock, mut connection) = store().await;
    let guard = redlock.lock(LOCK).await.unwrap();
    let fenced = guard.fenced(STAMP).unwrap();
    let mut request = pipe();
    request.get("missing").set("first", "text");
    request.lpush("first", 1).set("last", 1);
    let failed = fenced.query_async::<()>(&request, &mut connection).await;
    let Err(FencedError::CommandFailed { index: 2, message }) = failed else {
        panic!("{failed:?}");
    };
    assert!(message.contains("WRONGTYPE"), "{message}");
    assert_eq!(value(&server, 0, "first").as_deref(), Some("text"));
    assert_eq!(value(&server, 0, "last"), None);

    let huge = Cmd::incr("huge", (1_i64 << 53) + 1);
    let rounded = fenced.query_async::<i64>(&huge, &mut connection).await;
    assert_matches!(rounded, Err(FencedError::Redis(_)));
}

#[tokio::test]
async fn a_fencing_stamp_never_overwrites_data_and_expires_only_on_request() {
    let (server, redlock, mut connection) = store().await;
    let guard = redlock.lock(LOCK).await.unwrap();
    run(&server, 0, &["SET", BALANCE, "100"]);
    run(&server, 0, &["HSET", "hash", "field", "1"]);
    let ping = cmd("PING");
    for key in [BALANCE, "hash", LOCK] {
        let fenced = guard.fenced(key).unwrap();
        let refused = fenced.query_async::<()>(&ping, &mut connection).await;
        assert_matches!(refused, Err(FencedError::NotAStamp { .. }));
    }
    assert_eq!(value(&server, 0, BALANCE).as_deref(), Some("100"));

    let lasting = guard.fenced(STAMP).unwrap();
    let expiring = lasting.clone().stamp_expiry(LONG);
    let () = expiring.query_async(&ping, &mut connection).await.unwrap();
    assert!((LONG / 2..=LONG).contains(&pttl(&server, 0, STAMP)));
    let () = lasting.query_async(&ping, &mut connection).await.unwrap();
    assert_eq!(server.command(0, &["PTTL", STAMP]).unwrap().int(), Some(-1));
}

#[tokio::test]
async fn guards_and_commands_that_cannot_be_fenced_are_refused_before_anything_is_sent() {
    let (server, redlock, mut connection) = store().await;
    let unfenced = builder(&server).fencing(Fencing::Off).connect().await;
    let writer = redlock.rwlock("downgraded").unwrap().write().await.unwrap();
    assert!(writer.fenced(STAMP).is_ok());
    for guard in [
        writer.downgrade().await,
        redlock.lock_shared("read").await.unwrap(),
        redlock.permit("slots", 2).await.unwrap(),
        unfenced.unwrap().lock("plain").await.unwrap(),
    ] {
        assert!(guard.fenced(STAMP).is_err(), "{guard:?}");
    }
    let guard = redlock.lock(LOCK).await.unwrap();
    assert!(guard.fenced(Vec::<String>::new()).is_err());

    let fenced = guard.fenced(STAMP).unwrap();
    let push = |words: usize| Cmd::rpush("list", vec!["item"; words - 2]);
    for (fenced, command) in [
        (fenced.clone(), Cmd::new()),
        (fenced.clone(), push(7_901)),
        (fenced.clone(), cmd("SCAN").cursor_arg(5).clone()),
        (fenced.clone().stamp_expiry(Duration::ZERO), cmd("PING")),
        (fenced.clone().stamp_expiry(Duration::MAX), cmd("PING")),
    ] {
        let refused = fenced.query_async::<()>(&command, &mut connection).await;
        assert_matches!(refused, Err(FencedError::Invalid(_)));
    }
    assert_eq!(value(&server, 0, STAMP), None);
    let longest = push(7_900);
    let pushed = fenced.query_async::<usize>(&longest, &mut connection).await;
    assert_eq!(pushed.unwrap(), 7_898);
}

/// The calls run in a spawned task, which also shows that their futures are `Send`.
#[tokio::test]
async fn keys_of_one_slot_are_fenced_on_a_cluster() {
    let (_node, redlock, _) = store().await;
    let cluster = LocalCluster::builder().nodes(1);
    let cluster = cluster.cluster_mode(ClusterMode::Alone).start().unwrap();
    let mut connection = connect(&cluster, "").await;
    let [stale, current] = stale_and_current(&redlock).await;
    let calls = tokio::spawn(async move {
        let mut request = pipe();
        request.set(BALANCE, 90).rpush("{account}:log", -10);
        let account = current.fenced(STAMP).unwrap();
        let () = account.query_async(&request, &mut connection).await?;
        let account = stale.fenced(STAMP).unwrap();
        account.query_async::<()>(&request, &mut connection).await
    });
    assert!(calls.await.unwrap().unwrap_err().is_stale());
    assert_eq!(value(&cluster, 0, BALANCE).as_deref(), Some("90"));
}

/// The stamp and the balance are still on the old master, and the log does not exist yet. A script
/// that declared only the stamp would change the balance, and then fail on the log.
#[tokio::test]
async fn a_call_changes_nothing_while_its_slot_migrates() {
    let (_node, redlock, _) = store().await;
    let cluster = LocalCluster::builder().nodes(3);
    let cluster = cluster.cluster_mode(ClusterMode::Joined { masters: 3 });
    let cluster = cluster.start().unwrap();
    let mut connections = Vec::new();
    for member in 0..3 {
        let client = Client::open(("127.0.0.1", cluster.port(member))).unwrap();
        connections.push(client.get_connection().unwrap());
    }
    let guard = redlock.lock(LOCK).await.unwrap();
    let account = guard.fenced(STAMP).unwrap();
    let deposit = Cmd::set(BALANCE, 100);
    let mut members = connections.iter_mut();
    let owner = members.position(|member| account.query::<()>(&deposit, member).is_ok());
    let [source, target] = connections
        .get_disjoint_mut([owner.unwrap(), (owner.unwrap() + 1) % 3])
        .unwrap();
    let target_id: String = cmd("CLUSTER").arg("MYID").query(target).unwrap();
    let slot: u16 = cmd("CLUSTER")
        .arg("KEYSLOT")
        .arg(STAMP)
        .query(source)
        .unwrap();
    let mut migrate = cmd("CLUSTER");
    migrate.arg("SETSLOT").arg(slot).arg("MIGRATING");
    migrate.arg(target_id).exec(source).unwrap();

    let mut withdraw = pipe();
    withdraw.decr(BALANCE, 10).rpush("{account}:log", -10);
    account.query::<()>(&withdraw, source).unwrap_err();
    assert_eq!(Cmd::get(BALANCE).query::<i64>(source).unwrap(), 100);
}
