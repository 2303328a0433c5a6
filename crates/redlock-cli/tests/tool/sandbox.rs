//! The tool in its own PID namespace, as under bwrap or firejail, or in a container.

use rustix::process::Signal;

use crate::inheritance::with_job_control;
use crate::processes::{children, kill};
use crate::support::{Ended, Scene, eventually, shell};

/// Makes a program the first process of a namespace, whose process group is outside.
const SANDBOX: &str = "unshare --user --map-root-user --pid --fork --mount-proc --kill-child";

/// Whether this machine allows sandboxes at all.
fn is_possible() -> bool {
    Ended::of(&mut shell(&format!("{SANDBOX} true"))).code == 0
}

/// The bug: a process group without a number was taken for impossible, so that the command read nothing from
/// the terminal, and Ctrl-C left a holder.
#[test]
fn a_terminal_reaches_the_command() {
    if !is_possible() {
        return;
    }
    let scene = Scene::new(3);
    scene.write(
        "reads",
        "touch ready; read word; echo $word >got; exec sleep 60",
    );
    let mut shell = with_job_control(&scene);
    shell.say(&format!(
        "{SANDBOX} redlock run k -- sh ./reads; echo $? >code\n"
    ));
    scene.appears("ready");
    shell.say("it\n");
    eventually("it is read", || scene.read("got") == "it\n");
    shell.say("\u{3}");
    eventually("it has ended", || scene.read("code") == "130\n");
    scene.assert_no_keys();
}

/// The bug: the kernel gives the first process of a container no signal that it does not handle.
#[test]
fn a_signal_ends_each_command_that_is_the_first_process() {
    if !is_possible() {
        return;
    }
    let scene = Scene::new(1);
    for arguments in [
        "doctor --sample=1h",
        "tune --duration=1h",
        "leader --watch k",
    ] {
        let mut sandbox = scene.shell(&format!("exec {SANDBOX} redlock {arguments}"));
        eventually("the signal is heard", || {
            // Sent again, because the tool may not listen yet.
            let first = children(sandbox.id());
            first.into_iter().for_each(|tool| kill(tool, Signal::TERM));
            sandbox.is_over()
        });
        sandbox.finish().ends(143);
    }
}
