//! Simulated membership changes: the node lists that clients use during a change, and the operator
//! who restarts the clients one by one, as docs/change-nodes.md describes.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use rand::RngExt as _;
use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;
use redlock_sim::Data;

use super::clients::{Client, LeaseLengths, World, connect_operator};
use super::fault_schedule::log_uniform_duration;
use super::locks::LOCK_KEYS;
use super::mistaken_lists::MisconfiguredClient;
use crate::config::RedlockBuilder;
use crate::protocol::ChangeProgress;
use crate::{ListInUse, NodeStatus, OtherClients, Redlock};

/// The share of seeds with a planned change of the node list.
const CHANGES_SHARE: f64 = 0.02;
/// The probability that nodes die and are replaced, in a run without a planned change of the node
/// list.
const REPLACEMENT_SHARE: f64 = 0.01;
/// Among the seeds whose node list never changes, the share in which one client has a wrong list.
const MISTAKE_SHARE: f64 = 0.03;
/// The maximum number of node restarts after dead nodes were replaced.
const RESTARTS_MAX: usize = 2;
/// How long a node is down when the operator restarts it.
const RESTART_DOWNTIME: Range<Duration> = Duration::from_millis(5)..Duration::from_secs(4);
/// The probability that a `Careful` change of the node list (the documented procedure) is later
/// reverted.
const REVERT_SHARE: f64 = 0.2;
/// The share of planned changes that use [`ChangeProcedure::Hurried`].
const HURRY_SHARE: f64 = 0.4;
/// The pause between client restarts is random, up to a limit. In a `Hurried` change, that limit is
/// at least this value. Shorter pauses would cause a connection storm.
const HURRIED_PAUSE_MAX_MS: u64 = 3_000;
/// How often the operator polls the status of the nodes.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The step of a membership change that a client is configured for. In phase 0 the client uses the
/// first node list, in phase 1 the first and the second, in phase 2 the second, in phase 3 the
/// second and the third, and so on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct MembershipPhase(usize);

impl MembershipPhase {
    pub(crate) const FIRST: Self = Self(0);
    const FIRST_CHANGE: Self = Self(1);

    fn is_joint(self) -> bool {
        !self.0.is_multiple_of(2)
    }
}

/// How the operator carries out a change of the node list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ChangeProcedure {
    /// The documented procedure. Clients first use both the old and the new node list. They drop
    /// the old list only after the change is done and no client uses only the old list.
    Careful,
    /// The operator restarts clients in any order: with the old node list, the new one, or both.
    /// The nodes must keep clients of different lists from holding a lock together. These restarts
    /// begin once the nodes have seen a client with both lists, and the documented procedure
    /// follows them. Such a seed has no faults that lose data, because a node that loses its data
    /// forgets the change.
    Hurried,
    /// The nodes that are missing from the new list die. The operator follows the documented
    /// procedure, and then restarts nodes without their data. No other fault loses data, because at
    /// least one node record has to remember the dead nodes: see docs/safety.md.
    Replacing,
}

/// The successive node lists of a run. Each list contains the addresses of its nodes.
pub(crate) struct NodeLists {
    lists: Vec<Vec<usize>>,
    pub(crate) procedure: ChangeProcedure,
    misconfigured_client: Option<MisconfiguredClient>,
}

impl NodeLists {
    /// Draws whether and how the node list changes, starting from `nodes` nodes. `random` is a
    /// separate generator, so that these draws do not affect seeds without a change.
    pub(crate) fn draw(random: &mut StdRng, nodes: usize) -> Self {
        let first: Vec<usize> = (0..nodes).collect();
        if !random.random_bool(CHANGES_SHARE) {
            return Self::draw_without_planned_change(random, first);
        }
        let operation = if random.random_bool(HURRY_SHARE) {
            ChangeProcedure::Hurried
        } else {
            ChangeProcedure::Careful
        };
        let others = match (random.random_range(0..4), nodes) {
            // Change the number of nodes.
            (0, 3) => 0..5,
            (0, _) => 2..5,
            // Replace a majority of the nodes.
            (1, _) => nodes / 2 + 1..nodes + nodes / 2 + 1,
            // Replace all nodes.
            (2, _) => nodes..2 * nodes,
            // Replace one node.
            (_, _) => 1..nodes + 1,
        };
        let mut lists = vec![first.clone(), others.collect()];
        if operation == ChangeProcedure::Careful && random.random_bool(REVERT_SHARE) {
            lists.push(first);
        }
        Self {
            lists,
            procedure: operation,
            misconfigured_client: None,
        }
    }

    /// Draws the lists for a seed without a planned change. Usually the list stays the same.
    /// Rarely, dead nodes are replaced or a misconfigured client connects.
    fn draw_without_planned_change(random: &mut StdRng, first: Vec<usize>) -> Self {
        if !random.random_bool(REPLACEMENT_SHARE) {
            let is_mistaken = random.random_bool(MISTAKE_SHARE);
            return Self {
                misconfigured_client: is_mistaken
                    .then(|| MisconfiguredClient::draw(random, first.len())),
                lists: vec![first],
                procedure: ChangeProcedure::Careful,
            };
        }
        let nodes = first.len();
        let dead = random.random_range(1..=nodes / 2);
        let shrinks = dead == 2 && random.random_bool(0.5);
        let new = if shrinks { 0 } else { dead };
        Self {
            lists: vec![first, (dead..nodes + new).collect()],
            procedure: ChangeProcedure::Replacing,
            misconfigured_client: None,
        }
    }

    /// Returns the addresses of the nodes that die.
    fn dead_addresses(&self) -> Range<usize> {
        match self.procedure {
            ChangeProcedure::Replacing => 0..self.lists[1][0],
            ChangeProcedure::Careful | ChangeProcedure::Hurried => 0..0,
        }
    }

    pub(crate) fn has_change(&self) -> bool {
        self.lists.len() > 1
    }

    /// Returns the number of addresses across all lists, including the misconfigured one.
    pub(crate) fn address_count(&self) -> usize {
        let mistaken = self
            .misconfigured_client
            .as_ref()
            .map(MisconfiguredClient::list);
        let addresses = self.lists.iter().chain(mistaken).flatten();
        addresses.max().map_or(0, |last| last + 1)
    }

    /// Returns the largest number of nodes that is a minority of every list.
    pub(crate) fn minority_size(&self) -> usize {
        self.lists
            .iter()
            .map(|list| (list.len() - 1) / 2)
            .min()
            .unwrap_or(0)
    }

    /// Draws how much longer the fault phase lasts in a run that changes its node list. The extra
    /// time lets most of the change happen under faults.
    pub(crate) fn draw_extra_fault_time(
        &self,
        random: &mut StdRng,
        lease_lengths: &LeaseLengths,
    ) -> Duration {
        if !self.has_change() {
            return Duration::ZERO;
        }
        log_uniform_duration(
            random,
            &(lease_lengths.longest_max_ttl() / 2..lease_lengths.longest_max_ttl() * 3),
        )
    }

    pub(crate) fn last_phase(&self) -> MembershipPhase {
        MembershipPhase(2 * (self.lists.len() - 1))
    }

    /// Returns the addresses that are not on the first list.
    pub(crate) fn initially_unused_addresses(&self) -> impl Iterator<Item = usize> {
        (0..self.address_count()).filter(|address| !self.lists[0].contains(address))
    }

    pub(crate) fn client_builder(&self, phase: MembershipPhase) -> RedlockBuilder {
        let builder = Redlock::builder().nodes(node_urls(&self.lists[phase.0 / 2]));
        if phase.is_joint() {
            builder.next_nodes(node_urls(&self.lists[phase.0 / 2 + 1]))
        } else {
            builder
        }
    }

    /// Formats the node lists of `phase` for the log.
    pub(crate) fn describe_phase(&self, phase: MembershipPhase) -> String {
        let present = format!("{:?}", self.lists[phase.0 / 2]);
        if phase.is_joint() {
            format!("{present} > {:?}", self.lists[phase.0 / 2 + 1])
        } else {
            present
        }
    }

    /// Returns whether `condition` holds for a majority of each node list of `phase`.
    fn majority_of_each_list_satisfies(
        &self,
        phase: MembershipPhase,
        nodes: &[NodeStatus],
        condition: impl Fn(&NodeStatus) -> bool,
    ) -> bool {
        let satisfies = |address: &&usize| {
            let name = format!("n{address}:6379");
            nodes
                .iter()
                .any(|node| node.name() == name && condition(node))
        };
        let lists = &self.lists[phase.0 / 2..=phase.0.div_ceil(2)];
        lists
            .iter()
            .all(|list| list.iter().filter(satisfies).count() > list.len() / 2)
    }
}

pub(crate) fn node_urls(addresses: &[usize]) -> Vec<String> {
    let urls = addresses
        .iter()
        .map(|address| format!("redis://n{address}"));
    urls.collect()
}

/// Restarts the server at an address without its data.
pub(crate) async fn restart_without_data(world: &World, address: usize, random: &mut StdRng) {
    let text = format!("the operator restarts node {address} without its data");
    world
        .oracle
        .record_fault("restarted by the operator, wiped", &text);
    let server = world.network.server_at(address);
    server.crash();
    tokio::time::sleep(log_uniform_duration(random, &RESTART_DOWNTIME)).await;
    server.restart(Data::Wiped);
}

/// Which nodes have to report that a change is done.
#[derive(Clone, Copy, PartialEq, Eq)]
enum RequiredNodes {
    /// All reachable nodes, which must include a majority of each list.
    Reachable,
    /// All nodes except the dead ones.
    All,
}

/// The simulated operator, who restarts clients and nodes to change the node list.
pub(crate) struct Operator {
    world: Arc<World>,
    clients: Vec<Arc<Client>>,
    random: StdRng,
    /// The maximum pause between two client restarts.
    pause_max_ms: u64,
}

impl Operator {
    pub(crate) fn new(world: Arc<World>, clients: Vec<Arc<Client>>, mut random: StdRng) -> Self {
        let pause = [100, 1_000, 4_000][random.random_range(0..3)];
        Self {
            world,
            clients,
            random,
            pause_max_ms: pause,
        }
    }

    /// Carries out all changes of the node list, or runs the misconfigured client.
    pub(crate) async fn run(mut self) {
        let world = Arc::clone(&self.world);
        let last = world.node_lists.last_phase();
        if last != MembershipPhase::FIRST {
            let first = log_uniform_duration(
                &mut self.random,
                &(Duration::from_millis(100)..world.faults_end),
            );
            tokio::time::sleep(first / 2).await;
            match world.node_lists.procedure {
                ChangeProcedure::Careful => {}
                ChangeProcedure::Hurried => self.restart_clients_in_random_phases().await,
                ChangeProcedure::Replacing => self.kill_nodes_to_be_replaced().await,
            }
            for phase in (1..=last.0).map(MembershipPhase) {
                self.move_clients_to_phase(phase).await;
            }
            // Wait until every node reports the change as done. A node that missed the end of the
            // change would not vote for clients that use only the new node list.
            self.wait_until_change_is_done(MembershipPhase(last.0 - 1), RequiredNodes::All)
                .await;
        }
        if world.node_lists.procedure == ChangeProcedure::Replacing {
            for _ in 0..self.random.random_range(1..=RESTARTS_MAX) {
                self.restart_random_node_without_data(&world.node_lists.lists[1])
                    .await;
            }
        }
        let stable_since = match &world.node_lists.misconfigured_client {
            Some(mistake) => {
                let machine = self.clients.len();
                mistake.run(&world, machine, &mut self.random).await
            }
            None => world.network.time().now(),
        };
        world.membership_stable_since.set(Some(stable_since));
    }

    /// Kills the nodes that are to be replaced. First waits until every node record has the ids of
    /// all nodes on the list. In some seeds, another node restarts before the change begins.
    async fn kill_nodes_to_be_replaced(&mut self) {
        let world = Arc::clone(&self.world);
        let node_lists = &world.node_lists;
        let first = connect_operator(
            &world,
            self.clients.len(),
            node_lists.client_builder(MembershipPhase::FIRST),
        )
        .await;
        let has_recorded_list = |node: &NodeStatus| *node.other_clients() == OtherClients::Same;
        while !first.nodes().iter().all(has_recorded_list) {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        first.shutdown().await;
        for address in node_lists.dead_addresses() {
            let text = format!("node {address} dies");
            world.oracle.record_fault("node died", &text);
            let server = world.network.server_at(address);
            // A dead server receives no releases, so the oracle must tolerate its lock keys.
            let holders = LOCK_KEYS.iter().flat_map(|key| server.holder_tokens(key));
            holders.for_each(|holder| world.oracle.tolerate_leftover_key(holder));
            server.crash();
        }
        if self.random.random_bool(0.3) {
            self.restart_random_node_without_data(
                &node_lists.lists[0][node_lists.dead_addresses().end..],
            )
            .await;
        }
    }

    /// Pauses, and then restarts a random node of `addresses` without its data.
    async fn restart_random_node_without_data(&mut self, addresses: &[usize]) {
        let longest = self.world.lease_lengths.longest_max_ttl();
        tokio::time::sleep(log_uniform_duration(
            &mut self.random,
            &(longest / 20..longest * 2),
        ))
        .await;
        let address = addresses[self.random.random_range(0..addresses.len())];
        restart_without_data(&self.world, address, &mut self.random).await;
    }

    /// Waits until the nodes have seen a client that uses both the old and the new node list. Then,
    /// until the faults end, restarts random clients with the old list, the new list, or both.
    async fn restart_clients_in_random_phases(&mut self) {
        let world = Arc::clone(&self.world);
        let (node_lists, time) = (&world.node_lists, world.network.time());
        let both = connect_operator(
            &world,
            self.clients.len(),
            node_lists.client_builder(MembershipPhase::FIRST_CHANGE),
        )
        .await;
        let has_recorded_list = |node: &NodeStatus| node.lists().iter().any(|list| list.is_ours);
        while !node_lists.majority_of_each_list_satisfies(
            MembershipPhase::FIRST_CHANGE,
            &both.nodes(),
            has_recorded_list,
        ) && time.now() < world.faults_end
        {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        both.shutdown().await;
        self.pause_max_ms = self.pause_max_ms.max(HURRIED_PAUSE_MAX_MS);
        while time.now() < world.faults_end {
            let client = self.random.random_range(0..self.clients.len());
            let phase = MembershipPhase(self.random.random_range(0..=node_lists.last_phase().0));
            self.restart_client(client, phase, "in a hurry").await;
        }
    }

    /// Restarts all clients with the node lists of `phase`. If that phase completes a change, first
    /// waits until the nodes report the change as done.
    async fn move_clients_to_phase(&mut self, phase: MembershipPhase) {
        if !phase.is_joint() {
            self.wait_until_change_is_done(MembershipPhase(phase.0 - 1), RequiredNodes::Reachable)
                .await;
        }
        let mut order: Vec<_> = (0..self.clients.len()).collect();
        order.shuffle(&mut self.random);
        for client in order {
            self.restart_client(client, phase, "in turn").await;
            if self.random.random_bool(0.5) {
                self.clients[client].wait_until_in_phase(phase).await;
            }
        }
        for client in &self.clients {
            client.wait_until_in_phase(phase).await;
        }
        if !phase.is_joint() {
            self.world
                .oracle
                .record_fault("node list changed", "all clients name the next list alone");
        }
    }

    async fn restart_client(&mut self, client: usize, phase: MembershipPhase, how: &str) {
        let pause = self.random.random_range(0..self.pause_max_ms);
        tokio::time::sleep(Duration::from_millis(pause)).await;
        let World {
            node_lists, oracle, ..
        } = &*self.world;
        let named = node_lists.describe_phase(phase);
        let text = format!("client {client} is to name {named}, {how}");
        let client = &self.clients[client];
        client.set_next_phase(phase);
        if self.random.random_bool(0.5) {
            oracle.record_fault("client killed to name other nodes", &text);
            client.kill();
        } else {
            oracle.record_fault("client asked to end to name other nodes", &text);
            client.request_shutdown();
        }
    }

    /// Waits until the nodes report that the change is done, as `redlock members` does.
    async fn wait_until_change_is_done(&self, phase: MembershipPhase, which: RequiredNodes) {
        let World {
            oracle, node_lists, ..
        } = &*self.world;
        let time = self.world.network.time();
        let redlock = connect_operator(
            &self.world,
            self.clients.len(),
            node_lists.client_builder(phase),
        )
        .await;
        let limit = time.now().max(self.world.faults_end) + self.world.lease_lengths.recovery_max;
        let change = node_lists.describe_phase(phase);
        let is_done = |list: &ListInUse| list.progress == Some(ChangeProgress::Done);
        let is_under_way = |list: &ListInUse| {
            list.may_hold_locks && list.progress.is_some() && !list.is_ours && !is_done(list)
        };
        let reports_done = |node: &NodeStatus| {
            let lists = node.lists();
            let is_ours_done = lists.iter().any(|list| list.is_ours && is_done(list));
            is_ours_done && !lists.iter().any(is_under_way)
        };
        loop {
            let nodes = redlock.nodes();
            let is_enough = match which {
                RequiredNodes::Reachable => {
                    nodes
                        .iter()
                        .all(|node| !node.is_connected() || reports_done(node))
                        && node_lists.majority_of_each_list_satisfies(phase, &nodes, reports_done)
                }
                // The dead nodes are at the start of the list.
                RequiredNodes::All => nodes[node_lists.dead_addresses().end..]
                    .iter()
                    .all(reports_done),
            };
            if is_enough {
                oracle.log(&format!("the operator: the change {change} is done"));
                break;
            }
            if time.now() > limit {
                oracle.report_violation(&format!("the change {change} does not end"));
                break;
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        redlock.shutdown().await;
    }
}
