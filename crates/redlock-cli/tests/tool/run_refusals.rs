//! Cases in which `redlock run` refuses to run the command: another holder, a nested run with the
//! same lock, or a conflicting node list.

use redlock_testing::Data;

use crate::support::{Scene, assert_like};

#[test]
fn run_on_a_held_lock_names_the_holder_and_exits_with_the_conflict_exit_code() {
    let scene = Scene::new(3);
    let _holder = scene.holder("run --set=owner=web-1:4711 k", "ready");
    let held = "redlock: \"k\" is held by web-1:4711 for another …";
    for (options, code, message) in [
        ("--no-wait", 75, held),
        ("--no-wait --conflict-exit-code=0", 0, ""),
        ("--no-wait --conflict-exit-code=3", 3, held),
        // The library's event about a slow call is not printed, because cron would mail it.
        ("--wait=2s", 75, &format!("{held} after waiting 2s;…")),
    ] {
        let run = format!("run {options} k -- touch ran");
        scene.run(&run).tells(code, message);
    }
    // An outage is not a conflict.
    scene.kill(&[0, 1]);
    scene
        .run("run --no-wait --conflict-exit-code=0 k -- touch ran")
        .tells(69, "…no quorum…");
    assert!(!scene.has("ran"));
}

/// With a quorum of three nodes, one that has lost the key leaves a lock without a known holder.
#[test]
fn a_refusal_by_other_keys_does_not_blame_the_nodes_that_have_answered() {
    let scene = Scene::new(3);
    scene.hold("k", &[1, 2]);
    let refused = scene.run("run --set=quorum=3 --no-wait k -- true");
    refused.tells(
        69,
        "…but other keys deny the lock\n…: denied the lock\n…`redlock inspect`…",
    );
    for blame in ["must answer", "this client's key"] {
        assert!(!refused.stderr.contains(blame), "{}", refused.stderr);
    }
}

/// A job that would never run again must not go unnoticed.
#[test]
fn a_non_lock_key_is_reported_even_if_the_conflict_exit_code_is_0() {
    let scene = Scene::new(1);
    scene.redis(0, "HSET k field value");
    scene
        .run("run --no-wait --conflict-exit-code=0 k -- touch ran")
        .tells(0, "redlock: \"k\" is not a lock: …");
    scene.redis(0, "SET text value");
    scene
        .run("run --no-wait --conflict-exit-code=0 text -- touch ran")
        .tells(0, "…its key does not expire; nothing was run…");
    assert!(!scene.has("ran"));
}

#[test]
fn a_nested_run_of_the_same_key_is_refused_as_a_deadlock() {
    let scene = Scene::new(3);
    let message = "redlock: \"k\" is held by the enclosing `redlock run` (process …would deadlock…";
    // The same nodes by other names.
    let renamed = scene.nodes(&[0, 1, 2]).replace("127.0.0.1", "localhost");
    for (line, code) in [
        ("k -- redlock run k", 75),
        ("k -- env redlock run k", 75),
        ("k -- redlock run other -- redlock run k", 75),
        ("a k -- redlock run c k", 75),
        ("--shared k -- redlock run --shared k", 75),
        ("k -- redlock run --conflict-exit-code=9 k", 9),
        (&format!("k -- redlock run {renamed} k"), 75),
    ] {
        let run = format!("run {line} -- touch ran");
        scene.run(&run).tells(code, message);
    }
    assert!(!scene.has("ran"));
    scene
        .run("run k -- redlock run other -- touch ran")
        .quietly(0);
    scene.assert_no_keys();
}

/// A process with the environment of a run that is over may lock.
#[test]
fn a_process_that_outlives_its_run_may_lock_the_same_key() {
    let scene = Scene::new(3);
    let left = "until [ -e go ]; do sleep 0.1; done; redlock run k -- touch ran";
    scene
        .script("run --leave-running k", &format!("({left}) >left 2>&1 &"))
        .finish()
        .ends(0);
    scene.create("go");
    scene.appears("ran");
}

#[test]
fn conflicting_node_lists_are_reported_and_refused() {
    let scene = Scene::new(6);
    let five = scene.nodes(&[0, 1, 2, 3, 4]);
    // The bug: one job that wanted all nodes blocked all other clients, although any two of its
    // quorums and theirs have a node in common.
    for quorum in ["", "--set=quorum=5", "--set=quorum=3"] {
        scene
            .run(&format!("run {five} {quorum} k -- true"))
            .quietly(0);
    }
    let help = scene.run("run --help");
    help.prints(0, "…Their…quorums…may…differ,…");
    let three = scene.nodes(&[0, 1, 5]);
    let message = format!(
        "redlock: other clients use these nodes with a different node list…\n  {}\n…--allow-other-lists…database number…second holder…",
        scene.name(0)
    );
    scene
        .run(&format!("run {three} k -- touch ran"))
        .tells(78, &message);
    assert!(!scene.has("ran"));
    scene.assert_no_keys();
    // The bug: the doctor said that locks can be taken.
    scene
        .run(&format!("doctor --sample=0s {three}"))
        .prints(1, "…; `redlock run` refuses to start…");
    scene
        .run(&format!("run {three} --allow-other-lists k -- touch ran"))
        .tells(0, "redlock: warning: other clients use 127.0.0.1:…");
    assert!(scene.has("ran"));
}

/// The bug: after one command with `--node` and one of the three nodes of a crontab, all jobs ended with 78.
#[test]
fn a_subset_is_refused_while_the_full_node_list_is_in_use() {
    let scene = Scene::new(3);
    let job = "run --no-wait job -- true";
    let service = scene.holder("run ready", "ready");
    let one = scene.nodes(&[0]);
    let message = "redlock: other clients use more nodes (2 of 3: …copy both `nodes`…its own database number…";
    for command in ["run", "run --no-wait", "run --allow-other-lists"] {
        let line = format!("{command} {one} k -- touch ran");
        scene.run(&line).tells(78, message);
    }
    // As a service, `elect` first logs that the node has no vote.
    let candidate = scene.run(&format!("elect {one} k -- touch ran"));
    candidate.tells(78, &format!("…{message}"));
    assert!(!scene.has("ran"));
    scene
        .run(&format!("doctor --sample=0s {one}"))
        .prints(1, "…other clients use more nodes…copy both `nodes`…");
    scene
        .run(&format!("members {one}"))
        .prints(1, "…divided: Clients with this list cannot acquire locks.…");
    scene.run(job).quietly(0);
    scene.create("go");
    service.finish().ends(0);

    scene.kill(&[1, 2]);
    scene.run(&format!("nodes forget --yes {one}")).ends(0);
    scene
        .run(&format!("run --no-wait {one} k -- true"))
        .quietly(0);
}

/// The bugs: `members` raised an alarm after a job that had asked for more votes, and `doctor` did
/// not report later clients that used other nodes.
#[test]
fn members_and_doctor_report_clients_with_other_nodes_but_not_with_a_larger_quorum() {
    let scene = Scene::new(4);
    let [ours, theirs] = [scene.nodes(&[0, 1, 2]), scene.nodes(&[0, 1, 3])];
    let judged = |code| {
        let subcommands = ["members", "doctor --sample=0s"];
        let message = subcommands.map(|subcommand| {
            scene
                .run(&format!("{subcommand} {ours}"))
                .ends(code)
                .stdout
                .clone()
        });
        message.concat()
    };
    for options in ["", "--set=quorum=3"] {
        scene
            .run(&format!("run {ours} {options} k -- true"))
            .ends(0);
    }
    judged(0);
    scene
        .run(&format!("run --allow-other-lists {theirs} k -- true"))
        .ends(0);
    assert_like(
        &judged(1),
        "…divided: …another client uses a different node list…",
    );
}

/// The bug: the node list from before the flush counted as that of other clients.
#[test]
fn a_flush_causes_no_list_conflict_if_new_nodes_hold_no_locks() {
    let scene = Scene::new(3);
    let run = "run --no-wait --set=dangerous_no_locks_on_new_nodes=true k -- true";
    scene.run(run).ends(0);
    for flushed in [&[0][..], &[1, 2], &[0, 1, 2]] {
        for node in flushed {
            scene.redis(*node, "FLUSHALL");
        }
        scene.run(run).ends(0);
    }
    // An empty server is in quarantine, and the lists from before the flushes still name others.
    for _ in 0..5 {
        scene.redis(0, "FLUSHALL");
        scene.redis(1, "FLUSHALL");
        scene.run(run).ends(0);
    }
    scene.restart(&[0], Data::Lost);
    scene.run(run).ends(0);
}
