//! `redlock run` and `redlock elect` when the lock is lost while the command runs.

use std::thread;
use std::time::{Duration, Instant};

use redlock_testing::{Clients, Link, Linked, LocalCluster};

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

/// The holder is cut off from the node. Its command gets SIGTERM, ignores it, and must have been
/// killed when the successor's command starts.
#[test]
fn after_a_partition_the_old_command_has_exited_before_the_new_one_starts() {
    thread::scope(|scope| {
        for subcommand in ["run --wait=1m", "elect"] {
            scope.spawn(move || take_over_after_a_partition(subcommand));
        }
    });
}

fn take_over_after_a_partition(subcommand: &str) {
    let scene = Scene::new(1);
    let network = Linked::new(LocalCluster::start(1).unwrap(), 2).unwrap();
    // The drift separates the end of the lease from the key's expiry by more than a pause of the
    // machine.
    let host = |client: usize| {
        let url = &network.urls(client)[0];
        format!("{subcommand} --node={url} --set=clock_drift_floor=2s k")
    };
    let deaf =
        "trap 'touch signalled' TERM; echo $$ >old; touch ready; while :; do sleep 0.1; done";
    let _old = scene.script(&host(0), deaf);
    scene.appears("ready");
    network.set_link(Clients::One(0), 0, Link::Cut);
    let new = scene.script(&host(1), "! kill -0 $(cat old)");
    new.finish().ends(0);
    assert!(scene.has("signalled"));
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
