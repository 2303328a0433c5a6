//! `redlock init`: when a declaration counts, and which nodes refuse it.

use redlock_testing::{Data, Durability, LocalCluster};
use serde_json::json;

use crate::support::{Scene, assert_like, eventually};

fn undeclared(durability: Durability) -> Scene {
    let servers = LocalCluster::builder().undeclared();
    Scene::of(servers.durability(durability))
}

/// Runs `redlock init`, and checks its line for each of three nodes, and its last line.
#[track_caller]
fn declares(scene: &Scene, code: i32, nodes: [&str; 3], conclusion: &str) {
    let lines = [0, 1, 2].map(|node| format!("{}: {}\n", scene.name(node), nodes[node]));
    let message = lines.concat() + conclusion;
    scene.run("init --yes").prints(code, &message);
}

const NEW: &str = "declared new; its vote counts";

#[test]
fn new_nodes_leave_quarantine_when_init_declares_them_new() {
    let scene = undeclared(Durability::Always);
    scene
        .run("run --no-wait k -- true")
        .tells(69, "…in quarantine…redlock init…");
    declares(
        &scene,
        0,
        [NEW; 3],
        "3 of 3 nodes vote, and the quorum is 2\n",
    );
    scene.run("run --no-wait k -- true").ends(0);
    let before = json!({ "declared": "before", "votes": true });
    scene.json("init --yes", 0, &json!({ "nodes": vec![before; 3] }));
}

#[test]
fn init_reports_why_restarted_used_or_unreachable_nodes_are_not_declared() {
    let scene = undeclared(Durability::Always);
    // The first node was observed while not durable, and has restarted; the second holds a lock;
    // the third is down.
    scene.redis(0, "CONFIG SET appendfsync everysec");
    scene.run("doctor");
    scene.restart(&[0], Data::Kept);
    scene.hold("k", &[1]);
    scene.kill(&[2]);
    let refused = [
        "refused: it is not new…; its vote will count in …, because it restarted and may have…",
        "refused: it has a key with an expiry…will count in …",
        "not declared: unreachable…run this command again",
    ];
    declares(&scene, 69, refused, "…");
    // Two voting nodes are a quorum, but not all nodes have been declared.
    scene.delete("k", &[1]);
    scene.restart(&[2], Data::Kept);
    let older = json!({ "declared": "refused_older", "votes": false });
    let new = json!({ "declared": "now", "votes": true });
    scene.json("init --yes", 1, &json!({ "nodes": [older, new, new] }));
}

#[test]
fn init_refuses_a_node_with_too_many_keys() {
    let scene = Scene::of(LocalCluster::builder().nodes(1).undeclared());
    scene.redis(
        0,
        r#"EVAL 'for i = 1, 20000 do redis.call("SET", i, i) end' 0"#,
    );
    scene
        .run("init --yes")
        .prints(69, "…: refused: it has too many keys…");
}

#[test]
fn a_volatile_node_that_was_declared_new_is_quarantined_after_a_restart() {
    let scene = undeclared(Durability::Volatile);
    declares(&scene, 0, [NEW; 3], "…");
    scene.restart(&[0], Data::Lost);
    let quarantined = json!({ "nodes": [{ "state": "quarantined" }, {}, {}] });
    scene.json("doctor", 1, &quarantined);
}

#[test]
fn init_does_not_lift_a_quarantine_caused_by_eviction() {
    let scene = undeclared(Durability::Always);
    scene.redis(0, "SET k v");
    scene.redis(0, "CONFIG SET maxmemory-policy allkeys-lru");
    scene.redis(0, "CONFIG SET maxmemory 1");
    let is_evicted = || scene.cluster.keys(0).unwrap().is_empty();
    eventually("it has evicted the key", is_evicted);
    scene.redis(0, "CONFIG SET maxmemory 0");
    scene.redis(0, "CONFIG SET maxmemory-policy noeviction");
    let later = "declared new; its vote will count in …, because it has evicted keys…";
    declares(&scene, 0, [later, NEW, NEW], "…");
}

/// The order of events: `init` shows the nodes and asks; one of them restarts, and may have lost a
/// lock that was acquired meanwhile; the user confirms.
#[test]
fn init_and_nodes_forget_prompt_again_if_a_node_restarts_before_confirmation() {
    for (command, question) in [
        ("init", "Are these nodes new?"),
        ("nodes forget", "Clear the records of clients?"),
    ] {
        let scene = undeclared(Durability::Volatile);
        let mut asking = scene.talk(command);
        asking.hear(question, 1);
        scene.restart(&[0], Data::Lost);
        asking.say("y\n");
        asking.hear("changed after the prompt was shown", 1);
        asking.hear(question, 2);
        asking.say("n\n");
        assert_like(&asking.finish(1), "…redlock: nothing was …");
    }
}

/// The settings have both lists of a change, and the old node has just lost its data.
#[test]
fn only_the_nodes_of_the_command_line_are_declared_new_beside_next_nodes() {
    let scene = undeclared(Durability::Always);
    let all = [0, 1, 2].map(|node| format!("redis://{}", scene.name(node)));
    let next = format!("next_nodes = {all:?}\nnext_quorum = 3");
    scene.write("both.toml", next);
    let init = format!("init --yes --config both.toml {}", scene.nodes(&[1, 2]));
    scene.run(&init).prints(0, "…2 of 2 nodes vote…");
    let old = format!("run --no-wait {} k -- true", scene.nodes(&[0]));
    scene.run(&old).tells(69, "…in quarantine…");
}

#[test]
fn init_warns_of_a_node_list_that_the_nodes_refuse() {
    let scene = Scene::new(3);
    scene.run("run k -- true").quietly(0);
    scene.json("init --yes", 0, &json!({ "longer_list": null }));
    let part = format!("init --yes {}", scene.nodes(&[0]));
    let warning = "…\nwarning: …is refused…(2 of 3: …copy both `nodes`…redlock nodes forget…";
    scene.run(&part).prints(0, warning);
    scene.json(&part, 0, &json!({ "longer_list": "2 of 3: …" }));
}
