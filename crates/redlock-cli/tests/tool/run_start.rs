//! The start of the command where `posix_spawn` returns before its child has run, as under QEMU.

use crate::support::{Ended, Scene};

/// Runs `script` under a lock, without a terminal, and with the `posix_spawnp` of `spawn.c`.
fn run_with_late_children(scene: &Scene, variables: &str, script: &str) -> Ended {
    scene.write("spawn.c", include_str!("spawn.c"));
    let compile = "${CC:-cc} -shared -fPIC spawn.c -o spawn.so";
    scene.shell(compile).finish().ends(0);
    let preload = format!("env LD_PRELOAD=./spawn.so {variables}");
    let run = format!("exec setsid --wait {preload} redlock run k -- sh -c '{script}'");
    scene.shell(&run).finish()
}

/// The guardian kills and reaps the leader of the command's group before either child has run.
#[test]
fn the_command_starts_although_its_process_joins_its_group_late() {
    let scene = Scene::new(1);
    run_with_late_children(&scene, "", "exit 7").ends(7);
}

/// The process exits with 127 before it executes anything. That must not pass for the command's own code.
#[test]
fn a_start_that_fails_after_the_spawn_is_reported() {
    let scene = Scene::new(1);
    let failed = run_with_late_children(&scene, "FAILING=run-exec", "true");
    failed.tells(71, "…could not start the command…");
    scene.assert_no_keys();
    scene.script("run k", "exit 127").finish().quietly(127);
}
