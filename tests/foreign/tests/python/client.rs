//! A process that locks by another implementation.

use std::io::{BufRead as _, BufReader, Write as _};
use std::process::{Child, ChildStdin, ChildStdout, Command, Stdio};
use std::time::Duration;

use redlock_quorum::testing::history::{Section, Sharing};
use rustix::time::{ClockId, clock_gettime};

use crate::programs::Program;
use crate::{RESOURCE, environment};

/// The crates of `src/main.rs`.
pub(crate) const CRATES: [&str; 2] = ["rslock", "redlock"];

/// Implementations of client.py, which documents what each of them promises.
pub(crate) const LIBRARIES: [&str; 3] = ["pottery", "pottery-async", "redlock-py"];

const CLIENT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/python/client.py");

/// The foreign client. All its methods block. A client that hangs ends by itself, which causes a panic here.
pub(crate) struct Foreign {
    implementation: &'static str,
    process: Child,
    requests: ChildStdin,
    answers: BufReader<ChildStdout>,
    /// Whether a lock lasts for its TTL from the answer on, and not from the request on, less the drift.
    is_whole: bool,
}

impl Foreign {
    pub(crate) fn start(implementation: &'static str, urls: &[String]) -> Self {
        let mut command = Command::new(env!("CARGO_BIN_EXE_redlock-foreign"));
        if !CRATES.contains(&implementation) {
            command = Command::new(environment::python().expect("there is a Python"));
            command.arg(CLIENT);
        }
        command.arg(implementation).args(urls);
        Self::run(implementation, command)
    }

    /// A program for one Redis, which has the server at this port. Its lock lasts for the whole TTL from the answer on.
    pub(crate) fn of_one_redis(program: &Program, port: u16) -> Self {
        let client = Self::run(program.library, program.command(port, "lock"));
        client.promises_its_whole_ttl()
    }

    fn run(implementation: &'static str, mut command: Command) -> Self {
        let mut process = command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let requests = process.stdin.take().unwrap();
        let answers = BufReader::new(process.stdout.take().unwrap());
        Self {
            implementation,
            process,
            requests,
            answers,
            is_whole: false,
        }
    }

    /// The server keeps each lock for as long as a program written for a single Redis expects.
    pub(crate) fn promises_its_whole_ttl(mut self) -> Self {
        self.is_whole = true;
        self
    }

    /// Makes one attempt at [`RESOURCE`].
    pub(crate) fn lock(&mut self, ttl: Duration) -> Option<Section> {
        let answer = self.ask(&format!("lock {RESOURCE} {}", ttl.as_millis()));
        if answer == "denied" {
            return None;
        }
        let times = answer.strip_prefix("held ").expect(&answer);
        let (requested_at, acquired_at) = times.split_once(' ').unwrap();
        let requested_at = requested_at.parse().unwrap();
        let acquired_at = acquired_at.parse().unwrap();
        // The formula of all implementations, counted from before the call. The clients are not responsible for
        // a pause on the way to us.
        let drift = ttl / 100 + Duration::from_millis(2);
        let deadline = if self.is_whole {
            acquired_at + nanos(ttl)
        } else {
            requested_at + nanos(ttl - drift)
        };
        Some(Section {
            client: self.implementation.to_owned(),
            resource: RESOURCE.to_owned(),
            sharing: Sharing::Exclusive,
            requested_at,
            acquired_at,
            deadline,
            ended_at: None,
            fencing_token: None,
        })
    }

    /// Releases what the last attempt has acquired, and returns when the release began.
    pub(crate) fn unlock(&mut self) -> u64 {
        let answer = self.ask(&format!("unlock {RESOURCE}"));
        let asked_at = answer.strip_prefix("released ").expect(&answer);
        asked_at.parse().unwrap()
    }

    fn ask(&mut self, request: &str) -> String {
        writeln!(self.requests, "{request}").unwrap();
        let mut answer = String::new();
        self.answers.read_line(&mut answer).unwrap();
        answer.trim_end().to_owned()
    }
}

impl Drop for Foreign {
    fn drop(&mut self) {
        // The process may be waiting for a node.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// Nanoseconds of the clock that the clients use, too.
pub(crate) fn now() -> u64 {
    let time = clock_gettime(ClockId::Monotonic);
    u64::try_from(time.tv_sec * 1_000_000_000 + time.tv_nsec).unwrap()
}

pub(crate) fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap()
}
