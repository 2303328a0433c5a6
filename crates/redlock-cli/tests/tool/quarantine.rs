//! The restart guard, as seen by tools that run for less than a second each.

use redlock_quorum::QuarantineCause;
use redlock_testing::{Data, Durability, LocalCluster};
use rustix::process::Signal;

use crate::support::{Ended, Scene, assert_like, eventually};

/// A short `max_ttl` makes the quarantine short: 4.04 s plus two seconds.
const SETTINGS: &str = "--set=ttl=4s --set=max_ttl=4s";

fn run(scene: &Scene, options: &str) -> Ended {
    scene.run(&format!("run {SETTINGS} {options} k -- true"))
}

/// Runs the tool repeatedly, each time as a process of its own. The runs fail with the reason, the
/// remaining time and the advice for this cause, until one succeeds.
///
/// The node's uptime is no evidence. Only the node's record, written at the first observation, can end the
/// quarantine.
#[test]
fn a_promoted_node_votes_again_after_its_quarantine() {
    let scene = Scene::new(1);
    run(&scene, "--no-wait").ends(0);
    let master = LocalCluster::builder().nodes(1);
    let master = master.directive("repl-diskless-sync-delay", 0);
    let master = master.start().unwrap();
    scene.redis(0, &format!("REPLICAOF 127.0.0.1 {}", master.port(0)));
    scene.informs(0, "link_status:up");
    scene.redis(0, "REPLICAOF NO ONE");
    let advice = QuarantineCause::Promoted.advice();
    let mut all_left = Vec::new();
    eventually("it is let in", || {
        let ended = run(&scene, "--no-wait");
        if ended.code == 0 {
            return true;
        }
        ended.tells(69, &format!("…it was promoted, or restarted…{advice}…"));
        let (_, left) = ended
            .stderr
            .split_once("in quarantine for another ")
            .unwrap();
        all_left.push(left.split(" s").next().unwrap().parse::<f64>().unwrap());
        false
    });
    all_left.insert(0, 6.1);
    assert!(all_left.len() > 2, "{all_left:?}");
    assert!(
        all_left.is_sorted_by(|one, next| one >= next),
        "{all_left:?}"
    );
}

/// The bug: `run` advised `redlock init` after each restart, and `init` then let nodes vote that
/// had just lost a lock, without a warning.
#[test]
fn run_and_init_warn_against_declaring_restarted_nodes_new() {
    let scene = Scene::of(LocalCluster::builder().durability(Durability::Volatile));
    run(&scene, "--no-wait").ends(0);
    scene.restart(&[0, 1, 2], Data::Lost);
    let never = "never run it after a restart or a flush, or for a server that replaces another at its address.";
    // With the default TTL, the quarantine outlasts the start of `init` even on a busy machine.
    let ended = scene.run("run --no-wait k -- true");
    assert_eq!(ended.ends(69).stderr.matches(never).count(), 1, "{ended:?}");
    let shown = scene.type_at("init", "n\n", 1);
    let shown = shown.split_whitespace().collect::<Vec<_>>().join(" ");
    let names = [0, 1, 2].map(|node| scene.name(node)).join(", ");
    let message =
        format!("…: the quarantine of {names}. Wait until the quarantine is over. …{never}…");
    assert_like(&shown, &message);
}

#[test]
fn run_waits_out_a_quarantine_with_one_notice_if_its_wait_limit_is_long_enough() {
    let scene = Scene::new(3);
    // One node of three in quarantine does not make the tool wait.
    scene.restart(&[0], Data::Lost);
    run(&scene, "--wait=20s").quietly(0);
    scene.restart(&[0, 1], Data::Lost);
    // A wait that is shorter than the quarantine does not begin.
    let ended = run(&scene, "--wait=300ms");
    ended.tells(69, "…after waiting 300ms…");
    assert!(!ended.stderr.contains("waiting another"), "{ended:?}");
    // Two of three nodes have new ids, so that the earlier node list may be in use elsewhere.
    let ended = run(&scene, "--wait=20s --allow-other-lists");
    let message = ended.ends(0).stderr.lines();
    let message: Vec<_> = message
        .filter(|line| !line.contains("warning: other clients use"))
        .collect();
    let waits = "redlock: waiting another … s for nodes in quarantine…";
    assert_like(&message.join("\n"), waits);
    // Both causes apply, and the timing decides which quarantine ends last.
    let causes = [
        "it is new or has lost its data",
        "another server in its place",
    ];
    assert!(
        causes.iter().any(|cause| message[0].contains(cause)),
        "{ended:?}"
    );
    assert_eq!(message.len(), 1, "{ended:?}");
}

/// Such a job waits in two steps, of which the first is shorter than the quarantine.
#[test]
fn a_job_with_a_short_hold_reports_the_quarantine_that_it_waits_out() {
    let scene = Scene::new(1);
    scene.restart(&[0], Data::Lost);
    let waits = "redlock: waiting another … s for nodes in quarantine…";
    run(&scene, "--hold-at-least=2s").tells(0, waits);
}

/// Cron would mail the notice.
#[test]
fn a_cron_job_is_silent_about_a_quarantine_that_outlasts_half_of_its_hold() {
    let scene = Scene::new(1);
    scene.restart(&[0], Data::Lost);
    let job = scene.start("run --conflict-exit-code=0 --wait=1m --hold-at-least=30s k -- true");
    job.finish().quietly(0);
}

/// The bug: the notice came only after the first step.
#[test]
fn a_job_reports_the_quarantine_before_half_of_its_hold_has_passed() {
    let scene = Scene::new(1);
    scene.restart(&[0], Data::Lost);
    let job = scene.start("run --hold-at-least=38s k -- true");
    job.tells("for nodes in quarantine");
    let notice = job.stderr();
    let (_, left) = notice.split_once("waiting another ").unwrap();
    let (left, _) = left.split_once(' ').unwrap();
    assert!(left.parse::<f64>().unwrap() > 12.0, "{notice}");
    job.end(Signal::TERM, 143);
}

/// Where only short jobs use the nodes, a quarantine begins with the next one. The bug: the loop
/// after a restart in docs/operations.md only observed the nodes, and never ended.
#[test]
fn a_wiped_node_leaves_quarantine_while_short_jobs_and_doctor_alternate() {
    let scene = Scene::new(3);
    run(&scene, "--no-wait").ends(0);
    scene.restart(&[0], Data::Lost);
    let doctor = || scene.run(&format!("doctor --sample=0s {SETTINGS}")).code;
    assert_eq!(doctor(), 1);
    eventually("all nodes vote", || {
        run(&scene, "--wait=20s").code == 0 && doctor() == 0
    });
}

#[test]
fn quiet_suppresses_failure_and_wait_messages() {
    let scene = Scene::new(1);
    scene.restart(&[0], Data::Lost);
    run(&scene, "-q --no-wait").quietly(69);
    run(&scene, "-q --wait=20s").quietly(0);
}
