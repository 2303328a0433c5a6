//! `redlock chaos` with the user's own service: its instances, the faults that hit them, and its
//! check.

use rustix::process::Signal;
use serde_json::json;

use crate::chaos::{CHAOS, reports, start};
use crate::processes::{await_end, is_stopped};
use crate::support::{Scene, assert_fits, assert_like, eventually};

/// A scene with this scenario. The tool's own client mostly rests, because the service is the
/// subject.
fn scenario(text: &str) -> Scene {
    let work = "[work]\nrest = '500ms'\nlong_one_in = 0\n";
    crate::chaos::scenario(&format!("{text}{work}"))
}

/// A fault that needs no holder.
const FLUSH: &str =
    "duration = \"4s\"\nclients = 1\n[[fault]]\nat = \"3s\"\nnemesis = \"script-flush\"\n";

/// Starts a daemon in a session of its own, whose parent exits, and writes its id to a file.
const DAEMON: &str = "(setsid sh -c 'echo $$ >new-$REDLOCK_INSTANCE; mv new-$REDLOCK_INSTANCE daemon-$REDLOCK_INSTANCE; exec sleep 600' &)";

fn daemon(scene: &Scene, instance: usize) -> u32 {
    let file = format!("daemon-{instance}");
    scene.appears(&file);
    scene.read(&file).trim().parse().unwrap()
}

const AIMED: &str = r#"
duration = "99s"
clients = 1
nodes = 1
[settings]
ttl = "10s"
node_timeout = "3s"
[[fault]]
nemesis = "pause-client"
when = "holding"
until = "taken"
for = "100ms"
"#;

/// Instance 0 has the lock first, but writes after instance 1, without checking its lock. Instance
/// 1 waits for a file: if it polled the lock, it could miss the only hold on a busy machine.
const STALE_WRITER: &str = r#"
if [ "$REDLOCK_INSTANCE" = 0 ]; then
    redlock run --wait 1m lock:x -- sleep 600 &
    until [ -s writes ]; do sleep 0.1; done
    echo 0 >>writes
else
    until [ -e paused ]; do sleep 0.1; done
    redlock run --wait 1m lock:x -- sh -c 'echo 1 >>writes; sleep 1'
fi
echo "wrote <$REDLOCK_INSTANCE>"
touch "done-$REDLOCK_INSTANCE"
exec sleep 600
"#;

#[test]
fn stale_write_of_a_paused_holder_fails_the_check_and_appears_in_the_reports() {
    let scene = scenario(AIMED);
    scene.write("service.sh", STALE_WRITER);
    let check = "sort -nc writes 2>/dev/null || { echo a stale write; exit 1; }";
    let options = format!("--json --scenario mine.toml --report . --instances 2 --check '{check}'");
    let chaos = start(&scene, &format!("{options} -- sh service.sh"));
    chaos.tells("instance 0 paused");
    scene.create("paused");
    scene.appears("done-0");
    chaos.signal(Signal::TERM);
    let expected = json!({
        "wrong": ["the check failed: a stale write"],
        "untested": ["the faults after … were not injected…"],
        "violations": [{ "kind": "check" }],
        "check": { "passed": false, "output": ["a stale write"] },
        "instances": [{ "name": "instance 0" }, { "name": "instance 1", "locks": 1 }],
        "faults": [{ "instance": 0, "client": null, "lock": "lock:x", "taken_by": 1 }],
        "takeovers": [{ "utc": "20…Z", "lock": "lock:x", "stale": 0, "next": 1 }],
        "command": "… --instances 2 --check CHECK -- COMMAND",
    });
    let report = reports(&chaos.finish(), 1, &expected);
    let fault = &report["faults"][0];
    assert!(fault["taken_at"].as_f64() < fault["healed_at"].as_f64());
    assert_like(&scene.read("instance-0.log"), "…  wrote <0>\n…");
    assert_like(&scene.read("check.log"), "…  a stale write\n");
    let output = "wrote &lt;0&gt;";
    assert_like(
        &scene.read("junit.xml"),
        &format!("…a stale write…{output}…"),
    );
    let story = "instance 0 was paused from…It held lock:x, which instance 1 acquired";
    let page = format!("…a stale write…class=\"successor\" d=…{story}…{output}…");
    let html = scene.read("report.html");
    assert_like(&html, &page);
    assert_like(&html, "…had 1 takeover…<b>Instances</b>…</i>paused…");
    for unused in ["killed", "out of memory", "clock jump", "stalled"] {
        assert!(!html.contains(&format!("</i>{unused}")), "{unused}");
    }
}

/// The bug: the first pause waited for the lock to expire, so that no other fault ran.
#[test]
fn an_aimed_fault_skips_a_lock_that_outlasts_the_run_and_reports_its_ttl() {
    let scene = scenario(&AIMED.replace("99s", "2s"));
    let service = "exec redlock run --wait 1m --ttl 3m --max-ttl 3m lock:tick -- sleep 600";
    let options = format!("--json --scenario mine.toml -- sh -c '{service}'");
    let untested = ["pause-client…does not wait for lock:tick to expire, whose TTL is …"];
    let expected = json!({ "untested": untested });
    reports(&start(&scene, &options).finish(), 2, &expected);
}

/// The bug: the verdict's line said that no bug of the service was found.
#[test]
fn a_clean_verdict_warns_of_a_lock_that_was_not_acquired_after_the_faults() {
    let scene = scenario(
        "duration = '2s'\nclients = 1\nnodes = 1\n[settings]\nnode_timeout = '2s'\n\
         [[fault]]\nnemesis = 'command'\n\
         run = 'touch go; until [ -e done ]; do sleep 0.1; done'\n",
    );
    let service = "redlock run --wait 1m lock:x -- sh -c 'until [ -e go ]; do sleep 0.1; done'; \
                   sleep 1; touch done; exec sleep 600";
    scene.write("service.sh", service);
    let options = "--scenario mine.toml --seed 1 --seeds 2 --check 'rm go done' --report .";
    let ended = scene
        .shell(&format!("{CHAOS} {options} -- sh service.sh"))
        .finish();
    let warning = "the service never acquired lock:x after the faults…";
    let verdict = "CLEAN: …, but see the warnings about your service above…";
    ended.prints(0, &format!("…not measured…warnings:…{warning}{verdict}"));
    let report = serde_json::from_str(&scene.read("report.json")).unwrap();
    let warnings = [warning, &format!("with seed 1, {warning}")];
    assert_fits(&report, &json!({ "warnings": warnings }));
}

/// The bug: the faults were over before a slow service had started.
#[test]
fn faults_wait_for_the_first_lock_and_a_multi_seed_run_stops_at_the_first_failure() {
    let scene = scenario(
        "duration = '2s'\nclients = 1\nnodes = 1\n[settings]\nnode_timeout = '2s'\n\
         [[fault]]\nnemesis = 'script-flush'\n",
    );
    scene.write(
        "service.sh",
        "sleep 2; exec redlock run lock:x -- sleep 600",
    );
    let options = "--json --scenario mine.toml --seed 7 --seeds 3 --check 'mkdir once'";
    let line = format!("{CHAOS} {options} -- sh service.sh");
    let ended = scene.shell(&line).finish();
    let expected = json!({
        "runs": [{ "seed": 7, "verdict": "clean" }, { "seed": 8, "verdict": "violated" }],
        "command": "… --seed 8 --check CHECK -- COMMAND",
    });
    reports(&ended, 1, &expected);
}

/// `true` stands for a database client, whose password no mask could know.
#[test]
fn a_report_spares_foreign_files_quotes_a_crash_and_repeats_no_command() {
    let scene = scenario(
        "duration = '2s'\nclients = 1\nnodes = 1\ninstances = 2\n\
         fault = [{ nemesis = 'command', at = '0s', run = 'true -pHunter2; touch go' }]\n",
    );
    let foreign = [
        "junit.xml",
        "history.jsonl",
        "instance-1.log",
        "instance-7.log",
    ];
    for name in foreign {
        scene.write(name, "of another tool");
    }
    let service = "true -pHunter2; until [ -e go ]; do sleep 0.1; done; echo no database; exit 3";
    let options = "--scenario mine.toml --start-timeout 0s --report . --check 'true -pHunter2'";
    let ended = start(&scene, &format!("{options} -- sh -c '{service}'")).finish();
    let crash = "…exited with code 3…the last lines of instance …:\n    no database\n…";
    ended.prints(1, crash);
    ended.prints(1, "…the report lacks its junit.xml…");
    for name in foreign {
        assert_eq!(scene.read(name), "of another tool", "{name}");
    }
    assert_like(
        &scene.read("report.html"),
        "…What failed…no database…</section>…",
    );
    for shown in [
        ended.stdout,
        scene.read("report.html"),
        scene.read("report.json"),
    ] {
        assert!(!shown.contains("Hunter2"), "{shown}");
    }
}

/// The bug: the whole scenario was played after the timeout.
#[test]
fn start_timeout_ends_the_run_of_a_service_that_never_locks() {
    let scene = scenario(FLUSH);
    let options = "--json --scenario mine.toml --start-timeout 1s -- sleep 600";
    let untested = ["the service acquired no lock within the --start-timeout of 1s…"];
    let expected = json!({ "untested": untested, "counts": { "faults": 0 } });
    reports(&start(&scene, options).finish(), 2, &expected);
}

/// The bug: the run was inconclusive, because the outage begins after its end.
#[test]
fn built_in_service_scenario_skips_its_outage_if_the_run_is_too_short() {
    let scene = scenario(FLUSH);
    let options = "--scenario service --duration 13s --start-timeout 1ms -- sleep 600";
    let ended = start(&scene, options).finish();
    ended.tells(2, "…skipped: cut-client at 15s…");
}

#[test]
fn only_set_overrides_the_ttl_and_max_wait_of_a_scenario_for_a_service() {
    let scene = scenario(FLUSH);
    scene.write("own.toml", "ttl = '10s'\nmax_wait = '35s'\n");
    scene.write("slow.toml", "ttl = '10s'\nnode_timeout = '3s'\n");
    let overridden = "…sets max_wait=2s, ttl=1s, whatever your file…";
    let longer = "…max_wait of 9s may outlast…`--set max_wait=2s`…";
    for (options, ttl, max_wait, notice) in [
        ("--config own.toml", "1s", "2s", overridden),
        ("--set ttl=5s --set max_wait=9s", "5s", "9s", longer),
        // The scenario's TTL is invalid with this timeout.
        ("--config slow.toml", "10s", "2s", "…sets max_wait=2s, wh…"),
    ] {
        let line = format!("--json --scenario service --start-timeout 1ms {options} -- sleep 600");
        let ended = start(&scene, &line).finish();
        let settings = json!({ "ttl": ttl, "max_wait": max_wait });
        reports(&ended, 2, &json!({ "settings": settings }));
        assert_like(&ended.stderr, notice);
    }
    scene.write("slow.toml", "node_timeout = '2s'\n");
    let ended = start(&scene, "--scenario service --config slow.toml -- true").finish();
    let remedy = "…node_timeout…the ttl of 1s is the scenario's…`--set ttl=10s`…";
    ended.tells(78, remedy);
}

#[test]
fn lock_errors_gives_only_the_instances_one_attempt_and_ends_with_the_remedy_for_their_exit() {
    let scene = Scene::new(1);
    let options = "--scenario lock-errors --instances 1 --duration 1s --without pause-client \
                   --set ttl=10s --set node_timeout=3s --report . \
                   --check 'env >check' -- sh -c 'env >instance; exit 1'";
    let ended = start(&scene, options).finish();
    let advice = "…one attempt. If it ended at a busy lock…restart it in a loop…";
    // Only the command and the report's path follow.
    assert_like(ended.ends(1).stdout.lines().nth_back(2).unwrap(), advice);
    assert_like(&scene.read("junit.xml"), advice);
    assert_like(&scene.read("report.html"), advice);
    assert_like(&scene.read("instance"), "…REDLOCK_RETRY__ATTEMPTS=1\n…");
    assert!(!scene.read("check").contains("REDLOCK_RETRY"));
    assert!(!ended.stderr.contains("--set retry"), "{ended:?}");
}

#[test]
fn lock_errors_ends_with_the_remedy_for_other_retry_settings() {
    let scene = Scene::new(1);
    scene.write("own.toml", "[retry]\nlongest = '1s'\n");
    for (option, code, remedy) in [
        ("--config own.toml", 78, "leave out `[retry]`"),
        ("--set retry.strategy=fifo", 78, "leave out…`--set retry.*`"),
        ("--against-plain", 78, "leave out --against-plain"),
        ("--set retry.attempts=5", 2, "allow 5…leave out `[retry]`"),
    ] {
        let options = "--json --scenario lock-errors --start-timeout 1ms";
        let ended = start(&scene, &format!("{options} {option} -- sleep 600")).finish();
        let last = ended.ends(code).stderr.lines().next_back().unwrap();
        assert_like(last, &format!("…one attempt…{remedy}…"));
    }
}

/// The bug: the totals included such locks, but the table of locks did not.
#[test]
fn locks_acquired_during_the_check_command_are_excluded_from_the_totals() {
    let scene = scenario(FLUSH);
    let service = "until [ -e go ]; do sleep 0.1; done; \
                   redlock run --wait 1m lock:x -- sleep 0.2; touch done";
    scene.write("service.sh", service);
    let check = "touch go; until [ -e done ]; do sleep 0.1; done";
    let options = format!("--json --scenario mine.toml --start-timeout 0s --check '{check}'");
    let ended = start(&scene, &format!("{options} -- sh service.sh")).finish();
    reports(&ended, 2, &json!({ "instances": [{ "locks": 0 }] }));
}

/// Takes a lock steadily, and then keeps it while another process waits.
const LEAK: &str = "
for _ in $(seq 6); do redlock run lock:x -- sleep 0.6; done
redlock run lock:x -- sh -c 'touch leaked; exec sleep 600' &
until [ -e leaked ]; do sleep 0.1; done
exec redlock run --wait 10m lock:x -- true
";

/// The bug: the run was clean, because only the tool's own clients were judged.
#[test]
fn a_service_whose_lock_stops_changing_hands_fails_the_run_as_stalled() {
    let scene = scenario(
        "duration = '2s'\nrecovery = '3s'\nclients = 1\nnodes = 3\n[settings]\nnode_timeout = '2s'\n\
         [[fault]]\nnemesis = 'command'\nnodes = 1\n\
         run = 'true'\nundo = 'until [ -e leaked ]; do sleep 0.1; done'\nfor = '10ms'\n",
    );
    scene.write("service.sh", LEAK);
    let options = "--json --scenario mine.toml --max-service-gap 5s --report . -- sh service.sh";
    let expected = json!({
        "violations": [{ "kind": "stalled" }],
        "wrong": ["look for a leaked guard…instance 0 has held lock:x since …, while instance 0 waited for it…can take 6s…`--kept-lock lock:x`…", "…--max-service-gap of 5s"],
        "service": { "locks": [{ "lock": "lock:x", "hits": 0 }] },
    });
    let chaos = start(&scene, options);
    scene.appears("leaked");
    reports(&chaos.finish(), 1, &expected);
    assert_like(
        &scene.read("report.html"),
        "…Locks of the service…class=\"stall\"…",
    );
}

/// The bugs: the run was clean, and the daemon outlived it.
#[cfg(target_os = "linux")]
#[test]
fn a_service_that_daemonizes_makes_the_run_inconclusive_and_its_daemon_is_killed() {
    let scene = scenario(FLUSH);
    scene.write("service.sh", DAEMON);
    let ended = start(&scene, "--json --scenario mine.toml -- sh service.sh").finish();
    let untested = [
        "instance 0 exited before the first fault",
        "the service never acquired a lock on these nodes…",
    ];
    reports(&ended, 2, &json!({ "untested": untested }));
    await_end(&[daemon(&scene, 0)]);
}

#[cfg(target_os = "linux")]
#[test]
fn faults_hit_whole_process_trees_which_end_even_if_the_tool_is_killed() {
    let fault = "[[fault]]\nwhen = 'holding'\nnemesis =";
    let scene = scenario(&format!(
        "duration = '5m'\nclients = 1\nnodes = 1\n[settings]\nnode_timeout = '3s'\n\
         {fault} 'kill-client'\nlock = 'kill'\nfor = '10ms'\n\
         {fault} 'pause-client'\nlock = 'pause'\nfor = '4m'\n"
    ));
    // The instance triggers each fault with a lock, once the test has seen its daemon. A fault at a
    // fixed time could precede the daemon on a busy machine.
    let trigger = "until [ -s next ]; do sleep 0.1; done; lock=$(cat next); rm next daemon-0; \
                   exec redlock run $lock -- sleep 600";
    scene.write("service.sh", format!("{DAEMON}; {trigger}"));
    let chaos = start(&scene, "--scenario mine.toml -- sh service.sh");
    let killed = daemon(&scene, 0);
    scene.write("next", "kill");
    await_end(&[killed]);
    let paused = daemon(&scene, 0);
    scene.write("next", "pause");
    eventually("the new daemon is paused", || is_stopped(paused));
    chaos.end(Signal::KILL, 137);
    await_end(&[paused]);
}

#[test]
fn a_run_is_inconclusive_if_the_service_held_no_lock_during_a_fault() {
    let cut = "[[fault]]\nnemesis = \"cut-client\"\nfor = \"200ms\"\n";
    let scene = scenario(&format!("duration = \"99s\"\nclients = 1\n{cut}"));
    let service = "until [ -e go ]; do sleep 0.1; done; \
                   redlock run --wait 1m lock:x -- sleep 1; touch done; exec sleep 600";
    let chaos = start(
        &scene,
        &format!("--json --scenario mine.toml --start-timeout 0s -- sh -c '{service}'"),
    );
    chaos.tells("instance 0 healed");
    scene.create("go");
    scene.appears("done");
    chaos.signal(Signal::TERM);
    let expected = json!({
        "verdict": "inconclusive",
        "untested": ["no fault hit an instance while it held a lock…", "the faults after …"],
        "faults": [{ "what": "instance 0 cut off (cut-client)", "lock": null }],
    });
    reports(&chaos.finish(), 143, &expected);
}

/// The settings file is that of a real service, whose secrets this machine does not have.
#[test]
fn child_commands_inherit_settings_but_not_the_configured_node_credentials() {
    let fault = "[[fault]]\nnemesis = \"command\"\nnodes = [1]\nfor = \"2s\"\n\
                 run = \"until [ -e holds ]; do sleep 0.1; done; echo broke $REDLOCK_VICTIM\"\nundo = \"echo mended\"\n";
    let scene = scenario(&format!(
        "duration = \"4s\"\nclients = 1\n[settings]\nmax_ttl = \"9s\"\nnode_timeout = \"3s\"\n\
         connect_timeout = \"4s\"\n{fault}"
    ));
    scene.write(
        "real.toml",
        "nodes = [\"rediss://127.0.0.1:1\", \"rediss://127.0.0.1:2\", \"rediss://127.0.0.1:3\"]\n\
         username = \"locks\"\npassword_file = \"absent\"\ntls_ca_file = \"absent.pem\"\nttl = \"8s\"\n\
         max_takeover = \"1s\"\n",
    );
    let service = "sh -c 'env | grep ^REDLOCK_ | sort >seen; exec redlock run --config real.toml lock:x -- sh job.sh'";
    scene.write("job.sh", "touch holds; exec sleep 600");
    let options = "--json --scenario mine.toml --report . --set clock_drift_factor=0.05";
    let line = format!(
        "unset REDLOCK_NODE_TIMEOUT REDLOCK_CONNECT_TIMEOUT; export REDLOCK_CONFIG=real.toml; \
         exec redlock chaos --seed 1 {options} --check 'redlock inspect lock:x' -- {service}"
    );
    let ended = scene.shell(&line).finish();
    reports(&ended, 0, &json!({ "check": { "passed": true } }));
    let seen = "REDLOCK_CHAOS_URLS=redis://127.0.0.1:…\n\
                REDLOCK_CLOCK_DRIFT_FACTOR=0.05\nREDLOCK_CONNECT_TIMEOUT=4s\nREDLOCK_INSTANCE=0\n\
                REDLOCK_MAX_TTL=9s\nREDLOCK_NODES=redis://127.0.0.1:…,…,…\n\
                REDLOCK_NODE_TIMEOUT=3s\nREDLOCK_TTL=8s\n";
    assert_like(&scene.read("seen"), seen);
    assert_like(&scene.read("faults.log"), "…  broke node 1\n…  mended\n");
}

#[test]
fn invalid_service_options_are_refused_with_a_reason() {
    let scene = scenario(FLUSH);
    for (options, code, text) in [
        ("--instances 3", 64, "…needs the command of your service…"),
        ("--instances 0 -- true", 64, "…a number from 1 to 63…"),
        ("--instances compose:shop", 64, "…PROJECT/SERVICE…"),
        ("--instances docker:a -- true", 64, "…not both…"),
        ("--instances docker:a", 64, "…cannot reach local nodes…"),
        ("--instances 63 -- true", 64, "…at most 64 clients and…"),
        ("--check ''", 64, "…must not be empty…"),
        ("--scenario service", 78, "…needs your service…"),
        ("--scenario mine.toml -- ./absent", 127, "…cannot run…"),
    ] {
        start(&scene, options).finish().tells(code, text);
    }
}
