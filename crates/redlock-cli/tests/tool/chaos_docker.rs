//! `redlock chaos` with a `docker` command that is slow or fails. The tests need no Docker.

use std::net::TcpListener;

use redlock_testing::LocalCluster;
use serde_json::{Value, json};

use crate::chaos::{calm_scenario, reports, with_docker};
use crate::support::{Ended, Scene, assert_fits, report_skipped};

/// A Docker whose containers are servers on the loopback addresses `$net.1`, `$net.2` and so on.
const DOCKER: &str = r#"
node=$(echo "$*" | sed -n 's/.*redlock-[0-9a-f]\{8\}-\([0-9]\).*/\1/p')
address=$net.$((${node:-0} + 1))
case $1 in
    run | start)
        mkdir -p data-$node
        server=${REDIS_SERVER:-$(command -v redis-server || command -v valkey-server)}
        "$server" --bind $address --dir data-$node --save '' --protected-mode no \
            --appendonly yes --appendfsync always >/dev/null 2>&1 &
        echo $! >pid-$node ;;
    kill)
        pid=$(cat pid-$node); rm pid-$node; kill -KILL $pid
        while grep -qs '^State:.[^Z]' /proc/$pid/task/*/status; do sleep 0.01; done ;;
    pause) kill -STOP $(cat pid-$node) ;;
    unpause) kill -CONT $(cat pid-$node) ;;
    cp) tar -xf "$2" -C data-$node ;;
    rm) kill -KILL $(cat pid-*); rm pid-* ;;
    inspect) case $* in *Running*) echo true ;; *) echo image network $address ;; esac ;;
esac
"#;

/// Runs `redlock chaos` with a Docker that first executes `cases`, the arms of a shell `case` on
/// its subcommand. Returns `None` if the containers' port is taken.
fn chaos(scene: &Scene, cases: &str, options: &str) -> Option<Ended> {
    // No other test has the port of this scene's server.
    let [high, low] = scene.cluster.port(0).to_be_bytes();
    let net = format!("127.{high}.{low}");
    if TcpListener::bind(format!("{net}.254:6379")).is_err() {
        report_skipped("a server listens on port 6379 of all addresses");
        return None;
    }
    let script = format!("net={net}\ncase $1 in {cases} esac\n{DOCKER}");
    let options = format!("--json --nodes docker --image x --set node_timeout=500ms {options}");
    Some(with_docker(scene, &script, &options))
}

/// A kill and a pause of a second each, with a rest of a second between them.
const KILL_AND_PAUSE: &str = "duration = '4s'\nnodes = 3\nclients = 4\nfault = [\
    { nemesis = 'kill', nodes = 2, at = '0s', for = '1s' },\
    { nemesis = 'pause', nodes = 2, at = '2s', for = '1s' }]";

/// Returns the times in `field` of both victims of a fault, in their order.
fn times(report: &Value, nemesis: &str, field: &str) -> [f64; 2] {
    let faults = report["faults"].as_array().unwrap().iter();
    let victims = faults.filter(|fault| fault["nemesis"] == nemesis);
    let mut times = Vec::from_iter(victims.map(|fault| fault[field].as_f64().unwrap()));
    times.sort_by(f64::total_cmp);
    times.try_into().unwrap()
}

#[test]
fn an_outage_counts_from_the_last_pause_that_takes_effect() {
    let scene = calm_scenario(KILL_AND_PAUSE);
    let docker = "pause) mkdir first 2>/dev/null || sleep 1 ;;";
    let Some(ended) = chaos(&scene, docker, "--scenario mine.toml --without kill") else {
        return;
    };
    let report = reports(&ended, 0, &json!({}));
    let [_, began] = times(&report, "pause", "applied_at");
    let [healed, _] = times(&report, "pause", "healed_at");
    assert!(healed - began > 0.999, "{report:#}");
}

#[test]
fn the_rest_before_a_fault_counts_from_the_real_healing() {
    let scene = calm_scenario(KILL_AND_PAUSE);
    let Some(ended) = chaos(&scene, "start) sleep 1 ;;", "--scenario mine.toml") else {
        return;
    };
    let report = reports(&ended, 0, &json!({}));
    let [_, healed] = times(&report, "kill", "healed_at");
    let [next, _] = times(&report, "pause", "at");
    assert!(next - healed > 0.999, "{report:#}");
}

#[test]
fn lost_locks_is_inconclusive_if_the_restart_outlasts_every_hold() {
    let scene = Scene::new(3);
    let settings = "--set ttl=2s --set keep_alive=false --set dangerous_no_restart_guard=true";
    let options = format!("--scenario lost-locks --duration 2s --clients 4 {settings}");
    let Some(ended) = chaos(&scene, "start) sleep 2 ;;", &options) else {
        return;
    };
    reports(
        &ended,
        2,
        &json!({ "untested": ["…every hold…`--nodes local`"] }),
    );
}

#[test]
fn a_failed_docker_command_is_inconclusive_unless_the_run_has_a_violation() {
    for (command, options, code) in [
        ("kill", "", 2),
        ("kill", "--check false", 1),
        // The gap is due to the planned outage, which precedes the failure.
        ("start", "--max-gap 1ms", 1),
        // The nodes stay down, so the check says nothing.
        ("start", "--check false", 2),
    ] {
        let scene = calm_scenario(KILL_AND_PAUSE);
        let docker = format!("{command}) echo no daemon >&2; exit 1 ;;");
        let Some(ended) = chaos(&scene, &docker, &format!("--scenario mine.toml {options}")) else {
            return;
        };
        let why = format!("…`docker {command} …` failed: no daemon");
        let report = reports(&ended, code, &json!({}));
        assert_fits(&report["untested"][0], &json!(why));
    }
}

/// The partition is kept until the late pause has overlapped it.
#[test]
fn a_threshold_that_a_prolonged_fault_misses_is_inconclusive() {
    let scene = calm_scenario(
        "duration = '1s'\nnodes = 3\nclients = 4\nfault = [\
         { nemesis = 'cut', nodes = [1, 2], at = '0s', for = '100ms' },\
         { nemesis = 'pause', nodes = [0], at = '0s', for = '100ms' }]",
    );
    let Some(ended) = chaos(
        &scene,
        "pause) sleep 4 ;;",
        "--scenario mine.toml --max-gap 2s",
    ) else {
        return;
    };
    let why = "…--max-gap of 2s, but a slow or failed injection…";
    reports(&ended, 2, &json!({ "untested": [why] }));
}

/// A Docker with a Compose project. The entry point of all its images is `entry`.
const PROJECT: &str = r#"
for name; do :; done
if [ $1 = top ]; then name=$2; fi
entry=entry image=redis-server variable= status=exited process=app
case $name in
    server) command=/usr/bin/valkey-server ;;
    server-with-file) command=/etc/redis.conf ;;
    server-with-options) command='--appendonly yes' ;;
    server-with-script) command=start variable=RUN=redis-server status=running process=redis-server ;;
    app) command=app variable=REDIS_HOST=redis-server status=running ;;
    job) command=seed variable=REDIS_HOST=redis-server ;;
    job-with-option) entry=redis-cli command='-h redis-server' ;;
    job-with-url) command='seed redis://redis-server' ;;
    database) command='--port 1' image=mysqld ;;
    sentinel) command='/etc/sentinel.conf --sentinel' ;;
esac
case $* in
    ps*) printf '%s\n' server server-with-file server-with-options server-with-script \
        app job job-with-option job-with-url database sentinel ;;
    image*) printf '%s\n' entry $name ;;
    top*) echo 1 $process ;;
    *.Args*) printf '%s\n' $entry $command =environment= $variable ;;
    *.Cmd*) printf '%s\n' $entry $command ;;
    *{.Image}*) echo $image ;;
    *.Status*) echo $status ;;
    *) exit 1 ;;
esac
"#;

#[test]
fn the_nodes_of_a_project_are_its_servers_and_not_their_clients() {
    let options = "--yes --set=ttl=9s --set=max_ttl=9s --nodes compose:shop";
    let ended = with_docker(&Scene::new(1), PROJECT, options);
    let listed = "… server\n… server-with-file\n… server-with-options\n… server-with-script\n…";
    ended.tells(71, listed);
    for other in ["  app", "  job", "  database", "  sentinel"] {
        assert!(!ended.stderr.contains(other), "{ended:?}");
    }
}

/// Runs `redlock chaos` on a container that stands for the scene's server, and whose shell expands
/// the password.
fn chaos_in_own_container(scene: &Scene, password: &str) -> Ended {
    let port = scene.cluster.port(0);
    let docker = format!(
        "#!/bin/sh\ncase $* in *.Args*) echo 'redis-server --port {port} --requirepass $PASSWORD' ;; \
         *) echo image host ;; esac"
    );
    scene.write("docker", docker);
    scene.write("mine.toml", "about = 'x'\nduration = '1s'\nclients = 1");
    let line = format!(
        "chmod +x docker; PATH=$PWD:$PATH REDLOCK_PASSWORD={password} \
         exec redlock chaos --yes --scenario mine.toml --nodes docker:own"
    );
    scene.shell(&line).finish()
}

#[test]
fn the_given_password_is_tried_if_a_container_refuses_that_of_its_command_line() {
    let server = LocalCluster::builder().nodes(1);
    let scene = Scene::of(server.directive("requirepass", "secret"));
    chaos_in_own_container(&scene, "secret").prints(2, "…the scenario has no faults…");
    chaos_in_own_container(&scene, "other").tells(71, "…missing or wrong…REDLOCK_PASSWORD…");
}

#[test]
fn the_error_for_a_container_that_does_not_answer_names_both_causes() {
    let scene = Scene::new(1);
    scene.kill(&[0]);
    chaos_in_own_container(&scene, "unused").tells(71, "…redis.conf…`--port`…rootless Docker…");
}

/// A Docker whose node is the server on the port `$port`, and whose instances restart always. All
/// instances claim the address of this host.
const RESTARTING: &str = r#"
case $* in
    *.Args*) echo redis-server --port $port ;;
    *OCIRuntime*) exit 1 ;;
    *RestartPolicy*) echo always ;;
    *IPAMConfig*) echo network, ;;
    *GlobalIPv6Address*) echo 127.0.0.1 ;;
    *'not .State.Running'*) ;;
    *StartedAt*) echo id latest-start ;;
    *FinishedAt*) echo kill-time ;;
    logs*) echo "$3" ;;
    events* | wait*) exec sleep 600 ;;
    *) echo image host ;;
esac
"#;

/// Tests containers under this fault. `cases` are arms of a shell `case` on Docker's subcommand.
fn chaos_of_containers(fault: &str, cases: &str, options: &str) -> (Scene, Ended) {
    let scene = calm_scenario(&format!("duration = '1s'\nclients = 1\n{fault}"));
    let port = scene.cluster.port(0);
    let docker = format!("port={port}\ncase $1 in {cases} esac\n{RESTARTING}");
    let common = "--yes --json --scenario mine.toml --start-timeout 0s --nodes docker:node";
    let ended = with_docker(&scene, &docker, &format!("{common} --report . {options}"));
    (scene, ended)
}

#[test]
fn a_crash_that_docker_restarts_fails_the_run_and_the_next_output_is_followed() {
    let events = "events) printf '%s\\n' start 'die 1000000001 74' start 'die 2 101' start ;;";
    let check = "until [ $(grep -c since instance-0.log) = 2 ]; do sleep 0.1; done";
    let options = format!("--instances docker:app --check '{check}'");
    let (scene, ended) = chaos_of_containers("", events, &options);
    assert!(scene.read("instance-0.log").contains("--since=1.000000001"));
    let expected = json!({
        "wrong": ["app exited with code 101 at …, and Docker restarted it"],
        "warnings": ["app exited with code 74 at …"],
    });
    reports(&ended, 1, &expected);
    ended.tells(1, "…exit with 75…");
}

/// The arms for Podman, whose container crashes, and is briefly `stopped` before its restart.
const PODMAN: &str = r#"
inspect)
    case $* in
        *OCIRuntime*) exit ;;
        *'json .State.StartedAt'*) echo 'id "json-time"'; exit ;;
        *'"stopped"'*) if mkdir polled; then echo undecided; fi; exit ;;
    esac ;;
events)
    case $* in
        *--since=json-time*.ContainerExitCode*) printf '%s\n' 'died 1 101' 'start 2 <nil>' ;;
        *) exit 125 ;;
    esac ;;
"#;

#[test]
fn a_crash_that_podman_restarts_fails_the_run() {
    let check = "until grep -q since instance-0.log; do sleep 0.1; done";
    let options = format!("--instances docker:app --check '{check}'");
    let (_scene, ended) = chaos_of_containers("", PODMAN, &options);
    let crash = "app exited with code 101 at …, and Docker restarted it";
    reports(&ended, 1, &json!({ "wrong": [crash] }));
}

/// After the kill, the container crashes and restarts before the tool follows it again.
#[test]
fn a_kill_by_the_tool_is_no_crash_but_the_exit_right_after_it_is() {
    let kill = "fault = [{ nemesis = 'kill-client', at = '0s', for = '100ms' }]";
    let docker = "kill) touch killed; until [ -e died ]; do sleep 0.1; done ;; \
                  events) if [ $2 = --since=kill-time ]; then \
                              printf '%s\\n' 'die 1 137' start 'die 2 101' start; \
                          elif [ ! -e died ]; then \
                              until [ -e killed ]; do sleep 0.1; done; echo die 1 137; touch died; \
                          fi ;;";
    let check = "until [ $(grep -c since instance-0.log) = 2 ]; do sleep 0.1; done";
    let options = format!("--instances docker:app --check '{check}'");
    let (_scene, ended) = chaos_of_containers(kill, docker, &options);
    let report = reports(
        &ended,
        1,
        &json!({ "wrong": ["app exited with code 101 at …"] }),
    );
    assert!(!report["wrong"].to_string().contains("137"), "{report:#}");
}

/// The container exits whenever it has no network, so it waits for its restart at the healing.
#[test]
fn a_partition_is_healed_only_when_the_container_runs_with_its_network() {
    let cut = "fault = [{ nemesis = 'cut-client', at = '0s', for = '100ms' }]";
    let docker = "network) touch backoff ;; \
                  inspect) case $* in *Restarting*) rm backoff 2>/dev/null && echo true; exit 0 ;; \
                                      *GlobalIPv6*) [ ! -e backoff ] || touch too-early ;; esac ;;";
    let (scene, ended) = chaos_of_containers(cut, docker, "--instances docker:app");
    reports(
        &ended,
        2,
        &json!({ "faults": [{ "nemesis": "cut-client" }] }),
    );
    assert!(!scene.has("backoff") && !scene.has("too-early"));
}

/// The arms for a container on the networks `a` and `b`. The file `left-a` exists while it is not on
/// `a`. `FAILURE` stands for an arm on the action and the network.
const TWO_NETWORKS: &str = r#"
network)
    case $2-$3 in FAILURE ;; disconnect-*) touch left-$3 ;; connect-*) rm left-$3 ;; esac
    exit ;;
inspect)
    case $* in
        *IPAMConfig*) printf '%s,\n' a b; exit ;;
        *EndpointID*) for name in a b; do [ -e left-$name ] || echo $name; done; exit ;;
        *.State.Error*) cat start-error; exit 0 ;;
    esac ;;
"#;

#[test]
fn a_container_keeps_every_network_that_it_can_if_a_step_of_a_partition_fails() {
    let cut = "fault = [{ nemesis = 'cut-client', at = '0s', for = '100ms' }]";
    for (failure, is_reported, loses_a) in [
        ("disconnect-b) echo busy >&2; false", true, false),
        ("connect-a) echo busy >&2; false", true, true),
        // Docker 28, for a container that waits for its restart.
        ("connect-*) rm left-$3; echo busy >&2; false", false, false),
        // That restart then fails.
        (
            "connect-*) rm left-$3; echo busy >start-error; false",
            true,
            false,
        ),
    ] {
        let docker = TWO_NETWORKS.replace("FAILURE", failure);
        let (scene, ended) = chaos_of_containers(cut, &docker, "--instances docker:app");
        let untested = reports(&ended, 2, &json!({}))["untested"].to_string();
        assert_eq!(
            untested.contains("busy"),
            is_reported,
            "{failure}: {untested}"
        );
        assert_eq!(scene.has("left-a"), loses_a, "{failure}");
        assert!(!scene.has("left-b"), "{failure}");
    }
}

#[test]
fn a_run_is_inconclusive_if_docker_reports_no_events() {
    let events = "events) echo access denied >&2; exit 1 ;;";
    let options = "--instances docker:app --duration 1h";
    let (_scene, ended) = chaos_of_containers("", events, options);
    let why = "the exits of app could not be observed: …access denied";
    reports(&ended, 2, &json!({ "untested": [why] }));
}

/// The first instance is cut off, and Docker gives its address to the second, which then locks.
#[test]
fn an_instance_that_is_cut_off_is_not_credited_with_the_locks_at_its_address() {
    let cut = "fault = [{ nemesis = 'cut-client', clients = 'next', at = '0s', for = '100ms' }]";
    let docker = "network) [ $2 = disconnect ] || \
                      redlock run --node redis://127.0.0.1:$port lock:x -- sleep 0.1 ;;";
    let (_scene, ended) = chaos_of_containers(cut, docker, "--instances docker:idle,worker");
    let report: Value = serde_json::from_str(&ended.stdout).unwrap();
    let instances = json!([{ "name": "idle", "locks": 0 }, { "name": "worker", "locks": 1 }]);
    assert_fits(&report["instances"], &instances);
}
