//! Programs that are written for a single Redis run unchanged against `redlock serve`.

use std::time::Duration;

use redlock_quorum::Redlock;
use redlock_quorum::testing::{Data, LocalCluster};
use redlock_serve::Options;

use crate::client::Foreign;
use crate::contend::{SECTIONS, play};
use crate::programs::programs;
use crate::{LONG, NODES, environment, start_server};

/// The implementations in `client.py` that take one address.
const IMPLEMENTATIONS: [&str; 3] = ["redis-py", "pottery", "redlock-py"];

/// How long a node that the quorum needs is paused.
const OUTAGE: Duration = Duration::from_secs(2);

/// The locks last longer than the test, so that one that stays after its release is seen.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn single_redis_programs_survive_two_of_five_nodes_failing() {
    let cluster = LocalCluster::start(NODES).unwrap();
    let nodes = Redlock::builder()
        .nodes(cluster.urls())
        .ttl(LONG)
        .max_ttl(LONG);
    let mut options = Options::default();
    options.max_ttl = LONG;
    let ports = [
        start_server(nodes.clone(), options.clone()).await,
        start_server(nodes.clone(), options).await,
    ];
    let mut ports = ports.into_iter().cycle();
    let mut theirs = Vec::new();
    for program in programs() {
        let port = ports.next().unwrap();
        if program.library != "redis-py" {
            theirs.push(Foreign::of_one_redis(program, port));
        }
    }
    if environment::python().is_some() {
        for (implementation, port) in IMPLEMENTATIONS.into_iter().zip(ports) {
            let client = Foreign::start(implementation, &[format!("redis://127.0.0.1:{port}")]);
            theirs.push(client.promises_its_whole_ttl());
        }
    }
    play(&cluster, &nodes, theirs, LONG, async |run| {
        run.everybody_has(SECTIONS).await;
        cluster.kill(0).unwrap();
        cluster.kill(1).unwrap();
        run.everybody_has(2 * SECTIONS).await;
        cluster.pause(2).unwrap();
        tokio::time::sleep(OUTAGE).await;
        cluster.resume(2).unwrap();
        run.everybody_has(3 * SECTIONS).await;
        cluster.restart(0, Data::Kept).unwrap();
        cluster.restart(1, Data::Lost).unwrap();
        run.everybody_has(4 * SECTIONS).await;
    })
    .await;
}
