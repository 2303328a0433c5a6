//! Compares the results that client libraries return with a single Redis and with `redlock serve`.
//! `differences.rs` of redlock-serve does the same for commands.
//!
//! Each program gets a port and a word, and prints a line for each call:
//!
//! - `same`: both servers must give the same results.
//! - `refused`: what one Redis does and a quorum cannot. Each call has to fail: any other answer is a "yes" to somebody.
//! - `outage`: too few nodes answer, and each call has to fail.
//! - `lock`: it contends for locks, as `client.py` describes it.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

use redlock_quorum::Redlock;
use redlock_quorum::testing::LocalCluster;
use redlock_serve::Options;

use crate::{environment, start_server};

/// A program that uses a library in another language.
pub(crate) struct Program {
    pub(crate) library: &'static str,
    interpreter: PathBuf,
    file: &'static str,
}

/// The libraries, their interpreters, a check that they are installed, and the programs.
const OTHERS: [[&str; 5]; 2] = [
    [
        "phpredis",
        "php",
        "-r",
        "exit(extension_loaded('redis') ? 0 : 1);",
        "php/client.php",
    ],
    [
        "node-redis",
        "node",
        "-e",
        "require('redis')",
        "node/client.js",
    ],
];

/// The programs that can run here.
pub(crate) fn programs() -> &'static [Program] {
    static PROGRAMS: OnceLock<Vec<Program>> = OnceLock::new();
    PROGRAMS.get_or_init(|| {
        let mut programs = Vec::new();
        if let Some(python) = environment::python() {
            programs.push(Program {
                library: "redis-py",
                interpreter: python.to_owned(),
                file: "python/told.py",
            });
        }
        for [library, interpreter, option, test, file] in OTHERS {
            let ran = Command::new(interpreter).args([option, test]).output();
            if ran.is_ok_and(|ran| ran.status.success()) {
                let interpreter = PathBuf::from(interpreter);
                programs.push(Program {
                    library,
                    interpreter,
                    file,
                });
            } else {
                environment::say(&format!("SKIPPED: no {library} for {interpreter}"));
            }
        }
        programs
    })
}

impl Program {
    pub(crate) fn command(&self, port: u16, how: &str) -> Command {
        let tests = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests");
        let mut command = Command::new(&self.interpreter);
        command.arg(tests.join(self.file));
        command.args([&port.to_string(), how]);
        command
    }

    fn run(&self, port: u16, how: &str) -> String {
        let ran = self.command(port, how).output().unwrap();
        let errors = String::from_utf8_lossy(&ran.stderr);
        assert!(ran.status.success(), "{} {how}: {errors}", self.library);
        String::from_utf8(ran.stdout).unwrap()
    }

    /// Asserts that the program makes more than three calls, and that each of them fails.
    fn fails(&self, port: u16, how: &str) {
        let printed = self.run(port, how);
        let is_error = |line: &str| line.ends_with(": raises");
        assert!(
            printed.lines().count() > 3 && printed.lines().all(is_error),
            "{} {how}: {printed}",
            self.library
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lock_server_gives_third_party_clients_the_results_of_redis_or_an_error() {
    let one = LocalCluster::start(1).unwrap();
    let nodes = LocalCluster::start(3).unwrap();
    let builder = Redlock::builder().nodes(nodes.urls());
    let port = start_server(builder, Options::default()).await;
    for program in programs() {
        let expected = program.run(one.port(0), "same");
        assert_eq!(program.run(port, "same"), expected, "{}", program.library);
        program.fails(port, "refused");
    }
    one.pause(0).unwrap();
    nodes.pause(0).unwrap();
    nodes.pause(1).unwrap();
    for program in programs() {
        program.fails(one.port(0), "outage");
        program.fails(port, "outage");
    }
}
