//! `redlock run` when the lock is lost while the command runs.

use std::time::{Duration, Instant};

use redlock_testing::LocalCluster;

use crate::support::Scene;

#[test]
fn the_command_is_terminated_when_three_of_five_nodes_die_or_hang() {
    for fault in [LocalCluster::kill, LocalCluster::pause] {
        let scene = Scene::new(5);
        let tool = scene.holder("run --ttl 4s k", "ready");
        (0..3).for_each(|node| fault(&scene.cluster, node).unwrap());
        let names = [0, 1, 2].map(|node| format!("\n  {}: …", scene.name(node)));
        let message = format!("redlock: the lock on \"k\" was lost…{}", names.concat());
        tool.finish().tells(74, &message);
        scene.assert_no_keys();
    }
}

#[test]
#[expect(clippy::disallowed_methods, reason = "measures another process")]
fn a_command_that_ignores_sigterm_is_killed_after_five_seconds() {
    let scene = Scene::new(3);
    let deaf = "trap '' TERM; touch ready; while :; do sleep 0.1; done";
    let tool = scene.script("run k", deaf);
    scene.appears("ready");
    let deleted = Instant::now();
    scene.delete("k", &[0, 1, 2]);
    tool.finish()
        .tells(74, "…SIGKILL…: does not have this client's key…");
    assert!(deleted.elapsed() >= Duration::from_secs(5));
    scene.assert_no_keys();
}

#[test]
fn a_key_deleted_just_before_the_command_exits_is_reported_as_a_lost_lock() {
    let scene = Scene::new(3);
    let tool = scene.holder("run k", "ready");
    scene.delete("k", &[0, 1, 2]);
    scene.create("go");
    tool.finish().tells(74, "…was lost…");
}

/// The bug: this loss was indistinguishable from the loss of a quorum.
#[test]
fn a_run_that_exceeds_max_hold_exits_with_74_and_names_the_limit() {
    let text = "redlock: the lock on \"k\" reached its max_hold of 3s…";
    Scene::new(3)
        .run("run --set=max_hold=3s k -- sleep 60")
        .tells(74, text);
}
