//! `redlock serve`, as seen by programs that are written for a single Redis server.

use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use redlock_testing::{Data, Reply};
use rustix::process::Signal;

use crate::support::{Running, Scene};

/// Starts a server, and returns its address.
pub(crate) fn serve(scene: &Scene, options: &str) -> (Running, String) {
    let tool = scene.start(&format!("serve --listen 127.0.0.1:0 {options}"));
    tool.tells("serves locks at ");
    let message = tool.stderr();
    let (_, address) = message.split_once("serves locks at ").unwrap();
    let address = address.lines().next().unwrap().to_owned();
    (tool, address)
}

/// Sends a command, and returns the first line of the answer.
pub(crate) fn ask(address: &str, command: &str) -> String {
    let mut connection = TcpStream::connect(address).unwrap();
    // A second command, so that the first answer is whole when the connection ends.
    write!(connection, "{command}\r\nQUIT\r\n").unwrap();
    let mut answer = String::new();
    connection.read_to_string(&mut answer).unwrap();
    answer.lines().next().unwrap_or_default().to_owned()
}

#[test]
fn a_lock_stays_held_across_a_restart_of_the_serve_process() {
    let scene = Scene::new(3);
    let take = "SET job 1 NX PX 600000";
    let (tool, address) = serve(&scene, "");
    assert_eq!(ask(&address, take), "+OK");
    // A fencing token would stay for a week, and no client of the server can read it.
    let fences = scene.redis(0, "EXISTS redlock-quorum:fences");
    assert_eq!(fences, Reply::Int(0));
    scene.run("run --no-wait job -- true").ends(75);
    tool.signal(Signal::TERM);
    tool.finish().tells(0, "…redlock: stopped\n");
    let (_tool, address) = serve(&scene, "");
    assert_eq!(ask(&address, take), "$-1");
    assert_eq!(ask(&address, "DEL job"), ":1");
    scene.run("run --no-wait job -- true").ends(0);
}

#[test]
fn non_loopback_addresses_require_a_password() {
    let scene = Scene::new(1);
    scene
        .run("serve --listen 0.0.0.0:0")
        .tells(64, "…--password-file…");
    scene.write("password", "secret\n");
    let (_tool, address) = serve(&scene, "--password-file password");
    assert!(ask(&address, "GET job").starts_with("-NOAUTH"));
    assert_eq!(ask(&address, "AUTH secret"), "+OK");
}

#[test]
fn a_client_without_the_password_cannot_forge_lines_of_the_log() {
    let scene = Scene::new(1);
    scene.write("password", "secret\n");
    let (tool, address) = serve(&scene, "--password-file password");
    let answer = ask(&address, "*1\r\n$11\r\n\u{1b}[2J\nforged");
    assert!(answer.starts_with("-NOAUTH"), "{answer}");
    tool.tells("NOAUTH");
    let log = tool.stderr();
    assert!(log.contains(r"refused \u{1b}[2J\nFORGED: "), "{log:?}");
}

/// A node hangs with an unread `SET`, the client gets a no-quorum error, the server exits, and the
/// node resumes. The bug: the log said only "stopped", and the orphaned lock stayed for an hour.
#[test]
fn shutdown_during_an_outage_logs_orphaned_locks() {
    let scene = Scene::new(3);
    let (tool, address) = serve(&scene, "");
    scene.cluster.pause(0).unwrap();
    scene.cluster.pause(1).unwrap();
    let answer = ask(&address, "SET job 1 NX PX 600000");
    assert!(answer.starts_with("-UNAVAILABLE"), "{answer}");
    tool.signal(Signal::TERM);
    tool.tells("to complete the releases of these locks: \"job\"");
    tool.signal(Signal::TERM);
    tool.finish().tells(0, "…\"job\"…Wait for that…");
}

/// Without the wait, the node would take the lock after the end of the server.
#[test]
fn shutdown_waits_for_paused_nodes_to_release_an_unconfirmed_lock() {
    let scene = Scene::new(3);
    let (tool, address) = serve(&scene, "");
    scene.cluster.pause(0).unwrap();
    scene.cluster.pause(1).unwrap();
    ask(&address, "SET job 1 NX PX 600000");
    tool.signal(Signal::TERM);
    tool.tells("to complete the releases of these locks");
    scene.cluster.resume(0).unwrap();
    scene.cluster.resume(1).unwrap();
    tool.finish().tells(0, "…redlock: stopped\n");
    scene.run("run --no-wait job -- true").ends(0);
}

#[test]
fn listen_address_may_be_a_bare_port() {
    let scene = Scene::new(1);
    for (listen, expected) in [
        ("0", "127.0.0.1:"),
        ("localhost:0", "127.0.0.1:"),
        (":0", "0.0.0.0:"),
    ] {
        let tool = scene.start(&format!("serve --listen {listen} --without-password"));
        tool.tells(&format!("serves locks at {expected}"));
    }
    let wrong = scene.run("serve --listen nowhere");
    wrong.tells(64, "…127.0.0.1:6390…");
}

/// The bug: nothing was logged until a second node failed, and locking stopped.
#[test]
fn serve_and_elect_log_the_failure_and_the_recovery_of_one_node() {
    let scene = Scene::new(3);
    let (proxy, _) = serve(&scene, "");
    let leader = scene.holder("elect job", "leads");
    let job = scene.holder("run other", "runs");
    let node = scene.name(1);
    scene.kill(&[1]);
    for service in [&proxy, &leader] {
        service.tells(&format!("redlock: {node}: node is down: connection lost"));
        service.tells("unreachable: Connection refused");
    }
    scene.restart(&[1], Data::Kept);
    for service in [&proxy, &leader] {
        service.tells(&format!("redlock: {node}: node is up"));
        let log = service.stderr();
        assert_eq!(log.matches("node is up").count(), 1, "{log}");
    }
    // Cron would mail this output.
    scene.create("go");
    job.finish().quietly(0);
}
