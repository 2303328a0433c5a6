//! A client process that is stopped for longer than its lease lasts, and resumes.

use std::io::{BufRead, BufReader};
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use redlock_quorum::{Guard, Loss, RunError};
use rustix::process::{Pid, Signal, kill_process};

use crate::keep_alive::renewing_client_of;
use crate::support::{client, give_back, on_one_thread, own_process, runtime, servers, value};

const TEST: &str = "process_pause::a_paused_process_sees_its_loss_immediately_on_resume";
/// The environment variable with the nodes, when the test starts itself as the client.
const NODES: &str = "REDLOCK_TEST_STOPPED_NODES";
/// The environment variable with a file that exists once the other client has acquired its locks.
const TAKEN: &str = "REDLOCK_TEST_STOPPED_TAKEN";

const WORKED_UNDER: &str = "worked under";
const CHECKED: &str = "checked";
const READY: &str = "both are held";

/// The pause between two steps, in which the process is to be stopped.
const PAUSE: Duration = Duration::from_millis(20);

#[test]
fn a_paused_process_sees_its_loss_immediately_on_resume() {
    match std::env::var(NODES) {
        Ok(nodes) => hold(&nodes, Path::new(&std::env::var(TAKEN).unwrap())),
        Err(_) => stop_and_let_go_on(),
    }
}

fn stop_and_let_go_on() {
    let cluster = servers(3);
    let taken = cluster.directory().join("taken");
    let mut process = own_process(TEST)
        // Job control that stops and continues all tests must not continue this process.
        .process_group(0)
        .env(NODES, cluster.urls().join(","))
        .env(TAKEN, &taken)
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(process.stdout.take().unwrap())
        .lines()
        .map(Result::unwrap);
    assert!(lines.any(|line| line.contains(READY)));
    kill_process(Pid::from_child(&process), Signal::STOP).unwrap();
    let runtime = runtime();
    let redlock = runtime.block_on(client(&cluster));
    let guards = [WORKED_UNDER, CHECKED].map(|name| runtime.block_on(redlock.lock(name)).unwrap());
    std::fs::write(&taken, "").unwrap();
    kill_process(Pid::from_child(&process), Signal::CONT).unwrap();
    let rest: Vec<String> = lines.collect();
    assert!(process.wait().unwrap().success(), "{rest:#?}");
    for guard in guards {
        // The resumed client has released its own keys, and nothing else.
        let is_ours = |node| {
            let value = value(&cluster, node, guard.resource());
            value.as_deref() == Some(guard.token())
        };
        assert!((0..3).any(is_ours), "{guard:?}");
        runtime.block_on(give_back(guard));
    }
}

/// The client process. A plain thread checks one lock, and work is done under the other.
fn hold(nodes: &str, taken: &Path) {
    let runtime = on_one_thread();
    runtime.block_on(async {
        let redlock = renewing_client_of(nodes.split(',')).await;
        let guard = redlock.lock(CHECKED).await.unwrap();
        let checker = std::thread::spawn({
            let taken = taken.to_owned();
            move || check_validity(&guard, &taken)
        });
        let mut steps = 0;
        let ended = redlock
            .mutex(WORKED_UNDER)
            .unwrap()
            .run(async |_| -> Result<(), ()> {
                println!("{READY}");
                loop {
                    tokio::time::sleep(PAUSE).await;
                    // If the process was stopped before the sleep's first poll, the sleep is over at once.
                    tokio::task::yield_now().await;
                    // The first step after the stop would find the file.
                    assert!(!taken.exists(), "a step of the body, after {steps}");
                    steps += 1;
                }
            })
            .await;
        let Err(RunError::Lost(loss @ Loss::Expired { .. })) = ended else {
            panic!("{ended:?}")
        };
        let why = "; this process was paused for ";
        assert!(loss.to_string().contains(why), "{loss}");
        assert!(redlock.stats().lost.stood_still > 0);
        assert!(
            taken.exists(),
            "lost only by the pause, after {steps} steps of {PAUSE:?}"
        );
        checker.join().unwrap();
    });
}

fn check_validity(guard: &Guard, taken: &Path) {
    loop {
        // The file is checked first: if it exists, the lease had ended before the next check.
        let taken = taken.exists();
        let valid = guard.is_valid();
        assert!(!(taken && valid), "valid, and {:?} left", guard.remaining());
        if taken {
            assert!(guard.remaining().is_zero());
            assert!(guard.cancellation_token().is_cancelled());
            return;
        }
        std::thread::sleep(PAUSE);
    }
}
