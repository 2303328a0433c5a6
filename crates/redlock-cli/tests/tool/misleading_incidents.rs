//! Regression tests for incidents in which the tool's diagnosis misled on-call operators.

use std::time::Duration;

use redlock_testing::{Clients, ClusterMode, Data, Link, Linked, LocalCluster};
use serde_json::json;

use crate::named_block::named_block;
use crate::support::{Scene, eventually};

#[test]
fn init_of_added_nodes_lets_a_client_with_both_lists_lock_at_once() {
    let scene = Scene::of(LocalCluster::builder().undeclared());
    let urls = scene.cluster.urls();
    let former = scene.nodes(&[0]);
    scene.run(&format!("init --yes {former}")).quietly(0);
    let job = |options| scene.run(&format!("run --no-wait {former} {options} job -- true"));
    job("").quietly(0);

    let page = include_str!("../../../../docs/change-nodes.md");
    let session = named_block(page, "init-new-servers");
    let command = session.lines().next().unwrap().split_once("$ ").unwrap().1;
    let command = command.replace("redis://b", &urls[1]);
    let command = command.replace("redis://c", &urls[2]);
    scene.shell(&command).finish().quietly(0);
    job(&format!("--set=next_nodes={}", urls.join(","))).quietly(0);
}

/// The bug: "two of you may hold one lock", although the node had no vote while that risk lasted.
#[test]
fn a_wiped_node_causes_no_split_brain_warning() {
    let scene = Scene::new(3);
    let _holder = scene.holder("run job", "ready");
    scene.redis(2, "FLUSHALL");
    scene
        .run("doctor --sample=0s")
        .prints(1, "…in quarantine for another …");
    scene.run("members").prints(0, "…steady: Nothing to do…");
}

/// The bug: "see what keeps its disk busy", and `redlock tune` refused to measure what it proposes settings for.
#[test]
fn doctor_and_tune_advise_longer_timeouts_for_high_latency_nodes() {
    let scene = Scene::new(3);
    let linked = Linked::new(LocalCluster::start(3).unwrap(), 1).unwrap();
    let far = Link::Slow {
        latency: Duration::from_millis(200),
        jitter: Duration::ZERO,
    };
    linked.set_link(Clients::All, 1, far);
    linked.set_link(Clients::All, 2, far);
    let urls = linked.urls(0).join(" --node=");
    let options = format!("--node={urls} --set=connect_timeout=1s --set=node_timeout=250ms");
    scene.run(&format!("doctor --sample=0s {options}")).prints(
        69,
        "…raise connect_timeout and node_timeout; `redlock tune`…",
    );
    let raised = json!({ "verdict": "unsafe" });
    let expected = json!({ "settings": [raised, raised, {}, {}, {}, {}] });
    scene.json(&format!("tune --duration=1s {options}"), 0, &expected);
}

/// The bug: exit code 0 and no mention of the third node, whose key blocked all clients when
/// another node was down.
#[test]
fn break_names_a_node_that_is_down_and_a_rerun_removes_its_key() {
    let scene = Scene::new(3);
    let job = "run --no-wait --hold-at-least=1h job -- true";
    scene.run(job).ends(0);
    scene.have("job", &[0, 1, 2]);
    scene.kill(&[2]);
    let left = format!(
        "…no longer holds \"job\". {} did not answer, and may keep the key for another 59m…; run \
         this command again when it is back\n",
        scene.name(2)
    );
    scene.run("break --yes job").prints(0, &left);
    scene.restart(&[2], Data::Kept);
    // Follow the advice in the message.
    scene.run("break --yes job").ends(0);
    scene.kill(&[1]);
    scene.run(job).ends(0);
}

/// The bugs were wrong advice: "use 3 nodes, or 5" when all members were listed;
/// `appendfsync always` for a cluster, where it preserves no vote; "start it" when the only listed
/// member was down; and only "CLUSTER FORGET" for healthy members that announced other ports.
#[test]
fn a_redis_cluster_is_reported_as_one_node() {
    let members = LocalCluster::builder().nodes(4);
    let scene = Scene::of(members.cluster_mode(ClusterMode::Joined { masters: 3 }));
    let one = scene.nodes(&[0]);
    let examine = || scene.run(&format!("doctor --sample=0s {one}"));
    eventually("the cluster votes", || examine().code == 0);
    let said = examine().stdout;
    assert!(!said.contains("appendfsync"), "{said}");
    // The bug: the node was reported as durable, and lost its vote with each restart.
    let expected = json!({ "nodes": [{ "durable": false }] });
    scene.json(&format!("doctor --sample=0s {one}"), 0, &expected);

    let ended = scene.run("doctor --sample=0s");
    ended.prints(69, "…list it only once…");
    assert!(!ended.stdout.contains("Use 3 nodes"), "{ended:?}");

    // Nobody listens there.
    scene.all("CONFIG SET cluster-announce-port 1");
    eventually("the members tell other ports", || {
        examine().stdout.contains("0 of 4 members")
    });
    let message =
        "…127.0.0.1:1: unreachable: Connection refused…the addresses that `CLUSTER NODES` lists…";
    examine().prints(69, message);

    scene.kill(&[0]);
    examine().prints(69, "…a host name that resolves to all members…");
}
