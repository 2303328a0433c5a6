//! A random check in which the clients of three servers contend while one node at a time fails.
//!
//! Each client ends its lock in time, and repeats that command only after an error. No two holds may
//! overlap, and no lock may remain after its end. The locks outlast the test, so an expiry hides
//! neither fault. A name may be blocked only in these cases:
//!
//! - Leftover keys of earlier locks deny it.
//! - The command that ends the lock still fails, and the node has not recovered.
//! - The server [may have guessed a leftover key](Lock::may_be_misguessed).
//!
//! Holders with equal values also extend their locks while a node is down. The nodes must then show
//! each confirmed extension on a quorum.
//!
//! `REDLOCK_TEST_SEED` is the seed of the first round, and `SERVE_ROUNDS` the number of rounds. A
//! seed determines the faults and the clients' pauses, but not the order of their threads.

use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use redlock_quorum::testing::{Clients, Data, Link, LocalCluster};

use crate::site::{Site, wait_until};
use crate::{Client, PATIENCE};

const SERVERS: usize = 3;
const TTL_SECONDS: i64 = 3600;

/// The usual ways to end a lock, as commands that are sent in order.
const ENDINGS: [&[&str]; 6] = [
    &["DEL <name>"],
    &["GET <name>", "DEL <name>"],
    &["WATCH <name>", "MULTI", "DEL <name>", "EXEC"],
    &["EVAL <release> 1 <name> <value>"],
    &["SET <name> <value> XX PX 10"],
    &["PEXPIRE <name> 10"],
];

#[test]
fn contending_clients_end_only_their_own_locks_while_single_nodes_fail() {
    let first = number_from_environment("REDLOCK_TEST_SEED").unwrap_or(0);
    let rounds = number_from_environment("SERVE_ROUNDS").unwrap_or(1);
    for seed in first..first + rounds {
        println!("REDLOCK_TEST_SEED={seed}");
        let nodes = if seed % 3 == 2 { 5 } else { 3 };
        thread::scope(|scope| {
            scope.spawn(|| check_outages(&start_site(nodes), seed));
            scope.spawn(|| check_empty_restart(&start_site(nodes), seed));
        });
    }
}

/// Two nodes crash, and a third hangs. When all are back, every lock must be free.
fn check_outages(site: &Site, seed: u64) {
    let locks = contend(site, seed, |random, locks| {
        let count = site.cluster().len();
        let first = random.random_range(0..count);
        crash(site, first, random, locks);
        crash(site, (first + 1) % count, random, locks);
        let hung = (first + 2) % count;
        site.cluster().pause(hung).unwrap();
        pause(random, 500..6000);
        site.cluster().resume(hung).unwrap();
        site.wait_for_all_replies();
        site.wait_until_voting(count);
    });
    let mut histories = locks.iter().map(|lock| lock.history.lock().unwrap());
    assert!(
        histories.any(|history| history.extensions > 0),
        "no extension was confirmed"
    );
    check_no_key_is_left(site, &locks);
    let mut client = site.client(0);
    for lock in locks.iter().filter(|lock| !lock.may_be_misguessed()) {
        wait_until(&format!("{lock:?} is free"), || {
            client.ask(&format!("GET {}", lock.name)) == "nil"
        });
    }
}

/// One node crashes, and then another restarts empty. Locks also end during the quarantine.
fn check_empty_restart(site: &Site, seed: u64) {
    let count = site.cluster().len();
    let locks = contend(site, seed, |random, locks| {
        let first = random.random_range(0..count);
        crash(site, first, random, locks);
        site.restart_empty((first + 1) % count);
        pause(random, 2000..4000);
    });
    check_no_key_is_left(site, &locks);
}

/// Checks that no node keeps the key of a hold that has ended. Only a unique value tells such a key
/// from that of a hold whose client has given up.
fn check_no_key_is_left(site: &Site, locks: &[Arc<Lock>]) {
    for lock in locks.iter().filter(|lock| lock.values == Values::Unique) {
        let ended = lock.history.lock().unwrap().ended_values.clone();
        let read = format!("GET {}", lock.name);
        wait_until(&format!("{lock:?} has left no key"), || {
            let mut keys = (0..site.cluster().len()).map(|node| site.run(node, &read));
            !keys.any(|key| ended.iter().any(|value| key.starts_with(value)))
        });
    }
}

/// Starts nodes whose latency varies, so that concurrent commands reach them in different orders.
fn start_site(nodes: usize) -> Site {
    let site = Site::with_servers(LocalCluster::start(nodes).unwrap(), SERVERS, PATIENCE);
    let link = Link::Slow {
        latency: Duration::from_millis(1),
        jitter: Duration::from_millis(4),
    };
    for node in 0..nodes {
        site.links.set_link(Clients::All, node, link);
    }
    site
}

fn crash(site: &Site, node: usize, random: &mut StdRng, locks: &[Arc<Lock>]) {
    site.cluster().kill(node).unwrap();
    site.wait_until_voting(site.cluster().len() - 1);
    let survivors = (0..site.cluster().len()).filter(|other| *other != node);
    let ports: Vec<_> = survivors.map(|it| site.cluster().port(it)).collect();
    for lock in locks {
        *lock.surviving_ports.lock().unwrap() = Some(ports.clone());
    }
    pause(random, 1000..2000);
    for lock in locks {
        *lock.surviving_ports.lock().unwrap() = None;
    }
    site.cluster().restart(node, Data::Kept).unwrap();
    site.wait_until_voting(site.cluster().len());
    // A command that has missed this node must not meet the next fault too.
    site.wait_for_all_replies();
}

/// Lets a client of each server contend for each lock while `inject_faults` runs, and checks that no
/// holds have overlapped.
fn contend(
    site: &Site,
    seed: u64,
    inject_faults: impl FnOnce(&mut StdRng, &[Arc<Lock>]),
) -> Vec<Arc<Lock>> {
    let mut random = StdRng::seed_from_u64(seed);
    let locks = Lock::all();
    let is_over = Arc::new(AtomicBool::new(false));
    let mut threads = Vec::new();
    for lock in &locks {
        for server in 0..SERVERS {
            let other_server = random.random_range(0..SERVERS);
            let contender = Contender {
                lock: Arc::clone(lock),
                own: site.client(server),
                other: (lock.sender == Sender::Other).then(|| site.client(other_server)),
                random: StdRng::seed_from_u64(random.random()),
                is_over: Arc::clone(&is_over),
            };
            threads.push(thread::spawn(|| contender.run()));
        }
    }
    inject_faults(&mut random, &locks);
    is_over.store(true, Ordering::Relaxed);
    let holds: usize = threads.into_iter().map(|it| it.join().unwrap()).sum();
    println!("{holds} holds");
    assert!(locks.len() <= holds, "too few holds");
    for lock in &locks {
        let overlaps = lock.history.lock().unwrap().overlaps;
        assert_eq!(overlaps, 0, "{lock:?}");
        let false_extensions = lock.history.lock().unwrap().false_extensions;
        assert_eq!(false_extensions, 0, "{lock:?}");
    }
    locks
}

/// A name, and the way in which all its clients use it.
#[derive(Debug)]
struct Lock {
    name: String,
    ending: &'static [&'static str],
    values: Values,
    sender: Sender,
    history: Mutex<History>,
    /// The ports of the other nodes, while one is down. It stays down while this is locked.
    surviving_ports: Mutex<Option<Vec<u16>>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Values {
    Equal,
    Unique,
}

/// The connection that ends a lock: the one that acquired it, or another one to any server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Sender {
    Own,
    Other,
}

#[derive(Debug, Default)]
struct History {
    /// The clients that have acquired the lock, and have not begun to end it.
    holders: usize,
    overlaps: usize,
    /// The extensions that were confirmed while a node was down.
    extensions: usize,
    /// The confirmed extensions that no quorum shows for one token.
    false_extensions: usize,
    /// The values of the holds that were ended without an error.
    ended_values: Vec<String>,
    /// The replies to the endings, for the report of a failure.
    replies: Vec<String>,
}

impl Lock {
    fn all() -> Vec<Arc<Self>> {
        let mut locks = Vec::new();
        for ending in ENDINGS {
            for values in [Values::Equal, Values::Unique] {
                for sender in [Sender::Own, Sender::Other] {
                    locks.push(Arc::new(Self {
                        name: format!("job:{}", locks.len()),
                        ending,
                        values,
                        sender,
                        history: Mutex::default(),
                        surviving_ports: Mutex::default(),
                    }));
                }
            }
        }
        locks
    }

    /// Whether a server can remember an earlier lock that the command matches. If that lock has left
    /// a key, and another node has failed, the command removes only that key.
    fn may_be_misguessed(&self) -> bool {
        let is_script = self.ending[0].starts_with("EVAL");
        is_script && self.values == Values::Equal && self.sender == Sender::Other
    }
}

struct Contender {
    lock: Arc<Lock>,
    own: Client,
    other: Option<Client>,
    random: StdRng,
    is_over: Arc<AtomicBool>,
}

impl Contender {
    /// Returns the number of holds.
    fn run(mut self) -> usize {
        let mut holds = 0;
        while !self.is_over.load(Ordering::Relaxed) {
            pause(&mut self.random, 20..300);
            let value = match self.lock.values {
                Values::Equal => "1".to_owned(),
                Values::Unique => format!("{:016x}", self.random.random::<u64>()),
            };
            let command = format!("SET {} {value} NX EX {TTL_SECONDS}", self.lock.name);
            if self.own.ask(&command) == "+OK" {
                self.hold();
                self.end(&value);
                holds += 1;
            }
        }
        holds
    }

    fn hold(&mut self) {
        let mut history = self.lock.history.lock().unwrap();
        history.overlaps += history.holders;
        history.holders += 1;
        drop(history);
        for _ in 0..self.random.random_range(6..40) {
            pause(&mut self.random, 25..75);
            // A release through another server could race with the restore after an extension.
            if self.lock.values == Values::Equal && self.lock.sender == Sender::Own {
                self.extend_during_outage();
            }
        }
        self.lock.history.lock().unwrap().holders -= 1;
    }

    fn extend_during_outage(&mut self) {
        let name = &self.lock.name;
        let outage = self.lock.surviving_ports.lock().unwrap();
        let Some(ports) = &*outage else { return };
        if self.own.ask(&format!("EXPIRE {name} {}", 2 * TTL_SECONDS)) != ":1" {
            return;
        }
        self.lock.history.lock().unwrap().extensions += 1;
        let mut extended = Vec::new();
        for port in ports {
            let mut node = Client::connect(*port);
            if TTL_SECONDS * 3 / 2 < node.ask(&format!("TTL {name}"))[1..].parse().unwrap() {
                extended.push(node.ask(&format!("GET {name}")));
            }
        }
        extended.sort_unstable();
        let quorum = ports.len() / 2 + 1;
        let mut by_token = extended.chunk_by(String::eq);
        if by_token.all(|keys| keys.len() < quorum) {
            self.lock.history.lock().unwrap().false_extensions += 1;
        }
    }

    fn end(&mut self, value: &str) {
        loop {
            let is_last_try = self.is_over.load(Ordering::Relaxed);
            let reply = self.send_ending(value);
            let mut history = self.lock.history.lock().unwrap();
            history.replies.push(reply.clone());
            if !reply.starts_with('-') {
                history.ended_values.push(value.to_owned());
                return;
            }
            if is_last_try {
                return;
            }
            drop(history);
            pause(&mut self.random, 100..1000);
        }
    }

    /// Returns the first error, or else the last reply.
    fn send_ending(&mut self, value: &str) -> String {
        let client = self.other.as_mut().unwrap_or(&mut self.own);
        let mut reply = client.ask("UNWATCH");
        for command in self.lock.ending {
            let command = command.replace("<name>", &self.lock.name);
            reply = client.ask(&command.replace("<value>", value));
            if reply.starts_with('-') {
                break;
            }
        }
        reply
    }
}

fn pause(random: &mut StdRng, milliseconds: Range<u64>) {
    thread::sleep(Duration::from_millis(random.random_range(milliseconds)));
}

fn number_from_environment(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|text| text.parse().unwrap())
}
