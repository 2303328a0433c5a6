//! A node that also holds application data, and that its owner has configured for that data.

use redlock_testing::LocalCluster;

use crate::named_block::named_block;
use crate::operations::REDIS_CLI;
use crate::serve::serve;
use crate::support::{Scene, assert_like, eventually, is_like};

/// The bug: `redlock doctor` said healthy, although no lock could be renewed or released.
#[test]
fn renamed_commands_fail_the_health_check_but_do_not_stop_locking() {
    let mut server = LocalCluster::builder().nodes(1);
    for command in ["DEL", "PEXPIRE", "ZREM"] {
        server = server.directive("rename-command", format!("{command} \"\""));
    }
    let scene = Scene::of(server);
    let doctor = scene.run("doctor --sample=0s");
    doctor.prints(1, "…it lacks commands…DEL, PEXPIRE…rename-command…");
    doctor.prints(1, "…: DEL, PEXPIRE, ZREM\n…");
    doctor.prints(1, "…locks can fail on the servers that lack commands\n");
    scene.run("run --no-wait job -- touch ran").ends(0);
    assert!(scene.has("ran"));
    let (proxy, _) = serve(&scene, "");
    proxy.tells("the server lacks commands that locks need: DEL, PEXPIRE, ZREM");
}

/// The only node moves to its replica, and the operator checks both lists while the original is
/// slow to reply. The bug: the check gave the original a new id, which stopped all locking.
#[test]
fn a_move_to_a_replica_never_quarantines_the_original() {
    let servers = LocalCluster::builder().nodes(2);
    let scene = Scene::of(servers.directive("repl-diskless-sync-delay", 0));
    let short = "--set=ttl=4s --set=max_ttl=4s";
    let job = format!("run --no-wait {short} {} job -- true", scene.nodes(&[0]));
    scene.run(&job).quietly(0);
    let id = |node| scene.redis(node, "HGET redlock-quorum:node id");
    let original = id(0);
    scene.redis(0, "SET order:1 paid");
    scene.redis(1, &format!("REPLICAOF 127.0.0.1 {}", scene.cluster.port(0)));
    scene.informs(1, "master_link_status:up");
    scene.redis(1, "REPLICAOF NO ONE");

    let next = scene.cluster.url(1);
    let both = format!("{short} {} --set=next_nodes={next}", scene.nodes(&[0]));
    scene.redis(0, "CLIENT PAUSE 500");
    let doctor = scene.run(&format!("doctor --sample=0s {both}"));
    let section = "A new server has a copy of a node";
    assert_like(&doctor.stdout, &format!("…problem: …a copy…{section}…"));
    scene.redis(0, "CLIENT PAUSE 500");
    let waiting = scene.start(&format!("nodes wait {both}"));
    waiting.tells(section);
    assert_eq!([id(0), id(1)], [original.clone(), original.clone()]);

    let page = include_str!("../../../../docs/change-nodes.md");
    scene.write("new", scene.cluster.port(1).to_string());
    let remedy = format!("{REDIS_CLI}\n{}", named_block(page, "prepare-copy"));
    scene.shell(&remedy).finish().ends(0);
    scene.run(&job).quietly(0);
    waiting.finish().prints(0, "all 2 nodes vote\n");
    scene
        .run(&format!("run --no-wait {both} job -- true"))
        .quietly(0);
    assert_eq!(id(0), original);
    assert_eq!(scene.redis(1, "GET order:1").text(), Some("paid"));
}

/// A full cache evicts the node's record, as docs/servers.md describes.
#[test]
fn an_evicted_record_starts_a_quarantine_although_eviction_is_allowed() {
    let scene = Scene::new(1);
    let job = "run --no-wait --set=dangerous_allow_eviction=true job -- true";
    scene.run(job).quietly(0);
    scene.redis(0, "CONFIG SET maxmemory-policy allkeys-lru");
    scene.redis(0, "CONFIG SET maxmemory 1");
    eventually("the record is evicted", || {
        scene.redis(0, "DBSIZE").int() == Some(0)
    });
    scene.redis(0, "CONFIG SET maxmemory 100mb");
    let refused = scene.run(job);
    refused.tells(69, "…it has evicted keys…move the locks…application data…");
}

/// The effect and the remedy that docs/serve.md describes.
#[test]
fn an_idle_proxy_lengthens_the_quarantine_unless_its_max_ttl_is_lowered() {
    for (options, is_lengthened) in [("", true), ("--max-ttl=4s", false)] {
        let scene = Scene::new(1);
        let _proxy = serve(&scene, options);
        let doctor = scene.run("doctor --sample=0s --set=ttl=4s --set=max_ttl=4s");
        let note = "…other clients use leases of up to 20s…`redlock serve`…";
        assert_eq!(is_like(&doctor.stdout, note), is_lengthened, "{doctor:?}");
    }
}
