//! Differential tests: the simulated server and a real one get the same random commands, and must
//! reply identically.
//!
//! `SIM_SEED` and `SIM_STEPS` choose another sequence; `REDIS_SERVER` names another server, as everywhere.

#![cfg(unix)]
#![allow(clippy::unwrap_used, reason = "a test says what went wrong by failing")]

use std::io::{BufRead, BufReader, Write as _};
use std::mem::discriminant;
use std::net::TcpStream;
use std::thread::sleep;
use std::time::Duration;

use redlock_resp::{Reply, Request, encode};
use redlock_sim::{ConnectionId, Persistence, Server, Settings, User, Version, WallTime};
use redlock_testing::LocalCluster;
use redlock_testing::support::Random;

/// The number of seeds. Each starts with empty servers.
const SEEDS: u64 = 10;
const STEPS: u64 = 2_000;

/// A connection to both servers. Any of them may subscribe.
struct Client {
    real: BufReader<TcpStream>,
    simulated: ConnectionId,
}

impl Client {
    /// Sends one request to both servers, and returns the real and the simulated reply.
    fn ask(&mut self, simulated: &mut Server, request: &[u8], now: WallTime) -> [Reply; 2] {
        self.real.get_mut().write_all(request).unwrap();
        let theirs = Reply::read(&mut self.real).unwrap();
        simulated.receive(self.simulated, request, now);
        let said = simulated.take_output(self.simulated);
        [theirs, Reply::read(&mut said.as_slice()).unwrap()]
    }
}

struct Pair {
    cluster: LocalCluster,
    simulated: Server,
    /// One client with all permissions, one with fewer, and one that only reads the keys.
    clients: [Client; 3],
    now: WallTime,
    asked: u64,
}

const WATCHER: usize = 2;

#[test]
fn simulated_and_real_server_reply_identically() {
    let number = |name: &str| std::env::var(name).ok()?.parse::<u64>().ok();
    let seeds = number("SIM_SEED").map_or(0..SEEDS, |seed| seed..seed + 1);
    for seed in seeds {
        let mut random = Random::new(seed);
        let mut pair = Pair::start();
        for step in 0..number("SIM_STEPS").unwrap_or(STEPS) {
            let context = format!("step {step} of SIM_SEED={seed}");
            pair.step(&mut random, &context);
        }
    }
}

impl Pair {
    fn start() -> Self {
        let cluster = LocalCluster::builder().nodes(1).undeclared();
        let cluster = cluster.start().unwrap();
        let info = cluster.command(0, &["INFO", "server"]).unwrap();
        let rules = ["on", ">secret", "~*", "&*", "+@all", "-pttl", "-config"];
        let user = [&["ACL", "SETUSER", "few"][..], &rules].concat();
        cluster.command(0, &user).unwrap();
        let mut settings = Settings {
            version: Version::of_info(info.text().unwrap()),
            persistence: Persistence::Always,
            ..Settings::default()
        };
        let denied = ["pttl".to_owned(), "config".to_owned()].into();
        settings.users.insert("few".to_owned(), User { denied });
        let mut simulated = Server::new("differential", settings, WallTime(0));
        let clients = ["default", "few", "default"].map(|user| {
            let stream = TcpStream::connect(("127.0.0.1", cluster.port(0))).unwrap();
            let mut client = Client {
                real: BufReader::new(stream),
                simulated: simulated.connect(WallTime(0)).unwrap(),
            };
            let hello = match user {
                "few" => encode(&["HELLO", "3", "AUTH", user, "secret"]),
                _ => encode(&["HELLO", "3"]),
            };
            let [theirs, ours] = client.ask(&mut simulated, &hello, WallTime(0));
            // The simulated server greets with nothing but its mode.
            let greeting = theirs.items();
            let mut fields = greeting.chunks(2);
            assert!(fields.any(|field| field == ours.items()), "{theirs:?}");
            client
        });
        Self {
            cluster,
            simulated,
            clients,
            now: WallTime(0),
            asked: 0,
        }
    }

    /// The simulated server's time follows the real one's.
    fn go_on(&mut self) {
        let watcher = &mut self.clients[WATCHER];
        let [theirs, ours] = watcher.ask(&mut self.simulated, &encode(&["TIME"]), self.now);
        assert_eq!(wall_time(&ours), self.now);
        self.now = wall_time(&theirs);
    }

    /// Applies one operation to both servers, and compares everything that it may have changed.
    fn step(&mut self, random: &mut Random, context: &str) {
        self.go_on();
        let mut touched = vec![random.pick(&KEYS)];
        match random.below(1000) {
            0..6 => self.set_full(random.one_in(3)),
            6..10 => self.set_replica(random.one_in(3)),
            10..13 => {
                self.compare(
                    WATCHER,
                    &words(&format!("PEXPIRE {} 2", touched[0])),
                    context,
                );
                sleep(Duration::from_millis(8));
                self.go_on();
            }
            _ => {
                let request = request(random);
                let client = usize::from(random.one_in(5));
                self.compare(client, &request, context);
                let is_named = |key: &&str| request.iter().any(|word| word == key.as_bytes());
                touched = KEYS.into_iter().filter(is_named).collect();
            }
        }
        for key in touched {
            for question in [
                format!("GET {key}"),
                format!("HGETALL {key}"),
                format!("ZREVRANGE {key} 0 -1 WITHSCORES"),
                format!("PTTL {key}"),
            ] {
                self.compare(WATCHER, &words(&question), context);
            }
        }
    }

    fn set_full(&mut self, is_full: bool) {
        let limit = if is_full { "1" } else { "0" };
        let set = ["CONFIG", "SET", "maxmemory", limit];
        self.cluster.command(0, &set).unwrap();
        self.simulated.set_full(is_full);
    }

    fn set_replica(&mut self, is_replica: bool) {
        let master = if is_replica {
            ["127.0.0.1", "1"]
        } else {
            ["NO", "ONE"]
        };
        let follow = ["REPLICAOF", master[0], master[1]];
        self.cluster.command(0, &follow).unwrap();
        if is_replica {
            self.simulated.demote();
        } else {
            self.simulated.promote();
        }
    }

    /// Sends a request followed by a marker, and compares all replies before the marker.
    fn compare(&mut self, client: usize, request: &Request, context: &str) {
        self.asked += 1;
        let mark = format!("mark {}", self.asked);
        let bytes = [encode(request), encode(&["PING", &mark])].concat();
        let Client { real, simulated } = &mut self.clients[client];
        real.get_mut().write_all(&bytes).unwrap();
        let expected = until(real, &mark);
        self.simulated.receive(*simulated, &bytes, self.now);
        let said = self.simulated.take_output(*simulated);
        let ours = until(&mut said.as_slice(), &mark);
        // Valkey 8.0.1 refuses an UNSUBSCRIBE without subscriptions, which the library never sends.
        if matches!(&expected[..], [Reply::Error(text)] if text.starts_with("NOSUB ")) {
            let remaining = ours.last().and_then(|push| push.items().pop());
            assert_eq!(remaining, Some(&Reply::Int(0)), "{context}");
            return;
        }
        // Fields, options and scanned keys come in any order.
        let size = match request.iter().find(|word| UNORDERED.contains(&&word[..])) {
            Some(word) if word == b"SCAN" => Some(1),
            Some(_) => Some(2),
            None => None,
        };
        let in_order = |replies: Vec<Reply>| match size {
            Some(size) => replies
                .into_iter()
                .map(|reply| sorted(reply, size))
                .collect(),
            None => replies,
        };
        let expected = Reply::Array(in_order(expected));
        let ours = Reply::Array(in_order(ours));
        let asked: Vec<_> = request
            .iter()
            .map(|word| String::from_utf8_lossy(word))
            .collect();
        assert!(
            agree(&ours, &expected),
            "{context}: {asked:?}\nreal      {expected:?}\nsimulated {ours:?}"
        );
    }
}

fn wall_time(reply: &Reply) -> WallTime {
    let parts = reply.items().into_iter().map(|part| {
        let digits = String::from_utf8_lossy(part.bulk().unwrap());
        digits.parse::<u64>().unwrap()
    });
    WallTime(parts.fold(0, |micros, part| micros * 1_000_000 + part))
}

const UNORDERED: [&[u8]; 3] = [b"SCAN", b"HGETALL", b"CONFIG"];

fn words(line: &str) -> Request {
    line.split(' ')
        .map(|word| word.as_bytes().to_vec())
        .collect()
}

fn until(from: &mut impl BufRead, mark: &str) -> Vec<Reply> {
    let replies = std::iter::from_fn(|| Some(Reply::read(from).unwrap()));
    let is_mark = |reply: &Reply| reply.bulk() == Some(mark.as_bytes());
    replies.take_while(|reply| !is_mark(reply)).collect()
}

/// Sorts the items of a reply, in groups of `size` consecutive items.
fn sorted(reply: Reply, size: usize) -> Reply {
    if let Reply::Map(mut fields) = reply {
        fields.sort_by_key(|(name, _)| format!("{name:?}"));
        return Reply::Map(fields);
    }
    let Reply::Array(items) = reply else {
        return reply;
    };
    let items: Vec<Reply> = items.into_iter().map(|item| sorted(item, size)).collect();
    let mut chunks: Vec<&[Reply]> = items.chunks(size).collect();
    chunks.sort_by_key(|chunk| format!("{chunk:?}"));
    Reply::Array(chunks.concat())
}

/// Whether two replies are equal, ignoring the text after an error code and the time elapsed
/// between them.
fn agree(ours: &Reply, theirs: &Reply) -> bool {
    if let (Reply::Error(ours), Reply::Error(theirs)) = (ours, theirs) {
        return ours.split(' ').next() == theirs.split(' ').next();
    }
    let our_items = ours.items();
    let their_items = theirs.items();
    let pairs = our_items.iter().zip(&their_items);
    discriminant(ours) == discriminant(theirs)
        && our_items.len() == their_items.len()
        && pairs.into_iter().all(|(ours, theirs)| agree(ours, theirs))
        && (!our_items.is_empty() || ours == theirs || are_near(ours, theirs))
}

/// Whether both are times to live that differ by what may pass between the two servers.
fn are_near(ours: &Reply, theirs: &Reply) -> bool {
    match (ours, theirs) {
        (Reply::Int(ours), Reply::Int(theirs)) => {
            *ours.min(theirs) > 50_000 && ours.abs_diff(*theirs) < 40_000
        }
        _ => false,
    }
}

const KEYS: [&str; 7] = ["k0", "k1", "k2", "h0", "z0", "z1", "x0"];
const MEMBERS: [&str; 5] = ["c0", "c1", "d0", "k0", "k1"];
const FIELDS: [&str; 3] = ["id", "sequence", "made"];
const CHANNELS: [&str; 3] = ["c0", "c1", "d0"];
/// A TTL is either too long to expire during the test, or expires at once.
const TTLS: [&str; 7] = ["100000", "200000", "3000000", "3000000", "0", "-5", "x"];
const SCORES: [&str; 10] = [
    "1",
    "2",
    "2",
    "2.5",
    "-3",
    "1000000",
    "+inf",
    "1795877482785107",
    "x",
    "",
];
const BOUNDS: [&str; 9] = ["-inf", "+inf", "0", "(0", "(2", "2", "(2.5", "-3", "x"];

/// The conversion of replies to script values, and of script results to replies.
const VALUES: &str = "
    local list = { 1, -7.9, 'text', true, false, { 'in', 2 }, nil, 'never' }
    list[#list + 1] = 'end'
    return { list, tostring(tonumber(ARGV[1])), #KEYS, #ARGV, redis.pcall(unpack(ARGV)), { ok = 'FINE' } }";

/// A command, sent directly or from a script.
fn request(random: &mut Random) -> Request {
    let command = command(random);
    let script = random.pick(&[
        "return redis.call(unpack(ARGV))",
        "return redis.pcall(unpack(ARGV))",
        "redis.call('DEL', 'x0') redis.call('SET', 'x0', 2 ^ 53) return redis.call(unpack(ARGV))",
        VALUES,
        "undefined = 1",
        "return { err = 'MY mistake' }",
    ]);
    match random.below(30) {
        0..20 => command,
        20..28 => [
            vec![b"EVAL".to_vec(), script.into(), b"0".to_vec()],
            command,
        ]
        .concat(),
        28 => vec![b"SCRIPT".to_vec(), b"LOAD".to_vec(), script.into()],
        _ => words(random.pick(&["SELECT 0", "SELECT 0", "SELECT 1", "SELECT 77"])),
    }
}

fn command(random: &mut Random) -> Request {
    let any = random.pick(&KEYS);
    let mut mostly = |keys: &[&'static str]| {
        if random.one_in(12) {
            any
        } else {
            random.pick(keys)
        }
    };
    let text = mostly(&KEYS[..3]);
    let hash = mostly(&["h0"]);
    let set = mostly(&["z0", "z1"]);
    let ttl = random.pick(&TTLS);
    let member = random.pick(&MEMBERS);
    let other = random.pick(&MEMBERS);
    let score = random.pick(&SCORES);
    let [min, max] = [random.pick(&BOUNDS), random.pick(&BOUNDS)];
    let [field, second] = [random.pick(&FIELDS), random.pick(&FIELDS)];
    let channel = random.pick(&CHANNELS);
    let start = random.pick(&["0", "1", "-1", "-2"]);
    let stop = random.pick(&["0", "1", "-1", "5"]);
    words(&match random.below(32) {
        0..2 => format!("SET {text} {member} NX PX {ttl}"),
        2 => format!("GETRANGE {any} 0 1"),
        3 => format!("SET {text} {member} PX {ttl}"),
        4 => format!("SET {any} {member}"),
        5 => format!("GET {any}"),
        6 => format!("MGET {text} {any}"),
        7 => format!("DEL {any} {text}"),
        8 => format!("EXISTS {any} {text} {any}"),
        9 => format!("PTTL {any}"),
        10 => format!("PEXPIRE {any} {ttl}"),
        11 => format!("HSET {hash} {field} {member} {second} 7"),
        12 => format!("HDEL {hash} {field} {second}"),
        13 => format!("HMGET {hash} {field} {second}"),
        14 => format!("HGETALL {hash}"),
        15..18 => format!("ZADD {set} {score} {member} 2 {other}"),
        18 => format!("ZADD {set} XX {score} {member}"),
        19 => format!("ZADD {set} GT CH {score} {member}"),
        20 => format!("ZSCORE {set} {member}"),
        21 => format!("ZREM {set} {member} {other}"),
        22 => format!("ZREMRANGEBYSCORE {set} {min} {max}"),
        23 => format!("ZREVRANGE {set} {start} {stop}"),
        24 => format!("ZRANGEBYSCORE {set} {min} {max} WITHSCORES"),
        25 => format!("ZRANGEBYSCORE {set} {min} {max} LIMIT {start} {stop}"),
        26 => format!("PUBLISH {channel} {member}"),
        27 => format!("SUBSCRIBE {channel} d1"),
        28 => format!("UNSUBSCRIBE {channel}"),
        29 => "SCAN 0 MATCH k* COUNT 1000".to_owned(),
        30 => "CONFIG GET *appendfsync*".to_owned(),
        _ => "EVALSHA 00 0".to_owned(),
    })
}

/// A real server reports every field that the simulated one does. The values are compared on a new
/// server.
#[test]
fn info_fields_of_the_simulated_server_match_those_of_a_real_one() {
    let mut pair = Pair::start();
    let real = pair.cluster.command(0, &["INFO"]).unwrap();
    let real = real.text().unwrap();
    let client = pair.clients[WATCHER].simulated;
    pair.simulated.receive(client, &encode(&["INFO"]), pair.now);
    let said = pair.simulated.take_output(client);
    let Reply::Verbatim(simulated) = Reply::read(&mut said.as_slice()).unwrap() else {
        panic!("INFO is a text");
    };
    let own = [
        "run_id",
        "connected_clients",
        "used_memory",
        "uptime_in_seconds",
        "number_of_cached_scripts",
        "master_replid",
    ];
    for line in simulated.lines() {
        let (name, value) = line.split_once(':').unwrap();
        let real_value = real
            .lines()
            .find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
        let real_value = real_value.unwrap_or_else(|| panic!("{name} is told by no real server"));
        assert!(
            real_value == value || own.contains(&name) || name.ends_with("_version"),
            "{name}: {real_value}"
        );
    }
}
