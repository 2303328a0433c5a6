//! A simulated client with a misconfigured node list: a subset of the nodes, or more nodes than the
//! other clients use. This client acquires no locks, because mutual exclusion with the other
//! clients is not guaranteed.

use std::ops::Range;
use std::time::Duration;

use rand::RngExt as _;
use rand::rngs::StdRng;
use tokio::time::{sleep, sleep_until};

use super::clients::{HEALING_DELAY_MAX, World, connect_operator};
use super::fault_schedule::log_uniform_duration;
use super::membership::{MembershipPhase, node_urls, restart_without_data};
use crate::internal::membership_of;
use crate::lock::Guard;
use crate::{ListInUse, NodeStatus, Redlock};

/// How long the misconfigured client stays connected, and how long it stays away.
const CONNECT_OR_PAUSE_TIME: Range<Duration> = Duration::from_millis(100)..Duration::from_secs(10);
/// The wait that the advice for a refused part of a node list asks for.
const WAIT_BEFORE_FORGET: Duration = Duration::from_secs(35);
/// How often the status of the nodes is polled.
const POLL_EVERY: Duration = Duration::from_millis(250);

/// A client with a wrong node list, and the time at which it runs.
pub(crate) struct MisconfiguredClient {
    list: Vec<usize>,
    timing: Timing,
}

#[derive(Clone, Copy)]
enum Timing {
    /// The client connects and disconnects during the faults, and may be the first client that the
    /// nodes see. The nodes may then refuse the correctly configured clients, but for at most a
    /// minute after this client has gone. If the nodes have never recorded their list, they need
    /// `redlock nodes forget` first.
    DuringFaults,
    /// The client connects after the faults, while the correct list is in use. Clients of the
    /// correct list must keep their votes.
    WhileLockIsHeld,
}

impl MisconfiguredClient {
    /// Draws a wrong list and a timing. The correct list consists of the first `nodes` addresses.
    pub(crate) fn draw(random: &mut StdRng, nodes: usize) -> Self {
        let length = if random.random_bool(0.5) {
            nodes - 2
        } else {
            nodes + 2
        };
        let timing = if random.random_bool(0.5) {
            Timing::DuringFaults
        } else {
            Timing::WhileLockIsHeld
        };
        Self {
            list: (0..length).collect(),
            timing,
        }
    }

    pub(crate) fn list(&self) -> &Vec<usize> {
        &self.list
    }

    /// Runs the misconfigured client until it has disconnected for the last time. Returns the time
    /// from which the correct clients must recover. `machine` is the index of the operator's machine.
    pub(crate) async fn run(&self, world: &World, machine: usize, random: &mut StdRng) -> Duration {
        let time = world.network.time();
        match self.timing {
            Timing::DuringFaults => {
                self.connect_and_disconnect_repeatedly(world, machine, random)
                    .await;
                let gone_at = time.now();
                let forgotten_at = forget_if_never_admitted(world, machine).await;
                forgotten_at.unwrap_or(gone_at)
            }
            Timing::WhileLockIsHeld => {
                self.connect_while_lock_is_held(world, machine, random)
                    .await;
                time.now()
            }
        }
    }

    async fn connect_and_disconnect_repeatedly(
        &self,
        world: &World,
        machine: usize,
        random: &mut StdRng,
    ) {
        let time = world.network.time();
        loop {
            if random.random_bool(0.5) {
                sleep(log_uniform_duration(random, &CONNECT_OR_PAUSE_TIME)).await;
            }
            let mistaken = self.connect(world, machine).await;
            sleep(log_uniform_duration(random, &CONNECT_OR_PAUSE_TIME)).await;
            mistaken.shutdown().await;
            world.oracle.log("the mistaken client has gone");
            if time.now() >= world.faults_end {
                return;
            }
        }
    }

    /// A service holds a lock, the misconfigured client connects, and a node restarts without data.
    /// The service must keep its lock, and a new client with the service's list must acquire
    /// another lock.
    async fn connect_while_lock_is_held(&self, world: &World, machine: usize, random: &mut StdRng) {
        let time = world.network.time();
        sleep_until(time.to_instant(world.faults_end + HEALING_DELAY_MAX)).await;
        let correct = || {
            connect_operator(
                world,
                machine,
                world.node_lists.client_builder(MembershipPhase::FIRST),
            )
        };
        let service = correct().await;
        let limit = time.now() + world.lease_lengths.recovery_max;
        let all_vote = || service.nodes().iter().all(|node| node.failure().is_none());
        while !all_vote() && time.now() < limit {
            sleep(POLL_EVERY).await;
        }
        let held = acquire_or_report_violation(world, &service, "service").await;
        sleep(world.lease_lengths.observation_window).await;

        let mistaken = self.connect(world, machine).await;
        sleep(log_uniform_duration(random, &CONNECT_OR_PAUSE_TIME)).await;
        let shared = self.list.len().min(service.nodes().len());
        restart_without_data(world, random.random_range(0..shared), random).await;
        sleep(
            log_uniform_duration(random, &CONNECT_OR_PAUSE_TIME)
                + world.lease_lengths.observation_window,
        )
        .await;

        let job = correct().await;
        drop(acquire_or_report_violation(world, &job, "job").await);
        if let Some(Err(loss)) = held.as_ref().map(Guard::check) {
            let text = format!("a list in use has lost its votes to a later one: {loss}");
            world.oracle.report_violation(&text);
        }
        drop(held);
        for client in [job, service, mistaken] {
            client.shutdown().await;
        }
    }

    async fn connect(&self, world: &World, machine: usize) -> Redlock {
        let text = format!("a mistaken client names {:?}", self.list);
        world.oracle.record_fault("mistaken node list", &text);
        connect_operator(
            world,
            machine,
            Redlock::builder().nodes(node_urls(&self.list)),
        )
        .await
    }
}

/// Follows the advice for the refusal, if the nodes know only a longer list than the correct one.
/// Returns when the records were cleared. Any other refusal must end by itself.
async fn forget_if_never_admitted(world: &World, machine: usize) -> Option<Duration> {
    let time = world.network.time();
    sleep_until(time.to_instant(world.faults_end + HEALING_DELAY_MAX)).await;
    let builder = world.node_lists.client_builder(MembershipPhase::FIRST);
    let operator = connect_operator(world, machine, builder.read_only()).await;
    let is_refused = || {
        let nodes = operator.nodes();
        let lists = || nodes.iter().flat_map(NodeStatus::lists);
        lists().any(|list| list.keeps_ours_out) && !lists().any(|list| shows_use(list, &nodes))
    };
    // The rule applies only to a client that has seen all its nodes.
    let limit = time.now() + world.lease_lengths.recovery_max;
    while !operator.nodes().iter().all(NodeStatus::is_connected) && time.now() < limit {
        sleep(POLL_EVERY).await;
    }
    if is_refused() {
        sleep(WAIT_BEFORE_FORGET).await;
    }
    let mut forgotten_at = None;
    if is_refused() {
        let text = "the operator clears the records";
        world.oracle.record_fault("records cleared", text);
        operator.dangerous_forget_clients().await;
        forgotten_at = Some(time.now());
    }
    operator.shutdown().await;
    forgotten_at
}

/// Whether `list` is the correct list, even if a minority of its `nodes` has got new ids since.
fn shows_use(list: &ListInUse, nodes: &[NodeStatus]) -> bool {
    let set = membership_of(list).present();
    let ids = nodes.iter().filter_map(NodeStatus::id);
    let known = ids.filter(|id| set.contains(id)).count();
    set.is_complete() && set.node_count() == nodes.len() && known * 2 > nodes.len()
}

/// Acquires an uncontended lock through a client with the correct list. A failure is reported as a
/// violation.
async fn acquire_or_report_violation(
    world: &World,
    redlock: &Redlock,
    name: &str,
) -> Option<Guard> {
    let ttl = Duration::from_millis(world.lease_lengths.max_ttls[0]);
    let locked = redlock
        .lock(name)
        .ttl(ttl)
        .max_wait(world.lease_lengths.recovery_max)
        .await;
    if let Err(error) = &locked {
        let text = format!("the {name} of the list in use got no lock: {error}");
        world.oracle.report_violation(&text);
    }
    locked.ok()
}
