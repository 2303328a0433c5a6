//! Locks that are ended or extended while single nodes fail, on real servers.

use std::future::pending;
use std::thread;
use std::time::Duration;

use redlock_quorum::Redlock;
use redlock_quorum::testing::{Data, Durability, LocalCluster, Reply};
use redlock_serve::Options;
use tokio::runtime::Runtime;

use crate::{Client, LONG, NODE_TIMEOUT, PAUSE, REPEATS_MAX, play, start, words};

/// Real nodes and one server.
struct Site {
    cluster: LocalCluster,
    runtime: Runtime,
    redlock: Redlock,
    port: u16,
}

impl Site {
    fn new(cluster: LocalCluster) -> Self {
        let runtime = Runtime::new().unwrap();
        let options = Options::default();
        let builder = Redlock::builder()
            .nodes(cluster.urls())
            .max_ttl(options.max_ttl)
            .node_timeout(NODE_TIMEOUT)
            .connect_timeout(LONG);
        let redlock = runtime.block_on(builder.connect()).unwrap();
        let (port, _) = start(&runtime, redlock.clone(), options, pending());
        let site = Self {
            cluster,
            runtime,
            redlock,
            port,
        };
        site.wait_until_voting(site.cluster.len());
        site
    }

    fn clients(&self) -> [Client; 2] {
        [Client::connect(self.port), Client::connect(self.port)]
    }

    fn wait_until_voting(&self, count: usize) {
        wait_until("the nodes vote", || {
            let nodes = self.redlock.nodes();
            nodes.iter().filter(|node| node.failure().is_none()).count() == count
        });
    }

    /// Waits until each node has executed the commands that the server has sent so far.
    fn wait_for_all_replies(&self) {
        self.runtime.block_on(self.redlock.inspect("any")).unwrap();
    }

    fn run(&self, node: usize, command: &str) -> Reply {
        self.cluster.command(node, &words(command)).unwrap()
    }
}

#[track_caller]
fn wait_until(what: &str, is_met: impl Fn() -> bool) {
    let is_met = (0..REPEATS_MAX).any(|_| {
        thread::sleep(PAUSE);
        is_met()
    });
    assert!(is_met, "{what}");
}

/// The locks lack their key on node 0, and are ended while node 1 is down. The bug: these commands
/// changed nothing, and the locks stayed held for a day.
#[test]
fn a_lock_whose_holder_is_unknown_ends_on_all_nodes() {
    let site = Site::new(LocalCluster::start(3).unwrap());
    let mut clients = site.clients();
    let conversation = "
        a: SET deleted a NX EX 86400 => +OK
        a: SET shortened a NX EX 86400 => +OK
        a: SET extended a NX EX 600 => +OK
        a: SET mixed a NX EX 86400 => +OK
        a: SET late a NX PX 10 => +OK
        a: EXISTS late ~> :0";
    play(&mut clients, conversation);
    site.wait_for_all_replies();
    // Another host has taken one lock since, and a client of the library another.
    let token = format!("b:{}8{}", "0".repeat(12), "9".repeat(19));
    for node in [1, 2] {
        site.run(node, &format!("SET late {token} EX 600"));
        site.run(node, "SET foreign library EX 600");
    }
    site.run(0, "DEL deleted shortened extended");
    site.run(0, &format!("SET mixed {token} EX 600"));
    site.cluster.kill(1).unwrap();
    site.wait_until_voting(2);
    let conversation = "
        b: GET deleted => -UNAVAILABLE…
        b: DEL deleted => -UNAVAILABLE…
        a: SET shortened a XX PX 100 => -UNAVAILABLE…
        b: SET extended a XX EX 86400 => -UNAVAILABLE…
        b: DEL mixed => -UNAVAILABLE…
        b: DEL foreign => -UNAVAILABLE…
        a: DEL late => -UNAVAILABLE…";
    play(&mut clients, conversation);
    site.cluster.restart(1, Data::Kept).unwrap();
    site.wait_until_voting(3);
    wait_until("the keys are gone", || {
        (0..3).all(|node| site.run(node, "EXISTS deleted shortened") == Reply::Int(0))
    });
    let conversation = "
        b: GET extended => a
        b: GET mixed => a
        b: GET foreign => library
        b: GET late => b";
    play(&mut clients, conversation);
}

/// The bug: the reply was that the holder kept changing.
#[test]
fn the_refusal_to_extend_a_lock_from_an_older_snapshot_names_the_cause() {
    let cluster = LocalCluster::builder()
        .nodes(1)
        .durability(Durability::Volatile);
    let site = Site::new(cluster.start().unwrap());
    let mut clients = site.clients();
    play(&mut clients, "a: SET k a NX EX 600 => +OK");
    site.run(0, "SAVE");
    let version = || site.run(0, "HGET redlock-quorum:node sequence");
    let saved = version();
    wait_until("the record has a later version", || version() != saved);
    site.wait_for_all_replies();
    site.cluster.restart(0, Data::Kept).unwrap();
    wait_until("the node is back in quarantine", || {
        let nodes = site.redlock.nodes();
        nodes[0]
            .failure()
            .is_some_and(|it| it.quarantine() > Some(Duration::ZERO))
    });
    let conversation = "
        a: EXPIRE k 900 => -UNAVAILABLE…loaded older data
        b: EXPIRE k 900 => -UNAVAILABLE…loaded older data
        a: DEL k => :1";
    play(&mut clients, conversation);
}

/// The bug: the reply blamed nodes that do not answer.
#[test]
fn the_refusal_of_a_name_that_leftover_keys_block_names_the_remedy() {
    let site = Site::new(LocalCluster::start(3).unwrap());
    site.run(0, "SET k first EX 600");
    site.run(1, "SET k second EX 600");
    play(
        &mut site.clients(),
        "a: SET k a NX EX 9 => -UNAVAILABLE…`redlock break`",
    );
}
