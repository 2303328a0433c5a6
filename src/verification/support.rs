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

/// A single Redis server that was started for a test.
pub(crate) struct Server(pub(crate) LocalCluster);

impl Server {
    pub(crate) fn start() -> Self {
        Self(LocalCluster::start(1).unwrap())
    }

    pub(crate) fn run_command(&self, command: impl AsRef<str>) -> Reply {
        run_command(&self.0, 0, command)
    }

    /// Runs a Lua script. `keys` and `arguments` are space-separated lists.
    pub(crate) fn eval(&self, script: &str, keys: &str, arguments: impl AsRef<str>) -> Reply {
        let keys = split_arguments(keys);
        let count = keys.len().to_string();
        let arguments = split_arguments(arguments.as_ref());
        let command = [vec!["EVAL", script, &count], keys, arguments].concat();
        self.0.command(0, &command).unwrap()
    }

    pub(crate) fn has_key(&self, key: &str) -> bool {
        self.run_command(format!("EXISTS {key}")).int() == Some(1)
    }

    pub(crate) fn subscribe(&self, channels: &str) -> Subscriber {
        let mut stream = TcpStream::connect(("127.0.0.1", self.0.port(0))).unwrap();
        let limit = Some(Duration::from_secs(5));
        stream.set_read_timeout(limit).unwrap();
        write!(stream, "SUBSCRIBE {channels}\r\n").unwrap();
        let heard = String::new();
        let mut subscriber = Subscriber {
            stream,
            received: heard,
        };
        subscriber.read_past("subscribe");
        subscriber
    }
}

/// Runs a space-separated command on one node of `cluster`, and returns the reply.
pub(crate) fn run_command(cluster: &LocalCluster, node: usize, command: impl AsRef<str>) -> Reply {
    cluster
        .command(node, &split_arguments(command.as_ref()))
        .unwrap()
}

/// How many times a node has executed each command, according to `INFO commandstats`.
pub(crate) fn command_counts(cluster: &LocalCluster, node: usize) -> BTreeMap<String, usize> {
    crate::testing::support::command_counts(cluster, node).unwrap()
}

/// Splits a command into its arguments at spaces. `''` stands for an empty argument.
pub(crate) fn split_arguments(text: &str) -> Vec<&str> {
    let words = text.split(' ').map(|word| word.trim_matches('\''));
    words.collect()
}

/// A connection that is subscribed to Pub/Sub channels.
pub(crate) struct Subscriber {
    stream: TcpStream,
    received: String,
}

impl Subscriber {
    /// Blocks until `text` is published on `channel`. Panics if a read times out.
    pub(crate) fn expect_message(&mut self, channel: &str, text: &str) {
        let length = text.len();
        self.read_past(&format!("\r\n{channel}\r\n${length}\r\n{text}\r\n"));
    }

    /// Reads until `text` has arrived, and discards everything up to the end of `text`.
    fn read_past(&mut self, text: &str) {
        let mut bytes = [0; 512];
        while !self.received.contains(text) {
            let count = self.stream.read(&mut bytes).unwrap();
            assert!(count > 0, "no {text:?} in {:?}", self.received);
            self.received += &String::from_utf8_lossy(&bytes[..count]);
        }
        let (_, rest) = self.received.split_once(text).unwrap();
        self.received = rest.to_owned();
    }
}

/// A client clock that a test can offset, advance or pause.
#[derive(Clone, Default)]
pub(crate) struct WrongClock(Arc<Mutex<ClockSkew>>);

/// How a [`WrongClock`] differs from the system clock.
#[derive(Clone, Copy, Default)]
struct ClockSkew {
    /// How far the wall clock is ahead, in seconds.
    wall_offset_secs: i64,
    jumped: Duration,
    paused_since: Option<Moment>,
    total_paused: Duration,
}

impl WrongClock {
    /// Creates a clock whose wall time is `seconds` ahead, or behind if `seconds` is negative.
    pub(crate) fn with_wall_offset_secs(seconds: i64) -> Self {
        let clock = Self::default();
        clock.0.lock().unwrap().wall_offset_secs = seconds;
        clock
    }

    /// Moves the monotonic clock forward.
    pub(crate) fn jump_forward(&self, by: Duration) {
        self.0.lock().unwrap().jumped += by;
    }

    /// Pauses the monotonic clock. The wall clock keeps running.
    pub(crate) fn pause(&self) {
        self.0.lock().unwrap().paused_since = Some(SystemEnv.now());
    }

    /// Resumes the monotonic clock from the time at which it was paused.
    pub(crate) fn resume(&self) {
        let mut wrong = self.0.lock().unwrap();
        let since = wrong.paused_since.take().unwrap();
        wrong.total_paused += since.until(SystemEnv.now());
    }
}

impl Env for WrongClock {
    fn now(&self) -> Moment {
        let wrong = *self.0.lock().unwrap();
        let now = wrong.paused_since.unwrap_or_else(|| SystemEnv.now());
        now.saturating_sub(wrong.total_paused) + wrong.jumped
    }

    fn wall_micros(&self) -> u64 {
        let ahead = self.0.lock().unwrap().wall_offset_secs * 1_000_000;
        SystemEnv.wall_micros().saturating_add_signed(ahead)
    }

    fn random(&self) -> u128 {
        SystemEnv.random()
    }

    fn timer(&self) -> Box<dyn Timer> {
        Box::new(TokioTimer::new(Arc::new(self.clone())))
    }
}
