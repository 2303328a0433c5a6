//! Tests of the local cluster with real servers: faults have their effects, and nothing is left behind.

#![expect(clippy::unwrap_used, reason = "helpers of tests are tests")]

use std::assert_matches;
use std::io::{BufRead, BufReader};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::thread;

use redlock_testing::support::eventually_blocking as eventually;
use redlock_testing::{
    ClusterError, ClusterMode, Data, Durability, Linked, LocalCluster, NodeState, RemoteNodes,
    Reply,
};
use rustix::process::{Pid, test_kill_process};

/// Environment variable of the process that will be killed.
const KEEP: &str = "REDLOCK_TEST_KEEPS_A_CLUSTER";

#[test]
fn every_node_is_an_independent_master() {
    let cluster = LocalCluster::start(3).unwrap();
    assert_eq!(cluster.len(), 3);
    for node in 0..3 {
        assert_eq!(cluster.state(node), NodeState::Running);
        assert_eq!(
            cluster.url(node),
            format!("redis://127.0.0.1:{}", cluster.port(node))
        );
        assert_eq!(cluster.urls()[node], cluster.url(node));
        let set = cluster.command(node, &["SET", "invoice:42", &node.to_string()]);
        assert_eq!(set.unwrap(), Reply::Simple("OK".into()));
    }
    for node in 0..3 {
        assert_eq!(
            get(&cluster, node, "invoice:42"),
            Reply::Bulk(node.to_string())
        );
    }
}

#[test]
fn listing_keys_omits_the_internal_keys_of_the_library() {
    let cluster = LocalCluster::start(1).unwrap();
    assert_eq!(cluster.keys(0).unwrap(), Vec::<String>::new());
    for key in ["b", "redlock-quorum:node", "a", "redlock:b"] {
        cluster.command(0, &["SET", key, "1"]).unwrap();
    }
    assert_eq!(cluster.keys(0).unwrap(), ["a", "b", "redlock:b"]);
}

#[test]
fn a_restart_keeps_or_loses_data_as_requested() {
    let cluster = LocalCluster::start(3).unwrap();
    let url = cluster.url(1);
    cluster.command(1, &["SET", "key", "1"]).unwrap();

    cluster.kill(1).unwrap();
    assert_eq!(cluster.state(1), NodeState::Stopped);
    assert_eq!(cluster.pid(1), None);
    assert_matches!(
        cluster.command(1, &["PING"]),
        Err(ClusterError::Unreachable { node: 1, .. })
    );

    cluster.restart(1, Data::Kept).unwrap();
    assert_eq!(get(&cluster, 1, "key"), Reply::Bulk("1".into()));
    assert_eq!(cluster.url(1), url);

    // The node still runs: restart kills it.
    cluster.restart(1, Data::Lost).unwrap();
    assert_eq!(get(&cluster, 1, "key"), Reply::Nil);
    assert_eq!(cluster.state(1), NodeState::Running);
}

#[test]
fn a_restart_from_a_backup_loses_the_later_writes() {
    let cluster = LocalCluster::start(1).unwrap();
    let without_backup = cluster.restart_from_backup(0);
    assert_matches!(without_backup, Err(ClusterError::System { .. }));
    cluster.restart(0, Data::Kept).unwrap();

    for value in ["first", "second"] {
        cluster.command(0, &["SET", "key", value]).unwrap();
        cluster.back_up(0).unwrap();
        cluster.command(0, &["SET", "key", "later"]).unwrap();
        cluster.restart_from_backup(0).unwrap();
        assert_eq!(get(&cluster, 0, "key"), Reply::Bulk(value.into()));
    }
}

#[test]
fn a_volatile_node_loses_its_keys_on_restart() {
    let cluster = LocalCluster::builder()
        .nodes(1)
        .durability(Durability::Volatile)
        .start()
        .unwrap();
    cluster.command(0, &["SET", "key", "1"]).unwrap();
    cluster.restart(0, Data::Kept).unwrap();
    assert_eq!(get(&cluster, 0, "key"), Reply::Nil);
}

#[test]
fn a_paused_node_answers_after_it_is_resumed() {
    let cluster = LocalCluster::start(2).unwrap();
    cluster.pause(0).unwrap();
    assert_eq!(cluster.state(0), NodeState::Paused);
    assert_matches!(
        cluster.command(0, &["PING"]),
        Err(ClusterError::NoAnswer { node: 0, .. })
    );
    assert_eq!(get(&cluster, 1, "key"), Reply::Nil);

    cluster.resume(0).unwrap();
    assert_eq!(cluster.state(0), NodeState::Running);
    assert_eq!(cluster.command(0, &["PING"]).unwrap().text(), Some("PONG"));
}

#[test]
fn pause_and_kill_are_idempotent_but_a_stopped_node_cannot_be_paused_or_resumed() {
    let cluster = LocalCluster::start(1).unwrap();
    cluster.resume(0).unwrap();
    cluster.pause(0).unwrap();
    cluster.pause(0).unwrap();
    cluster.kill(0).unwrap();
    cluster.kill(0).unwrap();
    let text = cluster.pause(0).unwrap_err().to_string();
    assert!(
        text.contains("node 0 is stopped") && text.contains("restart it first"),
        "{text}"
    );
    assert_matches!(
        cluster.resume(0),
        Err(ClusterError::WrongState {
            state: NodeState::Stopped,
            ..
        })
    );
    cluster.restart(0, Data::Kept).unwrap();
    cluster.pause(0).unwrap();
    cluster.restart(0, Data::Kept).unwrap();
    assert_eq!(cluster.command(0, &["PING"]).unwrap().text(), Some("PONG"));
}

#[test]
fn a_node_that_exits_is_reported_as_stopped() {
    let cluster = LocalCluster::start(1).unwrap();
    let pid = cluster.pid(0).unwrap();
    assert_matches!(
        cluster.command(0, &["SHUTDOWN", "NOSAVE"]),
        Err(ClusterError::Unreachable { .. })
    );
    eventually("the node has ended", || {
        cluster.state(0) == NodeState::Stopped
    });
    assert!(!runs(pid));
    cluster.restart(0, Data::Kept).unwrap();
}

#[test]
fn an_unknown_directive_fails_the_start_with_an_error_that_names_it() {
    let error = LocalCluster::builder()
        .nodes(1)
        .directive("no-such-directive", "1")
        .start()
        .unwrap_err();
    assert_matches!(error, ClusterError::StartFailed { node: 0, .. });
    let text = error.to_string();
    assert!(
        text.contains("no-such-directive") && text.contains("exit status"),
        "{text}"
    );
}

#[test]
fn a_panicking_test_leaves_no_server_process_or_directory_behind() {
    let mut seen = None;
    let panicked = catch_unwind(AssertUnwindSafe(|| {
        let cluster = LocalCluster::start(3).unwrap();
        cluster.pause(1).unwrap();
        seen = Some(footprint(&cluster));
        panic!("on purpose");
    }));
    assert!(panicked.is_err());
    let (pids, directory) = seen.unwrap();
    assert_eq!(pids.len(), 3);
    assert!(pids.iter().all(|pid| !runs(*pid)), "{pids:?}");
    assert!(!Path::new(&directory).exists());
}

/// The process under test is this test binary. It runs this test and is killed.
#[test]
fn a_killed_test_process_leaves_nothing_behind() {
    if std::env::var_os(KEEP).is_some() {
        keep_a_cluster();
    }
    let mut process = Command::new(std::env::current_exe().unwrap())
        .args([
            "--exact",
            "--nocapture",
            "a_killed_test_process_leaves_nothing_behind",
        ])
        .env(KEEP, "1")
        .stdin(Stdio::null())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let lines = BufReader::new(process.stdout.take().unwrap()).lines();
    let line = lines
        .map(Result::unwrap)
        .find_map(|line| line.strip_prefix("cluster: ").map(str::to_owned));
    process.kill().unwrap();
    process.wait().unwrap();

    let line = line.unwrap();
    let mut words = line.split_whitespace();
    let directory = words.next().unwrap();
    let pids: Vec<u32> = words.map(|pid| pid.parse().unwrap()).collect();
    assert_eq!(pids.len(), 3);
    eventually("the servers have ended", || {
        pids.iter().all(|pid| !runs(*pid))
    });
    eventually("the directory is removed", || {
        !Path::new(directory).exists()
    });
}

fn keep_a_cluster() -> ! {
    let cluster = LocalCluster::start(3).unwrap();
    // The cluster has a process that replaced another, and a process that cannot react.
    cluster.restart(0, Data::Kept).unwrap();
    cluster.pause(1).unwrap();
    let (pids, directory) = footprint(&cluster);
    let pids: Vec<String> = pids.iter().map(u32::to_string).collect();
    println!("\ncluster: {directory} {}", pids.join(" "));
    loop {
        thread::park();
    }
}

fn get(cluster: &LocalCluster, node: usize, key: &str) -> Reply {
    cluster.command(node, &["GET", key]).unwrap()
}

fn footprint(cluster: &LocalCluster) -> (Vec<u32>, String) {
    let pids = (0..cluster.len())
        .filter_map(|node| cluster.pid(node))
        .collect();
    (pids, cluster.directory().display().to_string())
}

fn runs(pid: u32) -> bool {
    let pid = Pid::from_raw(i32::try_from(pid).unwrap()).unwrap();
    test_kill_process(pid).is_ok() && !is_zombie(pid)
}

/// Whether a killed process is left as a zombie, because a container has no init process to collect it.
fn is_zombie(pid: Pid) -> bool {
    let status = std::fs::read_to_string(format!("/proc/{}/status", pid.as_raw_nonzero()))
        .unwrap_or_default();
    status
        .lines()
        .any(|line| line.starts_with("State:") && line.contains('Z'))
}

#[test]
fn debug_output_has_no_password() {
    let builder = LocalCluster::builder().nodes(1);
    let builder = builder.directive("requirepass", "hunter2");
    let cluster = builder.clone().start().unwrap();
    let url = cluster.url(0).replace("//", "//:hunter2@");
    let linked = Linked::new(RemoteNodes::new([url]).unwrap(), 1).unwrap();
    let shown = format!("{builder:?}\n{cluster:?}\n{linked:?}");
    assert!(!shown.contains("hunter2"), "{shown}");
}

/// Writes a shell script that stands in for the server, and finds the real one in `$server`.
fn wrap_server(directory: &Path, body: &str) -> PathBuf {
    let server = "${REDIS_SERVER:-$(command -v redis-server || command -v valkey-server)}";
    let script = format!("#!/bin/sh\nserver={server}\n{body}\n");
    // The cluster recognizes the software by its file name.
    let real = PathBuf::from(std::env::var_os("REDIS_SERVER").unwrap_or_default());
    let path = directory.join(real.file_name().unwrap_or("server".as_ref()));
    // If this process wrote the file, a child of another test could inherit it, and keep it busy.
    let status = Command::new("sh")
        .args(["-c", r#"printf %s "$0" >"$1" && chmod +x "$1""#, &script])
        .arg(&path)
        .status();
    assert!(status.unwrap().success());
    path
}

/// The server maps the clock library, but keeps the machine's time, as on a `noexec` mount.
#[cfg(target_os = "linux")]
#[test]
fn a_cluster_whose_clocks_ignore_a_step_does_not_start() {
    let directory = tempfile::tempdir().unwrap();
    let server = wrap_server(
        directory.path(),
        r#"unset REDLOCK_CLOCK; exec "$server" "$@""#,
    );
    let builder = LocalCluster::builder().nodes(1).server(server);
    let error = builder.adjustable_clocks().start().unwrap_err();
    assert!(
        error.to_string().contains("did not follow a step"),
        "{error}"
    );
}

/// The imitated server prints its configuration of the cluster and exits, so the error quotes it.
#[test]
fn the_cluster_bus_is_unprotected_only_for_redis_8_12_and_later() {
    for (version, expected) in [
        ("Redis server v=8.2.1", false),
        ("Redis server v=8.12.0", true),
        ("Redis server v=10.0.0", true),
        ("Valkey server v=9.0.0", false),
    ] {
        let directory = tempfile::tempdir().unwrap();
        let body = format!(r#"echo {version}; for file; do grep -- ^cluster- "$file"; done"#);
        let server = wrap_server(directory.path(), &body);
        let builder = LocalCluster::builder().nodes(1).server(server);
        let error = builder
            .cluster_mode(ClusterMode::Alone)
            .start()
            .unwrap_err();
        let text = error.to_string();
        assert!(text.contains("cluster-enabled yes"), "{text}");
        let is_unprotected = text.contains("cluster-bus-port-protected-mode no");
        assert_eq!(is_unprotected, expected, "{text}");
    }
}
