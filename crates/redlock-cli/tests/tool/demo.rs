//! `redlock demo` as a newcomer runs it: it passes with the lock, fails without the lock, and
//! leaves nothing behind when interrupted.

use rustix::process::Signal;
use serde_json::{Value, json};

use crate::chaos::Turn;
use crate::processes::{await_end, children};
use crate::support::{Ended, Scene, assert_fits, shell};

/// Runs the demo to completion. The JSON object is on the last line of stdout.
#[track_caller]
fn demo(options: &str, code: i32, expected: &Value) -> Value {
    let _turn = Turn::wait();
    let line = format!("exec redlock demo --json --seed 7 {options}");
    let ended = Ended::of(&mut shell(&line));
    let last = ended.ends(code).stdout.lines().last().unwrap();
    let verdict = serde_json::from_str(last).unwrap();
    assert_fits(&verdict, expected);
    verdict
}

#[test]
fn workers_never_overlap_while_nodes_are_killed_and_paused() {
    let clean = json!({ "verdict": "clean", "lost_updates": 0, "overlaps": 0, "leftover_keys": 0 });
    let verdict = demo("--sections 200", 0, &clean);
    assert!(verdict["sections"].as_u64().unwrap() >= 200, "{verdict:#}");
    let faults = verdict["faults"].as_array().unwrap();
    let mut done: Vec<_> = faults.iter().map(|fault| fault["what"].as_str()).collect();
    done.sort_unstable();
    assert_eq!(done, ["kill", "pause", "restart", "resume"].map(Some));
    let killed = faults.iter().find(|fault| fault["what"] == "kill").unwrap();
    let missed = verdict["failures"].as_array().unwrap().iter();
    let mut missed = missed.filter(|seen| seen["node"] == killed["node"]);
    let workers = &missed.next().unwrap()["workers"];
    assert_ne!(workers, &json!({}), "nobody missed the killed node");
}

/// The checks are worthless unless they can fail.
#[test]
fn checks_find_violations_without_the_lock() {
    let wrong = json!({ "verdict": "…lost updates…" });
    let verdict = demo("--workers 3 --sections 100 --without-lock", 1, &wrong);
    for found in ["lost_updates", "overlaps"] {
        assert!(verdict[found].as_u64().unwrap() > 0, "{verdict:#}");
    }
}

#[test]
fn the_demo_is_clean_on_three_nodes() {
    let clean = json!({ "verdict": "clean" });
    demo("--nodes 3 --workers 3 --sections 100", 0, &clean);
}

#[test]
fn exceeding_the_time_limit_fails_the_demo_with_a_timeout_verdict() {
    let verdict = "…timed out after 2 s while waiting for…";
    let late = json!({ "verdict": verdict, "lost_updates": 0, "overlaps": 0 });
    demo("--workers 2 --sections 100000 --time-limit 2", 1, &late);
}

#[cfg(target_os = "linux")]
#[test]
fn a_signal_stops_the_demo_and_its_child_processes() {
    let scene = Scene::new(1);
    for (signal, code) in [(Signal::INT, 130), (Signal::TERM, 143)] {
        // The demo cannot complete before the signal arrives.
        let demo = scene.start("demo --seed 7 --workers 2 --sections 100000");
        // All workers have started by the time a fault is reported.
        crate::support::eventually("it is at work", || {
            ["(kill)\n", "(pause)\n"]
                .iter()
                .any(|fault| demo.stderr().contains(fault))
        });
        let started = children(demo.id());
        // At least: five servers, of which one may be dead at the moment, one process of workers, and the
        // helper that ends the servers if nothing else does.
        assert!(started.len() >= 7, "{started:?}");
        demo.end(signal, code);
        await_end(&started);
    }
}
