//! Which processes get a signal that `redlock run` or `redlock elect` forwards.

use rustix::process::Signal;

use crate::support::{Scene, eventually};

/// A main process that lets its worker finish after a signal. The worker ends when `go` exists.
const MAIN: &str = "
    trap 'touch signalled' HUP TERM
    sh -c 'touch ready; until [ -e go ]; do sleep 0.1; done; touch done' &
    until [ -e go ]; do sleep 0.1; done
    wait";

/// The bug: the worker got the signal as well, and its task was lost.
#[test]
fn a_signal_reaches_the_command_and_not_its_workers() {
    for (subcommand, signal) in [("run", Signal::HUP), ("elect", Signal::TERM)] {
        let scene = Scene::new(1);
        let tool = scene.script(&format!("{subcommand} k"), MAIN);
        scene.appears("ready");
        tool.signal(signal);
        scene.appears("signalled");
        scene.run("inspect k").ends(0);
        scene.create("go");
        tool.finish().ends(0);
        assert!(scene.has("done"), "{signal:?}");
    }
}

const BACKUP: &str = "
    trap 'stop=1' TERM
    (echo first; until [ -e go ]; do sleep 0.1; done; echo last) | cat >dump.new
    mv dump.new dump";

/// The bug: the pipeline got the signal too, so the script published half a dump and exited with 0.
#[test]
fn a_script_that_defers_sigterm_finishes_its_pipeline_with_one_still_running_notice() {
    let scene = Scene::new(1);
    let mut tool = scene.script("run k", BACKUP);
    eventually("the dump has begun", || scene.read("dump.new") == "first\n");
    tool.signal(Signal::TERM);
    eventually("a notice", || tool.is_over() || !tool.stderr().is_empty());
    scene.create("go");
    let ended = tool.finish();
    assert_eq!(scene.read("dump"), "first\nlast\n");
    ended.tells(0, "…still running 5s after SIGTERM…--signal-descendants\n");
    assert_eq!(ended.stderr.lines().count(), 1);
}

const LOGGING: &str = "
    exec > >(tee log) 2>&1
    trap 'sleep 0.1; echo cleaning up; touch cleaned; exit' TERM
    echo ready
    while :; do sleep 0.1; done";

/// The bug: `tee` got the signal too, so the trap died of SIGPIPE.
#[test]
fn a_script_that_logs_through_tee_runs_its_cleanup_on_sigterm() {
    let scene = Scene::new(1);
    scene.write("script", LOGGING);
    let tool = scene.start("run k -- bash script");
    tool.prints("ready");
    tool.end(Signal::TERM, 0);
    assert!(scene.has("cleaned"));
}

/// A shell runs a trap only after its foreground child has exited.
#[test]
fn signal_descendants_stops_a_script_with_a_trap_and_a_foreground_child() {
    let script = "trap 'exit 42' HUP TERM; sh -c ': >ready; exec sleep 600'; touch next";
    for (subcommand, signal) in [("run", Signal::HUP), ("elect", Signal::TERM)] {
        let scene = Scene::new(1);
        let tool = scene.script(&format!("{subcommand} --signal-descendants k"), script);
        scene.appears("ready");
        tool.end(signal, 42);
        assert!(!scene.has("next"));
    }
}
