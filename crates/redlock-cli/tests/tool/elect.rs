//! `redlock elect` and `redlock leader`.

use std::fs::File;
use std::time::Duration;

use redlock_testing::{Clients, ClockStep, Data, Link, Linked, LocalCluster};
use rustix::process::Signal;
use serde_json::json;

use crate::support::{Running, Scene};

/// A candidate whose command writes its term to the file `NAME-RUN`, and ends when there is a file `go`.
fn candidate(scene: &Scene, name: &str) -> Running {
    let script = format!(
        "run=1; while [ -e {name}-$run ]; do run=$((run + 1)); done; echo $REDLOCK_FENCING_TOKEN >{name}.new; \
         mv {name}.new {name}-$run; until [ -e go ]; do sleep 0.1; done; exit 7"
    );
    scene.script(&format!("elect --value {name} job"), &script)
}

fn term(scene: &Scene, file: &str) -> u64 {
    scene.appears(file);
    scene.read(file).trim().parse().unwrap()
}

#[test]
fn when_the_leader_is_killed_another_leads_with_a_higher_term() {
    let scene = Scene::new(3);
    let first = candidate(&scene, "first");
    let first_term = term(&scene, "first-1");
    let leads = json!({ "state": "leads", "value": "first", "term": first_term });
    scene.json("leader job", 0, &leads);
    let announcement = format!("first leads \"job\" in term {first_term}, elected …");
    scene.run("leader job").prints(0, &announcement);

    let second = candidate(&scene, "second");
    let watch = scene.start("leader --watch --json job");
    watch.prints("\"first\"");
    let piped = scene.shell("redlock leader --watch job | head -n 1");
    piped.prints("first leads");
    assert!(!scene.has("second-1"));
    first.signal(Signal::KILL);
    let second_term = term(&scene, "second-1");
    assert!(second_term > first_term, "{second_term} after {first_term}");
    watch.prints("\"second\"");
    watch.end(Signal::INT, 130);
    // The bug: `leader --watch` ran forever, although its output had no reader.
    piped.finish().ends(0);

    scene.create("go");
    second.finish().ends(7);
    scene.run("leader job").prints(1, "nobody leads \"job\"\n");
}

#[test]
fn lost_leadership_stops_the_command_and_restarts_the_campaign() {
    let scene = Scene::new(3);
    let candidate = candidate(&scene, "one");
    let first_term = term(&scene, "one-1");
    scene.delete("job", &[0, 1, 2]);
    let second_term = term(&scene, "one-2");
    assert!(second_term > first_term, "{second_term} after {first_term}");
    scene.create("go");
    let ended = candidate.finish();
    ended.tells(7, "…was lost while the command ran…");
    scene.assert_no_keys();
}

/// The bug: the command was started again on a host that was being stopped.
#[test]
fn sigterm_or_sigint_after_lost_leadership_exits_without_rerunning_the_command() {
    // The loss sends the first signal, and the command drains until the second.
    let drains = "trap 'trap exit TERM INT; touch drains' TERM
        echo >>ran
        while :; do sleep 0.1; done";
    for signal in [Signal::TERM, Signal::INT] {
        let scene = Scene::new(3);
        let leads = scene.script("elect --kill-after=1m job", drains);
        scene.appears("ran");
        scene.delete("job", &[0, 1, 2]);
        scene.appears("drains");
        leads.end(signal, 74);
        assert_eq!(scene.read("ran"), "\n");
    }
}

/// The bug: the command had told systemd that the service stops, and systemd killed the next one.
#[test]
fn a_leader_in_a_systemd_notify_unit_exits_after_losing_leadership() {
    let scene = Scene::new(3);
    let command = "echo >>ran; exec sleep 60";
    let leads = scene.shell(&format!(
        "export NOTIFY_SOCKET=/nowhere; exec redlock elect job -- sh -c '{command}'"
    ));
    scene.appears("ran");
    scene.delete("job", &[0, 1, 2]);
    leads.finish().ends(74);
    assert_eq!(scene.read("ran"), "\n");
}

#[test]
fn sigterm_stops_candidate_and_leader_but_a_candidate_ignores_sigusr1_and_sigusr2() {
    let scene = Scene::new(3);
    let leads = candidate(&scene, "one");
    term(&scene, "one-1");
    let waits = scene.start("elect -v job -- touch ran");
    waits.tells("attempt failed");
    // The bug: signals that a leader passes on to its command, which may handle them, ended the candidate.
    waits.signal(Signal::USR1);
    waits.signal(Signal::USR2);
    if File::open("/dev/tty").is_err() {
        waits.signal(Signal::HUP);
    }
    waits.end(Signal::TERM, 143);
    leads.end(Signal::TERM, 143);
    assert!(!scene.has("ran"));
    scene.assert_no_keys();
}

/// The bug: with a wrong port, host or password a candidate waited forever without a message, and
/// its service looked active.
#[test]
fn waiting_commands_report_why_nodes_are_unusable() {
    let scene = Scene::new(3);
    scene.hold("job", &[0, 1, 2]);
    scene.kill(&[0, 1]);
    for (change, why) in [
        ("PING", "unreachable: Connection refused"),
        ("CONFIG SET requirepass secret", "authentication failed: "),
    ] {
        scene.redis(2, change);
        let lines = ["elect job -- true", "run --wait=1h job -- true"];
        for waiting in lines.map(|line| scene.start(line)) {
            waiting.tells("still waiting");
            waiting.tells(why);
            waiting.end(Signal::TERM, 143);
        }
        let watch = scene.start("leader --watch --json job");
        watch.tells("is unknown: too few nodes are usable");
        assert_eq!(watch.stdout(), "");
    }
    let candidate = scene.start("elect job -- true");
    candidate.tells("still waiting");
    scene.restart(&[0, 1], Data::Kept);
    candidate.tells("a quorum is available again");
    scene.delete("job", &[0, 1]);
    candidate.finish().ends(0);
}

/// The bug: no message was printed, the unit looked active, and there was no leader.
#[cfg(target_os = "linux")]
#[test]
fn a_candidate_reports_clock_skew_against_a_node() {
    let scene = Scene::of(LocalCluster::builder().nodes(1).adjustable_clocks());
    let ahead = ClockStep::Forward(Duration::from_mins(5));
    scene.cluster.step_clock(0, ahead).unwrap();
    let candidate = scene.start("elect job -- true");
    candidate.tells("this machine's clock is ");
    candidate.tells("the node's clock may be the one that is wrong");
    candidate.end(Signal::TERM, 143);
}

#[test]
fn candidate_names_the_leader_that_it_waits_for() {
    let scene = Scene::new(1);
    let leader = candidate(&scene, "first");
    let term = term(&scene, "first-1");
    let follower = candidate(&scene, "second");
    follower.tells(&format!(
        "waiting, because \"first\" leads \"job\" in term {term}"
    ));
    assert!(!leader.stderr().contains("waiting"));
}

/// The bug: the node was connected and eligible, so no outage was reported.
#[test]
fn candidate_reports_replies_that_exceed_the_node_timeout() {
    let scene = Scene::new(1);
    let distant = Linked::new(LocalCluster::start(1).unwrap(), 1).unwrap();
    let slow = Link::Slow {
        latency: Duration::from_millis(150),
        jitter: Duration::ZERO,
    };
    distant.set_link(Clients::All, 0, slow);
    let url = &distant.urls(0)[0];
    let candidate = scene.start(&format!(
        "elect --node {url} --set node_timeout=250ms job -- true"
    ));
    candidate.tells("this candidate's attempts are failing");
    candidate.tells("raise node_timeout");
}
