//! Tests of which data survives crashes, restarts, failovers and full memory.

#![allow(clippy::unwrap_used, reason = "a test says what went wrong by failing")]

use std::time::Duration;

use redlock_resp::encode;
use redlock_sim::{ConnectionId, Data, Persistence, Server, Settings, WallTime};

const START: WallTime = WallTime(1_700_000_000_000_000);

/// The time `millis` milliseconds after the start.
fn at(millis: u64) -> WallTime {
    START.after(Duration::from_millis(millis))
}

fn server(persistence: Persistence) -> Server {
    Server::new(
        "a",
        Settings {
            persistence,
            ..Settings::default()
        },
        START,
    )
}

/// Sends a command on a connection, and returns the reply in wire format.
fn ask(server: &mut Server, client: ConnectionId, words: &str, now: WallTime) -> String {
    let words: Vec<_> = words.split(' ').collect();
    server.receive(client, &encode(&words), now);
    String::from_utf8(server.take_output(client)).unwrap()
}

/// Sends a command on a new connection.
fn tell(server: &mut Server, words: &str, now: WallTime) -> String {
    let client = server.connect(now).unwrap();
    let answer = ask(server, client, words, now);
    server.disconnect(client);
    answer
}

fn info(server: &mut Server, name: &str, now: WallTime) -> String {
    let info = tell(server, "INFO", now);
    let value = info
        .lines()
        .find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
    value
        .unwrap_or_else(|| panic!("{name} is missing in {info}"))
        .to_owned()
}

fn keys(server: &mut Server, now: WallTime) -> Vec<String> {
    server
        .keys(0, now)
        .into_iter()
        .map(|key| String::from_utf8(key).unwrap())
        .collect()
}

#[test]
fn keys_survive_a_restart_according_to_persistence_and_data_loss_mode() {
    let table = [
        (Persistence::Always, Data::Kept, vec!["early", "late"]),
        (Persistence::EverySec, Data::Kept, vec!["early", "late"]),
        (Persistence::EverySec, Data::LostLastSecond, vec!["early"]),
        (Persistence::Always, Data::LostLastSecond, vec!["early"]),
        (Persistence::None, Data::Kept, vec![]),
        (Persistence::None, Data::LostLastSecond, vec![]),
        (Persistence::Always, Data::Wiped, vec![]),
    ];
    for (persistence, data, kept) in table {
        let mut server = server(persistence);
        tell(&mut server, "SET early 1", at(0));
        tell(&mut server, "SET late 1", at(2_500));
        tell(&mut server, "SET early 2", at(2_600));
        server.crash(at(3_000));
        server.restart(at(9_000), data.clone());
        assert_eq!(
            keys(&mut server, at(9_000)),
            kept,
            "{persistence:?} {data:?}"
        );
    }
}

#[test]
fn a_crash_undoes_deletions_of_the_last_second() {
    let mut server = server(Persistence::EverySec);
    tell(&mut server, "SET lock token PX 60000", at(0));
    tell(&mut server, "DEL lock", at(5_000));
    server.crash(at(5_100));
    server.restart(at(5_200), Data::LostLastSecond);
    assert_eq!(tell(&mut server, "PTTL lock", at(5_200)), ":54800\r\n");
}

#[test]
fn a_backup_can_be_restored() {
    let mut server = server(Persistence::Always);
    tell(&mut server, "SET old 1", at(0));
    let saved = server.snapshot();
    tell(&mut server, "SET new 1", at(0));
    server.restart(at(10), Data::Saved(saved));
    assert_eq!(keys(&mut server, at(10)), ["old"]);
}

#[test]
fn a_crash_ends_connections_and_forgets_scripts() {
    let mut server = server(Persistence::Always);
    let client = server.connect(START).unwrap();
    let hash = ask(&mut server, client, "SCRIPT LOAD return", START)[5..45].to_owned();
    assert_eq!(info(&mut server, "number_of_cached_scripts", START), "1");
    let before = [
        info(&mut server, "run_id", START),
        info(&mut server, "master_replid", START),
    ];

    server.crash(at(1));
    assert!(!server.is_up() && !server.is_open(client) && server.connect(at(1)).is_none());
    assert_eq!(ask(&mut server, client, "PING", at(1)), "");

    server.restart(at(4_000), Data::Kept);
    let client = server.connect(at(4_000)).unwrap();
    assert!(
        ask(&mut server, client, &format!("EVALSHA {hash} 0"), at(4_000)).starts_with("-NOSCRIPT")
    );
    assert_eq!(info(&mut server, "uptime_in_seconds", at(9_000)), "5");
    let after = [
        info(&mut server, "run_id", START),
        info(&mut server, "master_replid", START),
    ];
    assert!(before[0] != after[0] && before[1] != after[1]);
}

#[test]
fn a_promoted_replica_lacks_the_last_writes_and_gets_a_new_replication_id() {
    let mut master = server(Persistence::Always);
    tell(&mut master, "SET early 1", at(0));
    let mut replica = master.attach_replica("b", at(0));
    assert_eq!(info(&mut master, "connected_slaves", at(0)), "1");
    tell(&mut master, "SET middle 1", at(1_000));
    tell(&mut master, "SET late 1", at(2_000));
    replica.follow(&master, Duration::from_millis(500), at(2_100));
    assert_eq!(info(&mut replica, "role", at(2_100)), "slave");
    assert!(tell(&mut replica, "SET own 1", at(2_100)).starts_with("-READONLY"));

    let copied = info(&mut replica, "master_replid", at(2_100));
    assert_eq!(copied, info(&mut master, "master_replid", at(2_100)));
    replica.promote();
    assert_eq!(tell(&mut replica, "SET own 1", at(2_200)), "+OK\r\n");
    assert_eq!(keys(&mut replica, at(2_200)), ["early", "middle", "own"]);
    assert_ne!(info(&mut replica, "master_replid", at(2_200)), copied);
    assert_ne!(info(&mut replica, "second_repl_offset", at(2_200)), "-1");
}

#[test]
fn keys_expire_by_the_clock_that_the_caller_sets() {
    let mut server = server(Persistence::Always);
    tell(&mut server, "SET lock token PX 1000", at(0));
    assert_eq!(tell(&mut server, "PTTL lock", at(1_000)), ":0\r\n");
    // The key has not been accessed since it expired, so setting the clock back revives it.
    assert_eq!(tell(&mut server, "PTTL lock", at(400)), ":600\r\n");
    assert_eq!(keys(&mut server, at(1_001)), [""; 0]);
    assert_eq!(tell(&mut server, "PTTL lock", at(400)), ":-2\r\n");
}

#[test]
fn set_fails_with_oom_when_memory_is_full_and_info_reports_evicted_keys() {
    let mut server = server(Persistence::Always);
    tell(&mut server, "SET lock token", at(0));
    server.set_full(true);
    assert!(tell(&mut server, "SET other token", at(0)).starts_with("-OOM"));
    assert_eq!(tell(&mut server, "DEL lock", at(0)), ":1\r\n");
    server.set_full(false);
    tell(&mut server, "SET lock token", at(0));
    server.evict(0, b"lock", at(0));
    server.evict(0, b"lock", at(0));
    assert_eq!(info(&mut server, "evicted_keys", at(0)), "1");
    assert_eq!(keys(&mut server, at(0)), Vec::<String>::new());
}
