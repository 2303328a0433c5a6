//! Nodes behind host names whose addresses change. The tool runs in a mount namespace in which a
//! file of the test takes the place of DNS.

use std::net::TcpListener;

use redlock_testing::support::Forwarder;
use rustix::process::Signal;

use crate::support::{Running, Scene, assert_like, eventually, is_like, report_skipped};

const NAMESPACE: &str = "unshare --user --map-root-user --mount";

/// Runs the tool with the file `hosts` as its only source of names.
const WITH_HOSTS: &str = r#"echo 'hosts: files' >nsswitch.conf
mount --bind nsswitch.conf /etc/nsswitch.conf
mount --bind hosts /etc/hosts
exec redlock "$@"
"#;

/// Creates a scene, or reports the calling test as skipped if this machine forbids namespaces.
fn scene_with(servers: usize) -> Option<Scene> {
    let scene = Scene::new(servers);
    scene.write("with-hosts", WITH_HOSTS);
    let probe = scene.shell(&format!("{NAMESPACE} true")).finish();
    if probe.code != 0 {
        report_skipped(&format!("no namespaces: {}", probe.stderr.trim()));
    }
    (probe.code == 0).then_some(scene)
}

fn start(scene: &Scene, arguments: &str) -> Running {
    scene.shell(&format!("exec {NAMESPACE} sh -e with-hosts {arguments}"))
}

/// A holder connects while the name `stale` leads to an unrelated server. Then DNS corrects that
/// name, gives `rotating` a second address of the same server, points `dead` at no server, forgets
/// `lost`, and points `empty` and `foreign` at an unused server and at another deployment. The bugs:
/// the holder stayed on the unrelated server; or it followed the last two names as well, and shut
/// out the clients with correct DNS.
#[test]
fn a_holder_follows_a_name_only_to_another_server_of_its_deployment() {
    let Some(scene) = scene_with(9) else { return };
    let port = |node| scene.cluster.port(node);
    Forwarder::start_at("127.0.0.2", port(0), &[port(6)]);
    let second_address = Forwarder::start_at("127.0.0.2", port(1), &[port(1)]);
    let strangers =
        [4, 5].map(|node| Forwarder::start_at("127.0.0.2", port(node), &[port(node + 3)]));
    for nodes in [&[0, 1, 2, 3, 4, 5][..], &[8]] {
        let earlier = scene.start(&format!("run {} earlier -- sleep 600", scene.nodes(nodes)));
        scene.have("earlier", nodes);
        earlier.end(Signal::TERM, 143);
    }
    let names = ["stale", "rotating", "dead", "lost", "empty", "foreign"];
    let urls = (0..6).map(|node| format!("--node=redis://{}:{} ", names[node], port(node)));
    let urls: String = urls.collect();
    let before = "127.0.0.2 stale\n127.0.0.1 rotating dead lost empty foreign\n";
    scene.write("hosts", before);
    let mut holder = start(&scene, &format!("run -v {urls} job -- sleep 600"));
    scene.have("job", &[6, 1, 2, 3, 4, 5]);

    let after = "127.0.0.1 stale\n127.0.0.2 rotating dead empty foreign\n";
    scene.write("hosts", after);
    let connections = || second_address.connections();
    eventually("the second address is tried", || connections() > 0);
    eventually("the other servers are tried", || {
        strangers.iter().all(|stranger| stranger.connections() > 0)
    });
    scene.have("job", &[0]);
    for name in ["dead", "empty", "foreign"] {
        let warning = format!("…does not lead to the server…node={name}:…");
        eventually(name, || {
            holder.stderr().lines().any(|line| is_like(line, &warning))
        });
    }
    assert_eq!(connections(), 1);
    let log = holder.stderr();
    let failures: Vec<_> = log
        .lines()
        .filter(|line| line.contains("node is down"))
        .collect();
    assert_eq!(failures.len(), 1, "{log}");
    assert_like(
        failures[0],
        "…stale:…now leads to another server, at 127.0.0.1…",
    );
    assert!(!holder.is_over(), "{log}");
}

/// All three names move while the old servers run. Another client uses two of the new servers, and
/// the third is down. The bug: the holder waited for the third name, and kept its lock for good.
#[test]
fn a_holder_leaves_all_servers_once_a_quorum_of_names_has_moved() {
    let Some(scene) = scene_with(5) else { return };
    let port = |node| scene.cluster.port(node);
    for node in 0..2 {
        Forwarder::start_at("127.0.0.2", port(node), &[port(node + 3)]);
    }
    let urls = (0..3).map(|node| format!("--node=redis://lock-{node}:{} ", port(node)));
    let urls: String = urls.collect();
    scene.write("hosts", "127.0.0.1 lock-0 lock-1 lock-2\n");
    let holder = start(&scene, &format!("run -v {urls} job -- sleep 600"));
    scene.have("job", &[0, 1, 2]);

    scene.write("hosts", "127.0.0.2 lock-0 lock-1 lock-2\n");
    let other = format!("run {urls} other -- true");
    start(&scene, &other).finish().ends(0);
    let left = "host names now lead to other servers";
    eventually("all connections end", || {
        holder.stderr().matches(left).count() >= 3
    });
    holder.finish().ends(74);
}

/// A TLS handshake may wait for a long time, but not for a hung server whose name has moved on.
#[test]
fn a_hung_tls_handshake_ends_when_the_name_moves() {
    let Some(scene) = scene_with(1) else { return };
    let port = scene.cluster.port(0);
    let hung = TcpListener::bind("127.0.0.1:0").unwrap();
    let target = hung.local_addr().unwrap().port();
    scene.write("hosts", "127.0.0.2 lock\n");
    let [old, new] =
        ["127.0.0.2", "127.0.0.3"].map(|host| Forwarder::start_at(host, port, &[target]));
    let options = "--set=connect_timeout=10m --set=dangerous_skip_tls_verification=true";
    let node = format!("--node=rediss://lock:{port}");
    let _client = start(&scene, &format!("elect {options} {node} job -- true"));
    eventually("the first attempt", || old.connections() > 0);
    scene.write("hosts", "127.0.0.3 lock\n");
    eventually("the next attempt", || new.connections() > 0);
}

/// The bug: a lookup that hung was reported as "no connection", with advice about dead servers.
#[test]
fn a_failed_or_hanging_lookup_is_named() {
    let Some(scene) = scene_with(1) else { return };
    let doctor = |url: &str| {
        let options = "--sample=0s --set=connect_timeout=1s";
        start(&scene, &format!("doctor {options} --node={url}")).finish()
    };
    scene.create("hosts");
    let failed = doctor("redis://lock-0");
    failed.prints(69, "…the DNS lookup of lock-0 has failed…");
    // Opening a named pipe blocks until it has a writer.
    scene.shell("rm hosts; mkfifo hosts").finish().ends(0);
    let hanging = doctor("redis://lock-0");
    hanging.prints(69, "…the DNS lookup of lock-0 took longer than 1s…");
    hanging.prints(69, "…the DNS lookup of…The server was not contacted…");
    let sentinel = doctor("redis+sentinel://sentinel/main");
    sentinel.prints(69, "…the DNS lookup of sentinel took longer than…");
}
