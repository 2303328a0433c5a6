//! `redlock members` during a membership change.

use redlock_testing::Data;
use serde_json::{Value, json};

use crate::support::{Scene, eventually};

/// The options of a client with these nodes, by number, as `nodes` and as `next_nodes`. The change takes as long
/// as the longest lease, twice, and some seconds.
fn lists(scene: &Scene, nodes: [usize; 3], next: &[usize]) -> String {
    let next: Vec<_> = next.iter().map(|node| scene.cluster.url(*node)).collect();
    let next = if next.is_empty() {
        String::new()
    } else {
        format!("--set=next_nodes={}", next.join(","))
    };
    format!(
        "{} {next} --set=max_ttl=4s --set=ttl=4s",
        scene.nodes(&nodes)
    )
}

/// Runs a job with these lists, which are then in use.
fn job(scene: &Scene, lists: &str) {
    let job = format!("run --wait=30s {lists} job -- true");
    scene.run(&job).quietly(0);
}

#[track_caller]
fn stage(scene: &Scene, lists: &str, code: i32, stage: &str) -> Value {
    let members = format!("members {lists}");
    scene.json(&members, code, &json!({ "stage": stage }))
}

#[test]
fn members_reports_each_stage_of_a_node_list_change() {
    let scene = Scene::new(5);
    let former = lists(&scene, [0, 1, 2], &[]);
    let both = lists(&scene, [0, 1, 2], &[2, 3, 4]);
    let next = lists(&scene, [2, 3, 4], &[]);
    // A waiter keeps the former list in use, however long the next commands take.
    scene.hold("taken", &[0, 1, 2]);
    let waiter = scene.start(&format!("run {former} --wait=10m taken -- true"));
    job(&scene, &former);
    let steady = stage(&scene, &former, 0, "steady");
    assert_eq!(steady["nodes"][0]["lists"][0]["state"], "in use");

    let hindered = stage(&scene, &both, 1, "hindered");
    let advice = hindered["next"].as_str().unwrap();
    let named = [0, 1, 2, 3, 4].map(|node| advice.contains(&scene.name(node)));
    assert_eq!(named, [true, true, true, false, false], "{advice}");
    assert_eq!(hindered["nodes"].as_array().unwrap().len(), 5);
    // Clients of the next list are too early from the moment the first client uses both lists.
    // Running this command does not cause that. Two of these nodes replace others.
    stage(&scene, &next, 1, "no votes");
    job(&scene, &both);
    stage(&scene, &next, 1, "too early");
    drop(waiter);

    eventually("the change is done", || {
        job(&scene, &both);
        scene.run(&format!("members {both}")).code == 0
    });
    let done = stage(&scene, &both, 0, "done");
    let outdated = done["outdated"].to_string();
    assert!(
        !outdated.contains(" > "),
        "both lists are still right: {outdated}"
    );
    // Locks may be left on the former nodes.
    assert!(done["next"].as_str().unwrap().contains("long locks"));
    stage(&scene, &next, 0, "steady");
    scene.run(&format!("members {former}")).prints(
        1,
        "…change done…\ntoo late: …copy both `nodes` and `next_nodes`…",
    );
    // The retired list was in use first, but its host must not blame the current clients.
    let _service = scene.start(&format!("run {next} --wait=10m held -- sleep 600"));
    job(&scene, &next);
    let forget = scene.run(&format!("nodes forget --yes {former}"));
    forget.tells(78, "…has retired this node list…");
}

#[test]
fn other_lists_that_are_not_in_use_are_summed_up_only_on_a_terminal() {
    let scene = Scene::new(3);
    job(&scene, "--set=max_ttl=4s --set=ttl=4s --set=quorum=3");
    let rows = || {
        scene
            .run("members")
            .stdout
            .matches("\tnot in use\n")
            .count()
    };
    eventually("the list is out of use", || rows() == 3);
    let shown = scene.type_at("members", "", 0);
    assert_eq!(shown.matches("not in use").count(), 1, "{shown}");
    assert!(shown.contains(": 1 other list, last seen"), "{shown}");
}

/// The order of events: the list grows from one node to three, all clients stop, and the operator
/// goes back to the first node alone. The node refuses that list for good, so the advice must
/// name the procedure that ends the refusal.
#[test]
fn clients_of_a_retired_list_are_told_how_to_return_to_it() {
    let scene = Scene::new(3);
    let alone = format!("{} --set=max_ttl=4s --set=ttl=4s", scene.nodes(&[0]));
    let all = [0, 1, 2].map(|node| scene.cluster.url(node)).join(",");
    let both = format!("{alone} --set=next_nodes={all}");
    eventually("the change is done", || {
        job(&scene, &both);
        scene.run(&format!("members {both}")).code == 0
    });
    let remedy = "…Clients have no votes after a change…To return to a retired list, make another membership change…";
    let run = format!("run --no-wait {alone} job -- true");
    scene.run(&run).tells(69, remedy);
    scene.run(&format!("members {alone}")).prints(1, remedy);
    let doctor = format!("doctor --sample=0s {alone}");
    scene.run(&doctor).prints(69, remedy);
    scene.run(&format!("nodes forget --yes {alone}")).ends(0);
    job(&scene, &alone);
}

/// One node grows to three. A service then starts with the old list, and later a client with both
/// lists, after a node has got a new id.
#[test]
fn outdated_clients_are_named_and_the_current_list_is_not_blamed() {
    let scene = Scene::new(3);
    let old = format!("{} --set=max_ttl=4s --set=ttl=4s", scene.nodes(&[0]));
    let both = format!("{old} --set=next_nodes={}", scene.cluster.urls().join(","));
    let new = lists(&scene, [0, 1, 2], &[]);
    eventually("the change is done", || {
        job(&scene, &both);
        scene.run(&format!("members {both}")).code == 0
    });
    let service = scene.start(&format!("nodes wait {old}"));
    service.tells("changed to other nodes");
    job(&scene, &new);
    let named = "…an earlier node list (1 of 1: …last seen…Stop that client…";
    for lists in [&both, &new] {
        let members = scene.run(&format!("members {lists}"));
        members.prints(0, named);
        members.prints(0, "…the `next_nodes` of a finished change…");
    }
    scene
        .run(&format!("doctor --sample=0s {new}"))
        .prints(0, named);
    // Forgetting the change would readmit the service.
    let forget = format!("nodes forget --yes {new}");
    scene.run(&forget).tells(78, "…Stop these clients…");
    drop(service);

    scene.restart(&[1], Data::Lost);
    // The check with both lists begins no change, although their ids are new.
    scene.run(&format!("members {both}")).prints(1, named);
    stage(&scene, &new, 0, "steady");
    // The client must meet the new id first. With only the two old ids, its lists would be those of
    // the finished change, whose state the complete lists would then inherit.
    scene.cluster.pause(2).unwrap();
    scene
        .run(&format!("run --no-wait {both} job -- true"))
        .tells(69, "…changed to other nodes…");
    scene.cluster.resume(2).unwrap();
    let remedy = "…Keep this host's settings…Stop or redeploy that client…";
    scene.run(&format!("members {new}")).prints(1, remedy);
    scene
        .run(&format!("doctor --sample=0s {new}"))
        .prints(69, remedy);
    scene.run(&format!("members {both}")).prints(
        1,
        "…too late: If you have deployed the new list, repeat this command with only that list…",
    );
}

/// The bug: "steady: nothing to do" while two lists were in use, and no mention of the clients of
/// the other one.
#[test]
fn members_names_the_client_processes_that_use_another_node_list() {
    let scene = Scene::new(4);
    // The nodes remember for this long which list was in use first.
    let lasting = |nodes| lists(&scene, nodes, &[]) + " --set=max_ttl=60s";
    let ours = lasting([0, 1, 2]);
    job(&scene, &ours);
    stage(&scene, &ours, 0, "steady");
    let hold = |lists: &str, ready| {
        let holder = scene.holder(&format!("run {lists} {ready}"), ready);
        let name = format!("redlock, process {}, at 127.0.0.1", holder.id());
        (holder, name)
    };
    let (theirs, name) = hold(&lasting([1, 2, 3]), "theirs");
    let divided = json!({ "stage": "divided", "others": [name], "next": format!("…{name}…") });
    scene.json(&format!("members {ours}"), 1, &divided);
    // The clients that must be restarted before the list can change.
    let (former, name) = hold(&ours, "former");
    let both = lists(&scene, [0, 1, 2], &[1, 2, 3]);
    let hindered = json!({ "stage": "hindered", "next": format!("…{name}…") });
    scene.json(&format!("members {both}"), 1, &hindered);
    // The minimal ACL rule for clients does not permit `CLIENT LIST`.
    scene.all("ACL SETUSER default -client");
    let hidden = json!({ "others": null, "next": "…+client|list…" });
    scene.json(&format!("members {ours}"), 1, &hidden);
    scene.create("go");
    theirs.finish().ends(0);
    former.finish().ends(0);
}

/// The first node that both lists share has lost its entry of the older list.
#[test]
fn the_advice_on_conflicting_lists_takes_their_ages_from_all_nodes() {
    let scene = Scene::new(4);
    let lasting = |nodes| lists(&scene, nodes, &[]) + " --set=max_ttl=60s";
    let ours = lasting([0, 1, 2]);
    job(&scene, &ours);
    let theirs = scene.holder(&format!("run {} theirs", lasting([1, 2, 3])), "theirs");
    let forget = r#"for _, field in ipairs(redis.call("HKEYS", KEYS[1])) do
        if field:find("^list:.*" .. ARGV[1]) then redis.call("HDEL", KEYS[1], field) end end"#;
    let id = scene.redis(0, "HGET redlock-quorum:node id");
    let only_ours = id.text().unwrap();
    scene.redis(
        1,
        &format!("EVAL '{forget}' 1 redlock-quorum:node {only_ours}"),
    );
    let advice = json!({ "next": "…The mistake is probably in the other clients' settings…" });
    scene.json(&format!("members {ours}"), 1, &advice);
    scene.create("go");
    theirs.finish().ends(0);
}

/// The bug: "steady: Nothing to do" of nodes that were down, and of nodes without a vote.
#[test]
fn stage_is_steady_only_while_a_quorum_votes() {
    let scene = Scene::new(3);
    let list = scene.nodes(&[0, 1, 2]);
    job(&scene, &list);
    scene.kill(&[2]);
    stage(&scene, &list, 0, "steady");
    scene.restart(&[0, 1], Data::Lost);
    stage(&scene, &list, 1, "no votes");
    scene.kill(&[1]);
    stage(&scene, &list, 69, "no quorum");
}

/// The bug: `doctor` advised `nodes forget` on a host with an outdated node list, the nodes forgot
/// the other clients, and the host ran the nightly job again.
#[test]
fn nodes_forget_is_refused_while_a_client_with_more_nodes_is_active() {
    let scene = Scene::new(5);
    let five = scene.nodes(&[0, 1, 2, 3, 4]);
    let three = scene.nodes(&[0, 1, 2]);
    let service = scene.holder(&format!("run {five} ready"), "ready");
    let forget = format!("nodes forget --yes {three}");
    let advice = "…nothing was forgotten…copy both `nodes` and `next_nodes`…";
    scene.run(&forget).tells(78, advice);
    let nightly = format!("run --no-wait {three} nightly -- touch ran");
    scene.run(&nightly).ends(78);
    assert!(!scene.has("ran"));
    scene.create("go");
    service.finish().ends(0);
    scene.run(&forget).ends(0);
}

/// The bug: on a host that had missed a node list change, the tool advised starting the removed
/// node, and reported that there was nothing to do.
#[test]
fn with_an_outdated_node_list_a_dead_node_is_reported_as_possibly_replaced() {
    let scene = Scene::new(4);
    let former = lists(&scene, [0, 1, 2], &[]);
    let both = lists(&scene, [0, 1, 2], &[0, 1, 3]);
    eventually("the change is done", || {
        job(&scene, &both);
        scene.run(&format!("members {both}")).code == 0
    });
    let next = lists(&scene, [0, 1, 3], &[]);
    job(&scene, &next);
    scene.kill(&[2]);
    let moved = format!(
        "…{}…it may have been replaced…Compare `nodes`…",
        scene.name(2)
    );
    scene.run(&format!("members {former}")).prints(0, &moved);
    let doctor = format!("doctor --sample=0s {former}");
    scene.run(&doctor).prints(1, &moved);
    let steady = "…steady: A quorum of these nodes votes…";
    scene.run(&format!("members {next}")).prints(0, steady);
    // The check that ends the procedure does not need the removed node.
    stage(&scene, &both, 0, "done");
}
