//! Scenarios on five nodes in which clients have default settings but different node lists.

use std::sync::Arc;
use std::time::Duration;

use redlock_sim::{Data, Persistence, Settings};
use tokio::time::sleep;

use crate::types::Watched;
use crate::verification::simulation::HEALTHY_ROUTE;
use crate::verification::simulation::rig::clock::{ClientEnv, MachineClock, TrueTime};
use crate::verification::simulation::rig::membership::node_urls;
use crate::verification::simulation::rig::network::SimulatedNetwork;
use crate::verification::simulation::rig::sockets::Sockets;
use crate::{NodeFailure, OptionalExt as _, Redlock, RedlockBuilder};

const NODES: usize = 5;
const MINUTE: Duration = Duration::from_mins(1);
/// The indexes of the clients' machines.
const SERVICE: usize = 0;
const JOB: usize = 1;
const OTHER: usize = 2;
const EXACT_CLOCK: MachineClock = MachineClock {
    rate: 1.0,
    wall_offset_micros: 0,
};

struct Deployment(Arc<SimulatedNetwork>);

impl Deployment {
    fn new() -> Self {
        let settings = Settings {
            persistence: Persistence::Always,
            ..Settings::default()
        };
        let servers = vec![(settings, EXACT_CLOCK); NODES];
        let routes = vec![vec![HEALTHY_ROUTE; NODES]; OTHER + 1];
        Self(SimulatedNetwork::new(
            TrueTime::start(),
            servers,
            NODES,
            routes,
            1,
        ))
    }

    async fn connect(&self, machine: usize, builder: RedlockBuilder) -> Redlock {
        let sendings = Arc::new(Watched::new(0));
        let sockets = Sockets::new(&self.0, &Arc::default(), machine, sendings);
        let time = self.0.time();
        let env = ClientEnv::new(time, EXACT_CLOCK, time.now().as_nanos() as u64);
        let settings = builder.max_wait(MINUTE).settings_or_first_error().unwrap();
        settings.connect_via(env, &sockets).await
    }

    /// Runs a short-lived client that must acquire its lock within a minute.
    async fn run_job(&self, nodes: &[usize]) {
        let job = self.connect(JOB, builder_with_nodes(nodes)).await;
        job.lock("job").await.unwrap().finish().await.unwrap();
        job.shutdown().await;
    }

    /// Kills the nodes that are missing from `new`, and then completes the change from `old` to
    /// `new` with a client that uses both lists.
    async fn replace_dead_nodes(&self, old: &[usize], new: &[usize]) {
        self.run_job(old).await;
        let dead = old.iter().filter(|node| !new.contains(node));
        dead.for_each(|node| self.0.server_at(*node).crash());
        let both = self
            .connect(JOB, builder_with_nodes(old).next_nodes(node_urls(new)))
            .await;
        sleep(MINUTE).await;
        both.shutdown().await;
    }

    fn restart_node(&self, node: usize, data: Data) {
        let server = self.0.server_at(node);
        server.crash();
        server.restart(data);
    }

    async fn partition_temporarily(&self, machine: usize, node: usize, lasts: Duration) {
        let route = self.0.route((machine, node));
        route.modify(|state| state.is_open = [false; 2]);
        sleep(lasts).await;
        route.set(HEALTHY_ROUTE);
    }
}

fn builder_with_nodes(nodes: &[usize]) -> RedlockBuilder {
    Redlock::builder().nodes(node_urls(nodes))
}

async fn assert_refused(redlock: &Redlock, expected: &NodeFailure) {
    let error = redlock
        .lock("any")
        .max_wait(Duration::ZERO)
        .await
        .unwrap_err();
    let mut failures = error.votes().unwrap().failures();
    assert!(failures.any(|(_, failure)| failure == expected), "{error}");
}

/// Regression test: a node that restarted without data got a new id, which matched the placeholder
/// of a dead node in the recorded node list. No client could acquire a lock any more.
#[tokio::test(start_paused = true)]
async fn locking_continues_when_a_node_restarts_after_dead_nodes_were_replaced() {
    let cases: [(&[usize], &[usize]); 2] =
        [(&[0, 1, 2], &[3, 0, 1]), (&[0, 1, 2, 3, 4], &[0, 1, 2])];
    for (old, new) in cases {
        let deployment = Deployment::new();
        deployment.replace_dead_nodes(old, new).await;
        let service = deployment.connect(SERVICE, builder_with_nodes(new)).await;
        let guard = service.lock("service").await.unwrap();
        sleep(MINUTE).await;
        deployment.restart_node(new[0], Data::Wiped);
        sleep(MINUTE).await;
        guard.check().unwrap();
        deployment.run_job(new).await;

        let dead = old.iter().filter(|node| !new.contains(node));
        dead.for_each(|node| deployment.restart_node(*node, Data::Kept));
        let late = deployment.connect(OTHER, builder_with_nodes(old)).await;
        sleep(MINUTE).await;
        // Expect a refusal only if the restarted node is not on the old list. Otherwise the client
        // that still uses the old list may go unnoticed: see docs/safety.md.
        if !old.contains(&new[0]) {
            assert_refused(&late, &NodeFailure::NodesGivenUp).await;
        }
        guard.check().unwrap();
    }
}

/// A node has been replaced. A client with the former node list connects, and the replacement node
/// goes down. Regression test: the service adopted the former list, and was then refused along with
/// that client.
#[tokio::test(start_paused = true)]
async fn a_lock_survives_a_node_crash_while_a_late_client_uses_the_retired_list() {
    let deployment = Deployment::new();
    deployment.replace_dead_nodes(&[0, 1, 2], &[0, 1, 3]).await;
    let service = deployment
        .connect(SERVICE, builder_with_nodes(&[0, 1, 3]))
        .await;
    let guard = service.lock("service").await.unwrap();
    deployment.restart_node(2, Data::Kept);
    let _late = deployment
        .connect(OTHER, builder_with_nodes(&[0, 1, 2]))
        .await;
    deployment.0.server_at(3).crash();
    sleep(MINUTE).await;
    guard.check().unwrap();
}

/// A node restarts without data, and a client with a wrong node list reconnects to it before the
/// service does. Regression test: the wrong list then had priority, and the service lost its lock.
#[tokio::test(start_paused = true)]
async fn a_list_in_use_keeps_its_votes_after_a_wipe_despite_a_client_with_a_wrong_list() {
    for mistaken in [&[0, 1, 2, 3, 4][..], &[0]] {
        let deployment = Deployment::new();
        let service = deployment
            .connect(SERVICE, builder_with_nodes(&[0, 1, 2]))
            .await;
        let guard = service.lock("service").await.unwrap();
        let other = deployment
            .connect(OTHER, builder_with_nodes(mistaken))
            .await;
        sleep(MINUTE).await;
        deployment.restart_node(0, Data::Wiped);
        deployment
            .partition_temporarily(SERVICE, 0, Duration::from_secs(5))
            .await;
        sleep(MINUTE).await;
        guard.check().unwrap();
        deployment.run_job(&[0, 1, 2]).await;
        if mistaken.len() == 1 {
            assert_refused(&other, &NodeFailure::NodesLeftOut).await;
        }
    }
}

/// One client uses a single node. While that client is partitioned, a service with a longer node
/// list connects, so the node treats the longer list as the older one. Regression test: jobs that
/// used the single node were still refused for eight days after the service had gone.
#[tokio::test(start_paused = true)]
async fn only_new_single_node_clients_are_refused_and_only_while_a_longer_list_is_in_use() {
    let deployment = Deployment::new();
    let single = deployment.connect(SERVICE, builder_with_nodes(&[0])).await;
    single.lock("any").await.unwrap().finish().await.unwrap();
    let later = async {
        sleep(MINUTE).await;
        deployment
            .connect(OTHER, builder_with_nodes(&[0, 1, 2]))
            .await
    };
    let ((), longer) =
        tokio::join!(biased; deployment.partition_temporarily(SERVICE, 0, MINUTE * 2), later);
    sleep(MINUTE).await;
    single.lock("any").await.unwrap().finish().await.unwrap();
    single.shutdown().await;

    let job = deployment.connect(JOB, builder_with_nodes(&[0])).await;
    assert_refused(&job, &NodeFailure::NodesLeftOut).await;
    sleep(MINUTE).await;
    longer.shutdown().await;
    job.lock("job").await.unwrap().finish().await.unwrap();
}

/// Regression test: between two cron jobs, a host that listed one of three nodes got locks.
#[tokio::test(start_paused = true)]
async fn a_part_of_an_idle_list_is_refused_until_the_nodes_forget_that_list() {
    let deployment = Deployment::new();
    deployment.run_job(&[0, 1, 2]).await;
    sleep(MINUTE * 60).await;
    let part = deployment.connect(OTHER, builder_with_nodes(&[0])).await;
    assert_refused(&part, &NodeFailure::NodesLeftOut).await;
    deployment.run_job(&[0, 1, 2]).await;
    sleep(MINUTE).await;
    assert_refused(&part, &NodeFailure::NodesLeftOut).await;

    let operator = builder_with_nodes(&[0]).read_only();
    let operator = deployment.connect(SERVICE, operator).await;
    operator.dangerous_forget_clients().await;
    part.lock("job").await.unwrap().finish().await.unwrap();
}

/// Pins a limit in `docs/safety.md`: only the record of the common node shows the other list.
#[tokio::test(start_paused = true)]
async fn conflicting_lists_miss_each_other_until_both_are_recorded_on_a_wiped_common_node() {
    let deployment = Deployment::new();
    // Ends the quarantine of the new nodes that only the other list has.
    deployment.run_job(&[0, 3, 4]).await;
    sleep(MINUTE * 2).await;
    let service = deployment
        .connect(SERVICE, builder_with_nodes(&[0, 1, 2]))
        .await;
    let held = service.lock("any").await.unwrap();
    deployment.restart_node(0, Data::Wiped);
    let mistaken = async {
        let other = deployment
            .connect(OTHER, builder_with_nodes(&[0, 3, 4]))
            .await;
        let second = other.try_lock("any").await;
        second.expect("a second holder").finish().await.unwrap();
        other
    };
    let cut_off = deployment.partition_temporarily(SERVICE, 0, Duration::from_secs(5));
    let ((), other) = tokio::join!(biased; cut_off, mistaken);

    // Allows for the service to reconnect, and for the other client's next observation.
    sleep(Duration::from_secs(5)).await;
    other.try_lock("free").await.optional().unwrap_err();
    sleep(MINUTE).await;
    assert_refused(&other, &NodeFailure::NodesInDispute).await;
    held.check().unwrap();
}
