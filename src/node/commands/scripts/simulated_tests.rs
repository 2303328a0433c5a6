//! Tests of the Lua scripts on simulated servers, whose clocks and dialects a test controls.

#![allow(clippy::unwrap_used, reason = "a test says what went wrong by failing")]

use std::collections::BTreeSet;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use redlock_sim::{ConnectionId, Server, Settings, Version, WallTime};

use super::*;
use crate::verification::support::split_arguments;

/// A day of 2027.
const BEGUN: WallTime = WallTime(1_800_000_000_000_000);

/// Two owners. The scripts know our tokens by the colon and the UUID.
const X: &str = "x:00000000000070008000000000000001";
/// The second was taken with a value.
const Y: &str = "y:01a3185c500080008000000000000002";

/// Templates of script calls: a script, its keys and its arguments. Bars separate the alternatives
/// for a word; `X` and `Y` are the owners, `Z` is a long foreign value, and `L` is one of two locks.
/// There are few names, so that calls often use the same keys.
static CALLS: [(&LazyLock<LuaScript>, &str, &str); 21] = [
    (&ACQUIRE, "a|b", "X|Y|Z nx px 40|300"),
    (&ACQUIRE_MANY, "a|b a|b", "40|300 1 X|Y X|Y"),
    (&ACQUIRE_MANY, "a b b c", "40|300 2 X|Y X|Y"),
    (
        &ACQUIRE_SHARED,
        "a|b a|b",
        "40|300 ''|due|back X|Y intent X|Y intent|none",
    ),
    (
        &ACQUIRE_SLOT,
        "permits slot:0:s|slot:1:s|slot:2:s permits slot:0:s|slot:1:s|slot:2:s",
        "40|300 2|3 X|Y X|Y",
    ),
    (
        &DEAL,
        "permits permits",
        "queue:a 20 2|3 slot:0:s check waiters 0|1|5 0|1",
    ),
    (&DEAL, "L L", "queue:L 20 0 intent check waiters 0 1"),
    (&EXTEND, "a b", "X|Y 40|300 X|Y 40|300"),
    (&EXTEND_SHARED, "a|b", "X|Y 40|300"),
    (&LEAVE_TAKEN, "a b", "40|300 X|Y X|Y"),
    (
        &LEAVE_TAKEN,
        "slot:0:s|slot:1:s permits",
        "40|300 X|Y X|Y 2|3",
    ),
    (
        &OF_VALUE,
        "a b",
        "0|100|300 0|1800000000000|1800000000001 x:|y: y:",
    ),
    (&RELEASE, "L", "X|Y 20 queue:L"),
    (&RELEASE_MANY, "a b", "20 X|Y queue:a X|Y queue:b"),
    (&RELEASE_SHARED, "L b", "20 X|Y queue:L X|Y ''|queue:b"),
    (
        &REGISTER,
        "L queue:L",
        "one|two|three ''|5|1800000000000000 eager|patient 20 ''|intent 500 1 20000 ''|subscribed",
    ),
    (
        &REGISTER,
        "permits queue:a slot:0:s slot:1:s slot:2:s",
        "one|two|three ''|5|1800000000000000 eager 20 '' 500 1 20000 ''|subscribed waiters 1|2",
    ),
    (&LEAVE, "L queue:L", "''|one|two|three 20 ''|intent"),
    (
        &LEAVE,
        "L queue:L",
        "''|one|two|three 20 ''|intent 5|1800000000000000",
    ),
    (&INTEND, "intent", "X|Y 60|200|90000 crowd"),
    (
        &TRIM,
        "fences record",
        "1800000000000000|1790000000000000 0|60000000|300000000 600000000 1|3 floor",
    ),
];

/// Every key that a call may leave.
const ANY_KEY: &str = "EXISTS a b c queue:a queue:b intent permits slot:0:s slot:1:s slot:2:s";

fn any_call(random: &mut StdRng) -> (&'static LuaScript, String, String) {
    let (script, keys, arguments) = CALLS.choose(random).unwrap();
    let lock = ["a", "b"].choose(random).unwrap();
    let mut draw = |words: &str| {
        let words = words.replace('L', lock).replace('X', X).replace('Y', Y);
        let words = words.replace('Z', &"z".repeat(1100));
        let drawn = words.split(' ').map(|word| {
            let choices: Vec<_> = word.split('|').collect();
            *choices.choose(random).unwrap()
        });
        drawn.collect::<Vec<_>>().join(" ")
    };
    let keys = draw(keys);
    (script, keys, draw(arguments))
}

/// The keys of a call in the portable dialect, which also declares queues, intents and all slots.
fn with_extra_keys(script: &LuaScript, keys: &str, arguments: &str) -> String {
    if script.hash() == ACQUIRE_SLOT.hash() {
        return format!("{keys} slot:0:s slot:1:s slot:2:s");
    }
    let mut keys = vec![keys];
    if script.hash() == DEAL.hash() {
        keys.push("slot:0:s slot:1:s slot:2:s dealt:0:s dealt:1:s dealt:2:s check");
    }
    // `LEAVE` only tests whether its argument is empty.
    if script.hash() != LEAVE.hash() {
        let is_key = |word: &&str| {
            word.starts_with("queue:") || ["intent", "none", "crowd", "waiters"].contains(word)
        };
        keys.extend(arguments.split(' ').filter(is_key));
    }
    keys.join(" ")
}

/// A simulated server with a client, and another one that listens on channels.
struct Scene {
    server: Server,
    client: ConnectionId,
    listener: ConnectionId,
    now: WallTime,
}

impl Scene {
    fn new(channels: &str) -> Self {
        Self::on(Version::Redis7, channels)
    }

    fn on(version: Version, channels: &str) -> Self {
        let settings = Settings {
            version,
            ..Settings::default()
        };
        let mut server = Server::new("n", settings, BEGUN);
        let listener = server.connect(BEGUN).unwrap();
        let mut scene = Self {
            client: listener,
            listener,
            server,
            now: BEGUN,
        };
        scene.run(&format!("SUBSCRIBE {channels}"));
        scene.client = scene.server.connect(BEGUN).unwrap();
        scene
    }

    fn run(&mut self, command: &str) {
        self.send(&split_arguments(command));
    }

    fn eval(&mut self, script: &LuaScript, keys: &str, arguments: &str) -> [String; 2] {
        let keys = split_arguments(keys);
        let count = keys.len().to_string();
        let call = vec!["EVAL", script.text(), &count];
        self.send(&[call, keys, split_arguments(arguments)].concat())
    }

    /// Returns the reply, and the messages that the subscriber receives.
    fn send(&mut self, words: &[&str]) -> [String; 2] {
        let mut request = format!("*{}\r\n", words.len());
        for word in words {
            request += &format!("${}\r\n{word}\r\n", word.len());
        }
        self.server
            .receive(self.client, request.as_bytes(), self.now);
        [self.client, self.listener]
            .map(|id| String::from_utf8(self.server.take_output(id)).unwrap())
    }
}

/// The message that a notified client receives.
fn notified(client: &str) -> String {
    let length = client.len();
    format!("*3\r\n$7\r\nmessage\r\n${length}\r\n{client}\r\n$4\r\nlock\r\n")
}

/// The bugs: a writer overwrote readers; and where a set had lost its last member, a free lock
/// counted as held, and readers and queues got no TTL.
#[test]
fn each_script_does_on_kvrocks_what_it_does_on_redis() {
    let mut random = StdRng::seed_from_u64(30);
    // "three" has disconnected without leaving the queue.
    let mut scenes =
        [Version::Redis7, Version::Kvrocks].map(|version| (version, Scene::on(version, "one two")));
    let mut answers = BTreeSet::new();
    for step in 0..8_000 {
        let pause = Duration::from_millis(random.random_range(0..30));
        let (script, keys, arguments) = any_call(&mut random);
        let [on_redis, on_kvrocks] = scenes.each_mut().map(|(version, scene)| {
            scene.now = scene.now.after(pause);
            if step % 50 == 0 {
                // An application's sorted set, for a moment.
                scene.run("ZADD b 5 anna");
                scene.run("PEXPIRE b 100");
                // Tokens of the minutes before, which some clients want to be kept for longer.
                scene.run("ZADD fences 1799999980000000 a 1799999880000000 b 1799999880000000 c 1799999780000000 d");
                let retention = step % 200;
                scene.run(&format!("HSET record retention {retention}"));
            }
            let keys = if *version == Version::Kvrocks {
                with_extra_keys(script, &keys, &arguments)
            } else {
                keys.clone()
            };
            let [answer, heard] = scene.eval(script, &keys, &arguments);
            // An expired key stays until it is accessed.
            scene.run(ANY_KEY);
            let left = format!("{:?}", scene.server.snapshot());
            [answer, heard, left]
        });
        assert_eq!(on_redis, on_kvrocks, "step {step}: {keys} {arguments}");
        let [answer, ..] = on_redis;
        answers.insert(answer);
    }
    assert!(answers.len() > 100, "the calls meet: {}", answers.len());
}

/// An application's value or member can be a name and a digest, which is as long as a token.
#[test]
fn values_that_only_resemble_tokens_are_left_unchanged() {
    const DIGEST: &str = "alice:5f4dcc3b5aa785d61d8327deb882cf99";
    let mut scene = Scene::new("none");
    scene.run(&format!("SET login {DIGEST}"));
    scene.run(&format!("ZADD scores 5 {DIGEST}"));
    scene.run("PEXPIRE scores 60000");
    let before = format!("{:?}", scene.server.snapshot());
    scene.eval(&OF_VALUE, "login", "9000 0 alice:");
    scene.eval(&OF_VALUE, "login", "0 0 alice:");
    scene.eval(&ACQUIRE_SHARED, "scores", &format!("9000 '' {X} intent"));
    assert_eq!(format!("{:?}", scene.server.snapshot()), before);
}

/// If each retry of a writer read the intents of all others, their cost would be quadratic.
#[test]
fn the_intents_of_many_writers_are_searched_only_ten_times_a_second() {
    let mut scene = Scene::new("none");
    let mut removes_expired_field = |writer: u32, millis| {
        scene.now = BEGUN.after(Duration::from_millis(millis));
        scene.run("HSET intent dead 1");
        scene.eval(&INTEND, "intent", &format!("{writer} 2000 crowd"));
        scene.send(&["HDEL", "intent", "dead"])[0] == ":0\r\n"
    };
    assert!((0..=32).all(|writer| removes_expired_field(writer, 1000)));
    assert!(!removes_expired_field(0, 1099));
    assert!(removes_expired_field(0, 1100));
    assert!(!removes_expired_field(0, 1100));
    assert!(removes_expired_field(0, 0), "the clock was set back");
}

/// The bug: two readers whose releases went out together notified a writer, and then the reader
/// behind it.
#[test]
fn readers_released_in_one_batch_notify_only_the_first_waiter() {
    let mut scene = Scene::new("writer reader");
    let readers = format!("9000 '' {X} intent {Y} intent");
    let [read, _] = scene.eval(&ACQUIRE_SHARED, "lock lock", &readers);
    assert_eq!(read, ":1\r\n");
    for waiter in ["writer", "reader"] {
        let waiter = format!("{waiter} '' eager 250 '' 10000 4 50000 ''");
        scene.eval(&REGISTER, "lock queue", &waiter);
    }
    let readers = format!("250 {X} queue {Y} queue");
    let released = scene.eval(&RELEASE_SHARED, "lock lock", &readers);
    assert_eq!(released, ["$2\r\n31\r\n".to_owned(), notified("writer")]);
}

/// The bug: without the permission to mark a client as notified, the rollback of each of its
/// attempts notified it again, and it retried without a pause.
#[test]
fn a_waiter_is_notified_only_once_if_zadd_is_denied() {
    let mut scene = Scene::new("waiter");
    scene.run("SET lock token");
    let waiter = "waiter '' eager 250 '' 10000 4 50000 ''";
    scene.eval(&REGISTER, "lock queue", waiter);
    for user in scene.server.settings_mut().users.values_mut() {
        user.denied.insert("zadd".to_owned());
    }
    for heard in [notified("waiter"), String::new()] {
        assert_eq!(scene.eval(&RELEASE, "lock", "token 250 queue")[1], heard);
    }
}

/// Readers and writers share one queue. Adjacent readers are admitted together, and a later writer
/// follows them, even if it blocks new readers.
#[test]
fn clients_are_notified_in_queue_order() {
    let mut scene = Scene::new("one two writer late");
    scene.run("SET lock token");
    for waiter in [
        "one '' eager 250 intent 10000 4 50000 ''",
        "two '' eager 250 intent 10000 4 50000 ''",
        "writer '' eager 250 '' 10000 4 50000 ''",
        "late '' eager 250 intent 10000 4 50000 ''",
    ] {
        scene.eval(&REGISTER, "lock queue", waiter);
    }
    scene.eval(&INTEND, "intent", "wait 2000 crowd");
    let [_, heard] = scene.eval(&RELEASE, "lock", "token 250 queue");
    assert_eq!(heard, notified("one"));
    for (name, token, next) in [("one", X, "two"), ("two", Y, "writer")] {
        let mut read = |precedence: &str| {
            let reader = format!("9000 {precedence} {token} intent");
            let [answer, _] = scene.eval(&ACQUIRE_SHARED, "lock", &reader);
            answer
        };
        assert_eq!(read("''"), "*1\r\n:0\r\n", "new readers are kept out");
        assert_eq!(read("due"), ":1\r\n");
        let left = format!("{name} 250 intent");
        let [_, heard] = scene.eval(&LEAVE, "lock queue", &left);
        assert_eq!(heard, notified(next));
    }
}

#[test]
fn the_portable_acquire_grants_only_a_free_lock() {
    let mut scene = Scene::on(Version::Kvrocks, "none");
    for (token, granted) in [(X, ":1\r\n"), (Y, ":0\r\n")] {
        let [answer, _] = scene.eval(&ACQUIRE, "lock", &format!("{token} NX PX 9000"));
        assert_eq!(answer, granted, "{token}");
    }
}

#[test]
fn a_denied_writer_learns_the_last_reader_but_no_member_of_another_sorted_set() {
    for (member, owner) in [(X, X), ("anna", "")] {
        let mut scene = Scene::new("none");
        scene.run(&format!("ZADD lock 1 {Y} 2 {member}"));
        let [answer, _] = scene.eval(&ACQUIRE_MANY, "lock", "9000 1 writer");
        let length = owner.len();
        assert_eq!(
            answer,
            format!("*1\r\n*2\r\n:1\r\n${length}\r\n{owner}\r\n")
        );
    }
}

/// Removing the last member deletes a key, and with it the TTL.
#[test]
fn a_lock_expires_with_its_last_reader_after_expired_readers_are_removed() {
    for (readers, ttl) in [
        (format!("1 {X}"), ":1000\r\n"),
        (format!("1 expired 1800000060000 {X}"), ":60000\r\n"),
    ] {
        let mut scene = Scene::new("none");
        scene.run(&format!("ZADD lock {readers}"));
        scene.run("PEXPIRE lock 60000");
        scene.eval(&ACQUIRE_SHARED, "lock", &format!("1000 '' {Y} intent"));
        assert_eq!(scene.send(&["PTTL", "lock"])[0], ttl, "{readers}");
    }
}

#[test]
fn an_extension_is_denied_by_another_owner_but_not_by_another_number_of_slots() {
    let mut scene = Scene::new("none");
    scene.run(&format!("SET slot {Y} PX 1000"));
    scene.run("SET permits 3 PX 1000");
    let [answer, _] = scene.eval(&EXTEND, "slot permits", &format!("{X} 9000 2 +9000"));
    assert_eq!(answer, "$2\r\n01\r\n");
}

#[test]
fn a_permit_that_stays_taken_prolongs_only_its_own_number_of_slots() {
    for (slots, ttl) in [(2, ":9000\r\n"), (3, ":1000\r\n")] {
        let mut scene = Scene::new("none");
        scene.run(&format!("SET slot {X} PX 1000"));
        scene.run(&format!("SET permits {slots} PX 1000"));
        scene.eval(&LEAVE_TAKEN, "slot permits", &format!("9000 {X} {X} 2"));
        assert_eq!(scene.send(&["PTTL", "permits"])[0], ttl, "{slots} slots");
    }
}

#[test]
fn a_release_of_readers_says_which_of_them_were_not_there() {
    let mut scene = Scene::new("none");
    scene.eval(&ACQUIRE_SHARED, "lock", &format!("9000 '' {X} intent"));
    let readers = format!("250 {X} '' {Y} ''");
    let [answer, _] = scene.eval(&RELEASE_SHARED, "lock lock", &readers);
    assert_eq!(answer, "$2\r\n10\r\n");
}
