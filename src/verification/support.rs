//! Shared helpers for tests with real servers: commands written as plain text, a subscriber, and a
//! deliberately wrong clock.

use std::collections::BTreeMap;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use crate::clock::{SystemEnv, TokioTimer};
use crate::testing::{LocalCluster, Reply};
use crate::types::{Env, Moment, Timer};

/// A single server.
pub(crate) struct Server(pub(crate) LocalCluster);

impl Server {
    pub(crate) fn start() -> Self {
        Self(LocalCluster::start(1).unwrap())
    }

    pub(crate) fn run(&self, command: impl AsRef<str>) -> Reply {
        run(&self.0, 0, command)
    }

    /// Runs a script with these keys and arguments.
    pub(crate) fn eval(&self, script: &str, keys: &str, arguments: impl AsRef<str>) -> Reply {
        let keys = words(keys);
        let count = keys.len().to_string();
        let arguments = words(arguments.as_ref());
        let command = [vec!["EVAL", script, &count], keys, arguments].concat();
        self.0.command(0, &command).unwrap()
    }

    pub(crate) fn has(&self, key: &str) -> bool {
        self.run(format!("EXISTS {key}")).int() == Some(1)
    }

    pub(crate) fn subscribe(&self, channels: &str) -> Subscriber {
        let mut stream = TcpStream::connect(("127.0.0.1", self.0.port(0))).unwrap();
        let limit = Some(Duration::from_secs(5));
        stream.set_read_timeout(limit).unwrap();
        write!(stream, "SUBSCRIBE {channels}\r\n").unwrap();
        let heard = String::new();
        let mut subscriber = Subscriber { stream, heard };
        subscriber.read_to("subscribe");
        subscriber
    }
}

/// Carries out a command on a node of a cluster.
pub(crate) fn run(cluster: &LocalCluster, node: usize, command: impl AsRef<str>) -> Reply {
    cluster.command(node, &words(command.as_ref())).unwrap()
}

/// How often a node has carried out each command.
pub(crate) fn calls(cluster: &LocalCluster, node: usize) -> BTreeMap<String, usize> {
    let info = run(cluster, node, "INFO commandstats");
    let calls = info.text().unwrap().lines().filter_map(|line| {
        let (command, stats) = line.strip_prefix("cmdstat_")?.split_once(":calls=")?;
        let calls = stats.split(',').next()?.parse().ok()?;
        Some((command.to_owned(), calls))
    });
    calls.collect()
}

/// The words of a command; `''` is an empty one.
pub(crate) fn words(text: &str) -> Vec<&str> {
    let words = text.split(' ').map(|word| word.trim_matches('\''));
    words.collect()
}

/// A client that is subscribed to channels.
pub(crate) struct Subscriber {
    stream: TcpStream,
    heard: String,
}

impl Subscriber {
    /// Waits until this is said on a channel.
    pub(crate) fn hears(&mut self, channel: &str, text: &str) {
        let length = text.len();
        self.read_to(&format!("\r\n{channel}\r\n${length}\r\n{text}\r\n"));
    }

    fn read_to(&mut self, text: &str) {
        let mut bytes = [0; 512];
        while !self.heard.contains(text) {
            let count = self.stream.read(&mut bytes).unwrap();
            assert!(count > 0, "no {text:?} in {:?}", self.heard);
            self.heard += &String::from_utf8_lossy(&bytes[..count]);
        }
        let (_, rest) = self.heard.split_once(text).unwrap();
        self.heard = rest.to_owned();
    }
}

/// The clock of a client's machine, which is wrong, or stands still for a while.
#[derive(Clone, Default)]
pub(crate) struct WrongClock(Arc<Mutex<ClockError>>);

#[derive(Clone, Copy, Default)]
struct ClockError {
    /// How far the wall clock is ahead, in seconds.
    ahead: i64,
    jumped: Duration,
    stands_since: Option<Moment>,
    has_stood: Duration,
}

impl WrongClock {
    /// A wall clock that is ahead by so many seconds.
    pub(crate) fn ahead(seconds: i64) -> Self {
        let clock = Self::default();
        clock.0.lock().unwrap().ahead = seconds;
        clock
    }

    /// Puts the monotonic clock forward.
    pub(crate) fn jump(&self, by: Duration) {
        self.0.lock().unwrap().jumped += by;
    }

    pub(crate) fn stop(&self) {
        self.0.lock().unwrap().stands_since = Some(SystemEnv.now());
    }

    pub(crate) fn go_on(&self) {
        let mut wrong = self.0.lock().unwrap();
        let since = wrong.stands_since.take().unwrap();
        wrong.has_stood += since.until(SystemEnv.now());
    }
}

impl Env for WrongClock {
    fn now(&self) -> Moment {
        let wrong = *self.0.lock().unwrap();
        let now = wrong.stands_since.unwrap_or_else(|| SystemEnv.now());
        now.saturating_sub(wrong.has_stood) + wrong.jumped
    }

    fn wall_micros(&self) -> u64 {
        let ahead = self.0.lock().unwrap().ahead * 1_000_000;
        SystemEnv.wall_micros().saturating_add_signed(ahead)
    }

    fn random(&self) -> u128 {
        SystemEnv.random()
    }

    fn timer(&self) -> Box<dyn Timer> {
        Box::new(TokioTimer::new(Arc::new(self.clone())))
    }
}
