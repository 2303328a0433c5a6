//! Every way in which `redlock run` can end: what happens to the command, its descendants and the
//! lock.

use std::thread;

use rustix::process::Signal;

use crate::processes::{is_running, is_stopped, kill, stat};
use crate::support::{Scene, eventually, program};

/// Records the signals that it receives. HUP, INT, QUIT and TERM end it, unless it is deaf.
const MEMBER: &str = r#"
name=$1
linger() { while [ -e linger ] && [ ! -e seen ]; do sleep 0.1; done; }
for signal in HUP INT QUIT TERM; do
    if [ "$2" != obedient ]; then trap '' $signal; else trap "echo $name $signal >>signals; linger; exit 42" $signal; fi
done
for signal in USR1 USR2 WINCH PWR; do trap "echo $name $signal >>signals" $signal; done
echo $$ >pid-$name.new
mv pid-$name.new pid-$name
while :; do
    if [ $name = command ] && [ -e go ]; then exit 7; fi
    sleep 0.1
done
"#;

/// A command with a child, and with a descendant that has left the process group and the session. A shell
/// starts both with the keyboard's signals ignored, which `env` reverts.
const COMMAND: &str = r#"
hear='env --default-signal=HUP,INT,QUIT,TERM,USR1,USR2,WINCH,PWR'
others=$1
if [ $1 = stubborn ]; then others=obedient; fi
$hear sh ./member child "$others" &
$hear setsid sh ./member escaped "$others" &
until [ -e pid-child ] && [ -e pid-escaped ]; do sleep 0.01; done
exec $hear sh ./member command "$1"
"#;

const MEMBERS: [&str; 3] = ["command", "child", "escaped"];

/// Number of ways that are tested at the same time.
const AT_ONCE: usize = 8;

/// The first column of the table, how the command reacts to signals, further options, and the shell
/// command that causes the event.
type Way = [&'static str; 4];

const KILL_SOON: &str = "--kill-after=300ms";
/// Deaf members cannot linger, so the test needs this time to see them without the lock.
const KILL_LATER: &str = "--kill-after=3s";
/// The members may be signalled at once, so they linger until the test has seen them without the lock.
const LOSE: &str = "touch linger; redlock break --yes k";
/// Both are stopped first, so that neither can act between the two kills. The guardian is killed first: the
/// kernel continues a stopped process whose parent has died.
const KILL_BOTH: &str = "for process in $tool $guardian; do
        kill -STOP $process
        until grep -q stopped /proc/$process/status; do :; done
    done
    kill -KILL $guardian $tool";

#[rustfmt::skip]
const WAYS: [Way; 27] = [
    ["the command exits", "obedient", "", "touch go"],
    ["the command exits, and its descendants ignore TERM", "deaf", KILL_SOON, "touch go"],
    ["the command exits, with `--leave-running`", "obedient", "--leave-running", "touch go"],
    ["KILL, to the command", "obedient", "", "kill -KILL $command"],
    ["HUP", "obedient", "", "kill -HUP $tool"],
    ["INT", "obedient", "", "kill -INT $tool"],
    ["QUIT", "obedient", "", "kill -QUIT $tool"],
    ["TERM", "obedient", "", "kill -TERM $tool"],
    ["TERM, to redlock and its guardian", "obedient", "", "kill -TERM $guardian $tool"],
    ["TERM, which the command ignores", "stubborn", "", "kill -TERM $tool"],
    ["TERM, which all processes ignore, with `--kill-after`", "deaf", KILL_SOON, "kill -TERM $tool"],
    ["USR1", "obedient", "", "kill -USR1 $tool"],
    ["USR2", "obedient", "", "kill -USR2 $tool"],
    ["WINCH", "obedient", "", "kill -WINCH $tool"],
    ["PWR", "obedient", "", "kill -PWR $tool"],
    ["HUP, with `--signal-descendants`", "obedient", "--signal-descendants", "kill -HUP $tool"],
    ["USR1, with `--signal-descendants`", "obedient", "--signal-descendants", "kill -USR1 $tool"],
    ["the lock is lost", "obedient", "", LOSE],
    ["the lock is lost, and all processes ignore TERM", "deaf", KILL_LATER, LOSE],
    ["KILL", "obedient", "", "kill -KILL $tool"],
    ["KILL, and all processes ignore TERM", "deaf", "", "kill -KILL $tool"],
    ["KILL, to the process group of redlock", "obedient", "", "kill -KILL -$tool"],
    ["ABRT", "obedient", "", "kill -ABRT $tool"],
    ["ALRM", "obedient", "", "kill -ALRM $tool"],
    ["STOP, then CONT after the lease has expired", "obedient", "", "kill -STOP $tool"],
    ["KILL, to the guardian", "obedient", "", "kill -KILL $guardian"],
    ["KILL, to redlock and its guardian at once", "obedient", "", KILL_BOTH],
];

/// The expected outcome of each of [`WAYS`]. A signal in the first column is sent to `redlock run`,
/// unless the row names another process. The next two columns have the signals that the command and
/// its descendants receive. The command exits with 7 normally, and with 42 after a signal.
const OUTCOMES: &str = "\
| event | command | descendants | lock | exit code |
|---|---|---|---|---|
| the command exits | exits | TERM | released after all have exited | 7 |
| the command exits, and its descendants ignore TERM | exits | KILL | released after all have exited | 7 |
| the command exits, with `--leave-running` | exits | still running | released when the command exits | 7 |
| KILL, to the command | KILL | TERM | released after all have exited | 137 |
| HUP | HUP | TERM | released after all have exited | 42 |
| INT | INT | TERM | released after all have exited | 42 |
| QUIT | QUIT | TERM | released after all have exited | 42 |
| TERM | TERM | TERM | released after all have exited | 42 |
| TERM, to redlock and its guardian | TERM | TERM | released after all have exited | 42 |
| TERM, which the command ignores | still running | still running | still held | 7 |
| TERM, which all processes ignore, with `--kill-after` | KILL | KILL | released after all have exited | 137 |
| USR1 | USR1, still running | still running | still held | 7 |
| USR2 | USR2, still running | still running | still held | 7 |
| WINCH | WINCH, still running | still running | still held | 7 |
| PWR | PWR, still running | still running | still held | 7 |
| HUP, with `--signal-descendants` | HUP | HUP | released after all have exited | 42 |
| USR1, with `--signal-descendants` | USR1, still running | USR1, still running | still held | 7 |
| the lock is lost | TERM | TERM | lost before they exit | 74 |
| the lock is lost, and all processes ignore TERM | KILL | KILL | lost before they exit | 74 |
| KILL | TERM | TERM | expires after all have exited | 137 |
| KILL, and all processes ignore TERM | KILL | KILL | expires after all have exited | 137 |
| KILL, to the process group of redlock | TERM | TERM | expires after all have exited | 137 |
| ABRT | TERM | TERM | expires after all have exited | 134 |
| ALRM | TERM | TERM | expires after all have exited | 142 |
| STOP, then CONT after the lease has expired | TERM | TERM | expires after all have exited | 74 |
| KILL, to the guardian | KILL | TERM | released after all have exited | 137 |
| KILL, to redlock and its guardian at once | KILL | still running | expires while descendants still run | 137 |
";

#[test]
fn each_ending_has_the_expected_signals_lock_state_and_exit_code() {
    let expected: Vec<&str> = OUTCOMES.lines().skip(2).collect();
    assert_eq!(expected.len(), WAYS.len(), "each way has a row");
    let all: Vec<_> = WAYS.into_iter().zip(&expected).collect();
    let mut seen = Vec::new();
    for some in all.chunks(AT_ONCE) {
        thread::scope(|scope| {
            let running = some
                .iter()
                .map(|(way, row)| scope.spawn(move || take(*way, row)));
            let running: Vec<_> = running.collect();
            seen.extend(running.into_iter().map(|one| one.join().unwrap()));
        });
    }
    for (seen, expected) in seen.iter().zip(&expected) {
        assert_eq!(seen, expected);
    }
}

/// Tests one way, and returns its row of the table.
fn take([name, manners, options, act]: Way, expected: &str) -> String {
    let scene = Scene::new(1);
    scene.write("member", MEMBER);
    scene.write("command", COMMAND);
    let ttl = if expected.contains("| expires ") {
        "8s"
    } else {
        "15s"
    };
    // Without a terminal, and with 3 s of drift between the end of the lease and the expiry of its key.
    let run = format!("exec redlock run -q --ttl={ttl} --set=clock_drift_floor=3s");
    let mut command = program("setsid");
    command.args([
        "sh",
        "-c",
        &format!("{run} {options} k -- sh ./command {manners}"),
    ]);
    let mut tool = scene.start_command(command);
    scene.appears("pid-command");
    let command = id(&scene, "command");
    let guardian = &stat(command).unwrap()[1];
    let names = format!("tool={} guardian={guardian} command={command}", tool.id());
    let act = scene.shell(&format!("{names}\n{act}"));

    let goes_on = expected.contains(" still held ");
    let leaves = expected.contains(" still running |") && !goes_on;
    let (mut is_lapsing, mut is_beside) = (false, false);
    eventually(name, || {
        if goes_on {
            return expected.contains(&format!("| {} |", ends(&scene)));
        }
        // The key is read first: a member that is found after the key was gone has run without the lock.
        let is_held = is_held(&scene);
        let is_anybody_left = MEMBERS.iter().any(|name| is_running(id(&scene, name)));
        is_beside |= is_anybody_left && !is_held;
        if is_beside {
            scene.create("seen");
        }
        let is_out = tool.is_over() || is_stopped(tool.id());
        is_lapsing |= is_out && self::is_held(&scene);
        is_out && !is_held && (!is_anybody_left || leaves)
    });
    let lock = match (is_lapsing, is_beside) {
        _ if goes_on => "still held",
        (true, true) => "expires while descendants still run",
        (true, false) => "expires after all have exited",
        (false, true) if leaves => "released when the command exits",
        (false, true) => "lost before they exit",
        (false, false) => "released after all have exited",
    };
    act.finish().quietly(0);
    let ends = ends(&scene);
    if is_stopped(tool.id()) {
        kill(tool.id(), Signal::CONT);
    }
    scene.create("go");
    let others = ["child", "escaped"].map(|name| id(&scene, name));
    for left in others.into_iter().filter(|process| is_running(*process)) {
        kill(left, Signal::KILL);
    }
    let code = tool.finish().code;
    format!("| {name} | {ends} | {lock} | {code} |")
}

/// How the command and its descendants ended, and the signals that they received.
fn ends(scene: &Scene) -> String {
    let [command, child, escaped] = MEMBERS.map(|name| {
        let received = scene.read("signals");
        let received = received.lines().filter_map(|line| line.strip_prefix(name));
        let mut parts: Vec<_> = received.map(str::trim).collect();
        if is_running(id(scene, name)) {
            parts.push("still running");
        } else if parts.is_empty() {
            let by_itself = name == "command" && scene.has("go");
            parts.push(if by_itself { "exits" } else { "KILL" });
        }
        parts.join(", ")
    });
    if child == escaped {
        format!("{command} | {child}")
    } else {
        format!("{command} | {child}; of another session: {escaped}")
    }
}

fn is_held(scene: &Scene) -> bool {
    scene.cluster.keys(0).unwrap() == ["k"]
}

fn id(scene: &Scene, name: &str) -> u32 {
    scene.read(&format!("pid-{name}")).trim().parse().unwrap()
}
