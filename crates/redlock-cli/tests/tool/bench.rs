//! `redlock bench` measures, and leaves no keys behind.

use rustix::process::Signal;
use serde_json::json;

use crate::support::{Scene, assert_like};

#[test]
fn percentiles_and_throughput_are_reported() {
    let scene = Scene::new(3);
    for (tasks, keys) in [(1, "own"), (4, "same")] {
        let arguments = format!("bench --duration=300ms --tasks={tasks} --keys={keys}");
        let result = scene.json(&arguments, 0, &json!({ "tasks": tasks, "keys": keys }));
        scene.assert_no_keys();
        let number = |name| result[name].as_f64().unwrap();
        let seconds = number("elapsed_ms") / 1e3;
        assert!(number("locks") >= 1.0 && seconds >= 0.3, "{result}");
        let rate = number("locks") / seconds;
        assert!((number("locks_per_second") - rate).abs() < 1.0, "{result}");
        for step in ["lock", "release"] {
            let names = ["median_ms", "p90_ms", "p99_ms", "p99_9_ms", "max_ms"];
            let values = names.map(|name| result[step][name].as_f64().unwrap());
            assert!(values[0] > 0.0 && values.is_sorted(), "{result}");
        }
    }
}

#[test]
fn a_terminal_shows_a_result_table_and_unless_quiet_a_progress_bar() {
    let scene = Scene::new(3);
    let table = "…MEDIAN… locks per second: …by 8 tasks with a key each, on 3 nodes…";
    let shown = scene.type_at("bench --duration=300ms", "", 0);
    assert_like(&shown, &format!("…] … of 300ms, {table}"));
    let quiet = scene.type_at("bench --duration=300ms --quiet", "", 0);
    assert_like(&quiet, table);
    assert!(!quiet.contains(" of 300ms, "), "{quiet}");
}

/// At the right edge, the echo of Ctrl-C would move the cursor off the line that the tool clears.
#[test]
fn a_key_is_echoed_at_the_start_of_the_progress_bar() {
    let scene = Scene::new(3);
    let mut dialogue = scene.talk("bench --duration=10m --tasks=1");
    dialogue.hear(" of 10m, ", 1);
    dialogue.say("#");
    dialogue.hear("\r#", 1);
}

#[test]
fn sigterm_ends_bench_with_code_143_and_leaves_no_keys() {
    let scene = Scene::new(3);
    let tool = scene.start("bench --json --duration=10m -v");
    tool.tells("node is up");
    tool.end(Signal::TERM, 143);
    scene.assert_no_keys();
}

#[test]
fn bench_without_a_quorum_exits_with_69_and_prints_no_results() {
    let scene = Scene::new(3);
    scene.kill(&[0, 1]);
    let ended = scene.run("bench");
    ended
        .prints(69, "")
        .tells(69, "…no quorum…server has no replicas, start it.…");
}
