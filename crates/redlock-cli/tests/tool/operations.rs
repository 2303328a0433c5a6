//! The commands of docs/nodes.md, docs/operations.md and docs/change-nodes.md, run in order against
//! new nodes.

use std::collections::BTreeSet;

use redlock_testing::{Data, Durability, LocalCluster};
use serde_json::json;

use crate::named_block::named_block;
use crate::support::{Ended, Scene, assert_like, eventually};

/// In the place of `ssh`: asks for a restart of the host's server, and waits for it.
const SSH: &str = "ssh() { touch restart-$1; while [ -e restart-$1 ]; do sleep 0.02; done; }";

/// Makes `redis-cli -h HOST` connect to the local port that is in the file HOST.
pub(crate) const REDIS_CLI: &str = r#"client=$(command -v redis-cli || command -v valkey-cli)
on_host() { port=$(cat $2); shift 2; $client -p $port "$@"; }
alias redis-cli=on_host"#;

const NODES: &str = include_str!("../../../../docs/nodes.md");
const CHANGE_NODES: &str = include_str!("../../../../docs/change-nodes.md");
const OPERATIONS: &str = include_str!("../../../../docs/operations.md");
const KUBERNETES: &str = include_str!("../../../../docs/kubernetes.md");
const MANIFEST: &str = include_str!("../../../../docs/kubernetes.yaml");

/// The ACL rule of the user `locks`, with this password.
fn acl_rule(password: &str) -> String {
    let mut users = named_block(NODES, "acl").lines();
    let rule = users.find_map(|line| line.strip_prefix("user locks "));
    rule.unwrap().replace("PASSWORD", password)
}

#[test]
fn documented_console_commands_succeed_in_order_on_new_nodes() {
    let blocks = [
        named_block(NODES, "set-up"),
        named_block(OPERATIONS, "restart"),
    ];
    let lines = blocks.into_iter().flat_map(str::lines);
    let commands = lines.filter_map(|line| line.strip_prefix("$ ").or(line.strip_prefix("> ")));
    let commands = commands.collect::<Vec<_>>().join("\n");
    assert!(commands.matches("redlock ").count() >= 5, "{commands}");
    let scene = Scene::of(LocalCluster::builder().undeclared());
    let nodes = scene.cluster.urls();
    let settings = format!("# Ours.\nttl = \"10s\"\nnodes = {nodes:?}\nnode_timeout = \"3s\"\n");
    scene.write("redlock.toml", settings);
    let unset = "unset REDLOCK_NODES REDLOCK_NODE_TIMEOUT";
    // No lock is held here. `scripts/maintenance.sh` runs the loop with holders and with its pauses.
    let no_pauses = "sleep() { command sleep 0.02; }";
    let played = scene.shell(&format!("{SSH}\n{no_pauses}\n{unset}\nset -ex\n{commands}"));
    for node in 0..3 {
        let asked = format!("restart-lock-{}", node + 1);
        scene.appears(&asked);
        scene.restart(&[node], Data::Kept);
        scene.shell(&format!("rm {asked}")).finish().ends(0);
    }
    played.finish().ends(0);
    assert!(scene.read("redlock.toml").starts_with("# Ours.\n"));
}

/// No lock is held here. `scripts/maintenance.sh` runs the same commands under load, and with their
/// pause.
#[test]
fn the_documented_node_change_prints_the_documented_output() {
    let scene = Scene::of(LocalCluster::builder().undeclared());
    let first = scene.nodes(&[0]);
    scene.run(&format!("init --yes {first}")).ends(0);
    let job = |options: &str| {
        let job = format!("redlock run {options} job -- true");
        as_operator(&scene, &job).ends(0);
    };
    scene.write("redlock.toml", "");
    job(&first);

    play_step(&scene, "init-new-servers");
    scene.write("redlock.toml", block_for(&scene, "both-lists"));
    play_step(&scene, "wait-for-new-nodes");
    eventually("the change is done", || {
        job("");
        as_operator(&scene, "redlock members").code == 0
    });
    play_step(&scene, "watch-change");
    scene.write("new.toml", format!("nodes = {:?}", scene.cluster.urls()));
    job("--config new.toml");
    play_step(&scene, "check-for-outdated-clients");
}

/// Runs the command of a block, and compares its output with the rest of the block, whose lines are
/// wrapped for a terminal.
fn play_step(scene: &Scene, name: &str) {
    let block = block_for(scene, name).replace("36.2 s", "…");
    let (command, output) = block.split_once('\n').unwrap();
    let ended = as_operator(scene, command.trim_start_matches([' ', '$']));
    ended.ends(0);
    let unwrapped = |text: &str| Vec::from_iter(text.split_whitespace()).join(" ");
    assert_like(&unwrapped(&ended.stdout), &unwrapped(output));
}

/// A block of docs/change-nodes.md, with the scene's nodes in the place of `a`, `b` and `c`.
fn block_for(scene: &Scene, name: &str) -> String {
    let mut block = named_block(CHANGE_NODES, name).to_owned();
    for (node, host) in ["a", "b", "c"].into_iter().enumerate() {
        block = block.replace(&format!("redis://{host}"), &scene.cluster.url(node));
        block = block.replace(&format!("{host}:6379"), &scene.name(node));
    }
    block
}

/// Runs a command with the settings of `redlock.toml`, short leases and no pauses.
fn as_operator(scene: &Scene, command: &str) -> Ended {
    let settings = "REDLOCK_CONFIG=redlock.toml REDLOCK_TTL=4s REDLOCK_MAX_TTL=4s";
    let setup = format!("unset REDLOCK_NODES; export {settings}; sleep() {{ :; }}");
    scene.shell(&format!("{setup}; {command}")).finish()
}

#[test]
fn documented_password_rotation_accepts_both_passwords_and_then_only_the_new_one() {
    let scene = Scene::new(3);
    let rule = acl_rule("OLD");
    scene.all(&format!("ACL SETUSER locks {rule}"));
    scene.all("ACL SETUSER default resetpass >ADMIN_PASSWORD");
    for node in 0..3 {
        let host = format!("lock-{}", node + 1);
        scene.write(&host, scene.cluster.port(node).to_string());
    }
    let lock_with = |password: &str| {
        scene.write("password", password);
        scene.run("run --no-wait --set=username=locks --set=password_file=password job -- true")
    };
    let add = named_block(OPERATIONS, "add-password");
    let remove = named_block(OPERATIONS, "remove-password");
    lock_with("NEW").tells(69, "…authentication failed…");

    scene.shell(&format!("{REDIS_CLI}\n{add}")).finish().ends(0);
    lock_with("OLD").quietly(0);
    lock_with("NEW").quietly(0);

    let both = format!("{REDIS_CLI}\n{add}{remove}");
    scene.shell(&both).finish().ends(0);
    lock_with("OLD").tells(69, "…authentication failed…");
    lock_with("NEW").quietly(0);
}

#[test]
fn the_kubernetes_secret_has_the_documented_acl_rule() {
    let rule = acl_rule("$password");
    let command = named_block(KUBERNETES, "user-secret").replace("\\\n", "");
    assert!(command.contains(&format!("{rule}\"")), "{command}");
}

/// A second pod that finds the lock of the first exits with 0, and the Job succeeds without its work.
#[test]
fn the_kubernetes_job_starts_no_pod_that_would_find_the_lock_of_a_failed_one() {
    let job = named_block(KUBERNETES, "cronjob");
    for setting in ["backoffLimit: 0", "restartPolicy: Never"] {
        assert!(job.contains(setting), "{setting}");
    }
    // With this policy, an evicted pod that exits with 0 on SIGTERM would complete the Job.
    assert!(!job.contains("podReplacementPolicy"));
}

/// The lines for redis.conf, and the arguments of the server in Kubernetes, as the names and values of
/// settings.
fn servers() -> [Vec<(&'static str, &'static str)>; 2] {
    let lines = named_block(NODES, "redis-conf").lines();
    let lines = lines.map(|line| line.split_once(' ').unwrap());
    let (_, rest) = MANIFEST.split_once("args: [redis-server, --").unwrap();
    let (arguments, _) = rest.split_once(']').unwrap();
    let arguments = arguments.split(", --").map(|argument| {
        let (name, value) = argument.split_once(", ").unwrap();
        let text = value.trim_matches('"');
        (name, if text.is_empty() { value } else { text })
    });
    [lines.collect(), arguments.collect()]
}

#[test]
fn documented_servers_are_durable_and_documented_commands_exist() {
    for mut settings in servers() {
        assert!(settings.len() >= 5, "{settings:?}");
        let mut builder = LocalCluster::builder().nodes(1);
        builder = builder.durability(Durability::Volatile);
        // The paths exist only in the container.
        settings.retain(|(name, _)| !["dir", "include"].contains(name));
        for (name, value) in settings {
            builder = builder.directive(name, value);
        }
        let node = json!({ "durable": true, "maxmemory_policy": "noeviction" });
        let expected = json!({ "nodes": [node] });
        Scene::of(builder).json("doctor --sample=0s", 0, &expected);
    }
    let scene = Scene::new(1);
    let pages = [NODES, OPERATIONS, CHANGE_NODES].concat();
    let named = pages.split('`').skip(1).step_by(2);
    let named = named.filter_map(|code| code.strip_prefix("redlock "));
    let named: BTreeSet<_> = named.filter(|command| !command.contains('\n')).collect();
    assert!(!named.is_empty());
    for command in named {
        scene.run(&format!("{command} --help")).ends(0);
    }
}

#[test]
fn nodes_wait_names_the_quarantined_or_unreachable_nodes_that_it_waits_for() {
    let scene = Scene::of(LocalCluster::builder().durability(Durability::Volatile));
    let wait = |options: &str| {
        scene.run(&format!(
            "nodes wait --set=ttl=4s --set=max_ttl=4s {options}"
        ))
    };
    wait("").quietly(0).prints(0, "all 3 nodes vote\n");
    let name = |node| format!("redlock: waiting for {}: ", scene.name(node));
    scene.restart(&[0], Data::Lost);
    let ended = wait("");
    ended.tells(0, &format!("{}in quarantine for another …", name(0)));
    assert_eq!(ended.stderr.lines().count(), 1, "{ended:?}");
    for (node, code) in [(1, 1), (2, 69)] {
        scene.kill(&[node]);
        wait("--limit=2s").tells(code, &format!("…{}unreachable: …", name(node)));
    }
}
