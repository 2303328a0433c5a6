//! The environment variables that `redlock run` sets for its command, and how nested clients
//! interpret them.

use crate::support::{Ended, Scene, shell};

/// The order of events: `redlock run --slots` set `REDLOCK_SLOT`; the command, which reads its
/// settings from the environment, mistook the variable for a setting and refused to start.
#[test]
fn a_nested_run_of_another_key_succeeds_under_each_kind_of_lock() {
    let scene = Scene::new(1);
    for outer in ["run --slots 2 a", "run --shared a", "run b a", "-q elect a"] {
        scene
            .run(&format!("{outer} -- redlock run c -- true"))
            .quietly(0);
    }
}

#[test]
fn the_command_gets_the_variables_that_describe_its_lock() {
    let scene = Scene::new(1);
    let script = "env | grep -E '^REDLOCK_(FENCING_TOKEN|HELD|RESOURCE|SLOT)=' | sort";
    let common = "REDLOCK_FENCING_TOKEN=…\nREDLOCK_HELD=…\nREDLOCK_RESOURCE=";
    for (outer, others) in [
        ("run --slots 2 a", "a\nREDLOCK_SLOT=…\n"),
        ("run b a", "a, b\n"),
        ("elect a", "a\n"),
    ] {
        let ended = scene.script(outer, script).finish();
        ended.prints(0, &format!("{common}{others}"));
    }
}

#[test]
fn an_unknown_redlock_variable_causes_one_warning_unless_quiet() {
    let warning = "redlock: the environment variable REDLOCK_SHED is no setting, and is ignored\n";
    for (arguments, expected_stderr) in [
        ("config check", warning),
        ("config check --json", warning),
        ("-q config check", ""),
    ] {
        let variables = "REDLOCK_SHED=red REDLOCK_NODES=redis://127.0.0.1:1";
        let line = format!("exec env {variables} redlock {arguments}");
        Ended::of(&mut shell(&line)).tells(0, expected_stderr);
    }
}

#[test]
fn the_settings_that_the_urls_of_a_chaos_run_turn_off_are_named_once() {
    let scene = Scene::new(1);
    let run = "REDLOCK_CHAOS_URLS=$REDLOCK_NODES redlock run";
    scene
        .shell(&format!("{run} job -- true"))
        .finish()
        .quietly(0);
    let login = "--set password_file=absent --set tls_server_name=a";
    let ended = scene.shell(&format!("{run} {login} job -- true")).finish();
    ended.tells(
        0,
        "redlock: REDLOCK_CHAOS_URLS …ignored: password_file, tls_server_name. …",
    );
    assert_eq!(ended.stderr.lines().count(), 1, "{ended:?}");
}

/// The bug: the clients of a run read this file, and its judge did not.
#[test]
fn chaos_fails_if_redlock_config_names_a_missing_file() {
    let line = "exec env REDLOCK_CONFIG=missing.toml redlock chaos --duration 1s";
    Ended::of(&mut shell(line)).tells(78, "…missing.toml…");
}
