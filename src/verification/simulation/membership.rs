//! Simulated membership changes: the node lists that clients use during a change, and the operator
//! who restarts the clients one by one, as docs/nodes.md describes.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use rand::RngExt as _;
use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;
use redlock_sim::Data;

use super::clients::{Client, LeaseLengths, World, operator};
use super::faults::any_length;
use super::locks::KEYS;
use super::mistaken_lists::MisconfiguredClient;
use crate::config::RedlockBuilder;
use crate::protocol::ChangeProgress;
use crate::{ListInUse, NodeStatus, OtherClients, Redlock};

/// How often the node list changes.
const CHANGES_SHARE: f64 = 0.02;
/// How often, among the other seeds, nodes die and the list changes to one without them.
const REPLACEMENT_SHARE: f64 = 0.01;
/// How often, among the seeds without a change, a client has a mistaken list.
const MISTAKE_SHARE: f64 = 0.03;
/// How many nodes restart at most after dead ones were replaced.
const RESTARTS_MAX: usize = 2;
/// How long a node is down when the operator restarts it.
const DOWN: Range<Duration> = Duration::from_millis(5)..Duration::from_secs(4);
/// How often a change is changed back afterwards.
const BACK_SHARE: f64 = 0.2;
/// How often the operator is in a hurry.
const HURRY_SHARE: f64 = 0.4;
/// The pause of a hurried operator is drawn up to this many milliseconds: shorter ones make a storm
/// of connections.
const HURRIED_PAUSE: u64 = 3_000;
/// How often the operator looks at the nodes.
const LOOK_EVERY: Duration = Duration::from_millis(250);

/// What a client names: the first list, the first and the second one, the second one, the second
/// and the third one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct MembershipPhase(usize);

impl MembershipPhase {
    pub(super) const FIRST: Self = Self(0);
    const FIRST_CHANGE: Self = Self(1);

    fn is_change(self) -> bool {
        !self.0.is_multiple_of(2)
    }
}

/// How the operator goes about it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Operation {
    /// By the book: clients name the next list alone when no client of the former one is left, and
    /// the change is done.
    Careful,
    /// At first clients are restarted with either list, or with both, again and again, after the
    /// nodes have met a client of both. From then on the nodes have to keep clients of the one list
    /// and of the other apart, so that no data is lost in such a seed: a node that loses its data
    /// forgets the change.
    Hurried,
    /// By the book, after the nodes that the next list lacks have died; then nodes restart without
    /// data. No other fault loses data, because some record has to remember the dead nodes: see
    /// docs/safety.md.
    Replacing,
}

/// The lists of nodes that clients change to, each by the addresses of its nodes.
pub(super) struct NodeLists {
    lists: Vec<Vec<usize>>,
    pub(super) operation: Operation,
    mistake: Option<MisconfiguredClient>,
}

impl NodeLists {
    /// Draws whether and how the node list changes, for a seed of so many nodes. The numbers are of
    /// a generator of its own, so that seeds without a change stay as they are.
    pub(super) fn draw(random: &mut StdRng, nodes: usize) -> Self {
        let first: Vec<usize> = (0..nodes).collect();
        if !random.random_bool(CHANGES_SHARE) {
            return Self::draw_unplanned(random, first);
        }
        let operation = if random.random_bool(HURRY_SHARE) {
            Operation::Hurried
        } else {
            Operation::Careful
        };
        let others = match (random.random_range(0..4), nodes) {
            // Another size.
            (0, 3) => 0..5,
            (0, _) => 2..5,
            // Some of the nodes.
            (1, _) => nodes / 2 + 1..nodes + nodes / 2 + 1,
            // All nodes.
            (2, _) => nodes..2 * nodes,
            // One node.
            (_, _) => 1..nodes + 1,
        };
        let mut lists = vec![first.clone(), others.collect()];
        if operation == Operation::Careful && random.random_bool(BACK_SHARE) {
            lists.push(first);
        }
        Self {
            lists,
            operation,
            mistake: None,
        }
    }

    /// Draws what happens to a list that the operator did not mean to change: mostly nothing.
    fn draw_unplanned(random: &mut StdRng, first: Vec<usize>) -> Self {
        if !random.random_bool(REPLACEMENT_SHARE) {
            let is_mistaken = random.random_bool(MISTAKE_SHARE);
            return Self {
                mistake: is_mistaken.then(|| MisconfiguredClient::draw(random, first.len())),
                lists: vec![first],
                operation: Operation::Careful,
            };
        }
        let nodes = first.len();
        let dead = random.random_range(1..=nodes / 2);
        let shrinks = dead == 2 && random.random_bool(0.5);
        let new = if shrinks { 0 } else { dead };
        Self {
            lists: vec![first, (dead..nodes + new).collect()],
            operation: Operation::Replacing,
            mistake: None,
        }
    }

    /// The addresses of the nodes that die.
    fn dead(&self) -> Range<usize> {
        match self.operation {
            Operation::Replacing => 0..self.lists[1][0],
            Operation::Careful | Operation::Hurried => 0..0,
        }
    }

    pub(super) fn has_change(&self) -> bool {
        self.lists.len() > 1
    }

    /// The number of addresses on all lists.
    pub(super) fn addresses(&self) -> usize {
        let mistaken = self.mistake.as_ref().map(MisconfiguredClient::list);
        let addresses = self.lists.iter().chain(mistaken).flatten();
        addresses.max().map_or(0, |last| last + 1)
    }

    /// The number of nodes that are no majority of any list.
    pub(super) fn minority(&self) -> usize {
        self.lists
            .iter()
            .map(|list| (list.len() - 1) / 2)
            .min()
            .unwrap_or(0)
    }

    /// How much longer faults happen than without a change, so that most of it is under faults.
    pub(super) fn prolongs(&self, random: &mut StdRng, scale: &LeaseLengths) -> Duration {
        if !self.has_change() {
            return Duration::ZERO;
        }
        any_length(random, &(scale.longest() / 2..scale.longest() * 3))
    }

    pub(super) fn last(&self) -> MembershipPhase {
        MembershipPhase(2 * (self.lists.len() - 1))
    }

    /// The nodes that no client names at first.
    pub(super) fn later(&self) -> impl Iterator<Item = usize> {
        (0..self.addresses()).filter(|address| !self.lists[0].contains(address))
    }

    pub(super) fn builder(&self, naming: MembershipPhase) -> RedlockBuilder {
        let builder = Redlock::builder().nodes(urls(&self.lists[naming.0 / 2]));
        if naming.is_change() {
            builder.next_nodes(urls(&self.lists[naming.0 / 2 + 1]))
        } else {
            builder
        }
    }

    /// What a client names, for the log.
    pub(super) fn text(&self, naming: MembershipPhase) -> String {
        let present = format!("{:?}", self.lists[naming.0 / 2]);
        if naming.is_change() {
            format!("{present} > {:?}", self.lists[naming.0 / 2 + 1])
        } else {
            present
        }
    }

    /// Whether enough nodes of each list that these clients name are among those that answer
    /// `is_so`.
    fn enough(
        &self,
        naming: MembershipPhase,
        nodes: &[NodeStatus],
        is_so: impl Fn(&NodeStatus) -> bool,
    ) -> bool {
        let so = |address: &&usize| {
            let name = format!("n{address}:6379");
            nodes.iter().any(|node| node.name() == name && is_so(node))
        };
        let lists = &self.lists[naming.0 / 2..=naming.0.div_ceil(2)];
        lists
            .iter()
            .all(|list| list.iter().filter(so).count() > list.len() / 2)
    }
}

pub(super) fn urls(addresses: &[usize]) -> Vec<String> {
    let urls = addresses
        .iter()
        .map(|address| format!("redis://n{address}"));
    urls.collect()
}

/// Restarts the server at an address without its data.
pub(super) async fn restart_empty(world: &World, address: usize, random: &mut StdRng) {
    let text = format!("the operator restarts node {address} without its data");
    world
        .oracle
        .handle_fault("restarted by the operator, wiped", &text);
    let server = world.internet.server_at(address);
    server.crash();
    tokio::time::sleep(any_length(random, &DOWN)).await;
    server.restart(Data::Wiped);
}

/// Which nodes have to know that a change is done.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Nodes {
    /// Those that can be reached, if they are enough.
    Reached,
    /// All but the dead ones.
    All,
}

/// Whoever restarts the clients.
pub(super) struct Operator {
    world: Arc<World>,
    clients: Vec<Arc<Client>>,
    random: StdRng,
    /// How far apart restarts are at most, in milliseconds.
    pause: u64,
}

impl Operator {
    pub(super) fn new(world: Arc<World>, clients: Vec<Arc<Client>>, mut random: StdRng) -> Self {
        let pause = [100, 1_000, 4_000][random.random_range(0..3)];
        Self {
            world,
            clients,
            random,
            pause,
        }
    }

    /// Changes the list to the last one, or runs the mistaken client.
    pub(super) async fn work(mut self) {
        let world = Arc::clone(&self.world);
        let last = world.members.last();
        if last != MembershipPhase::FIRST {
            let first = any_length(
                &mut self.random,
                &(Duration::from_millis(100)..world.faults_end),
            );
            tokio::time::sleep(first / 2).await;
            match world.members.operation {
                Operation::Careful => {}
                Operation::Hurried => self.hurry().await,
                Operation::Replacing => self.lose_nodes().await,
            }
            for naming in (1..=last.0).map(MembershipPhase) {
                self.change_to(naming).await;
            }
            // A node that was not there when the change was done gives clients of the next list
            // alone no vote.
            self.until_done(MembershipPhase(last.0 - 1), Nodes::All)
                .await;
        }
        if world.members.operation == Operation::Replacing {
            for _ in 0..self.random.random_range(1..=RESTARTS_MAX) {
                self.restart_node(&world.members.lists[1]).await;
            }
        }
        if let Some(mistake) = &world.members.mistake {
            mistake
                .play(&world, self.clients.len(), &mut self.random)
                .await;
        }
        world.unchanged_since.set(Some(world.internet.time().now()));
    }

    /// Kills the nodes that are to be replaced, once all nodes have recorded the complete list. In
    /// some seeds another node restarts before the change begins.
    async fn lose_nodes(&mut self) {
        let world = Arc::clone(&self.world);
        let members = &world.members;
        let first = operator(
            &world,
            self.clients.len(),
            members.builder(MembershipPhase::FIRST),
        )
        .await;
        let is_told = |node: &NodeStatus| *node.other_clients() == OtherClients::Same;
        while !first.nodes().iter().all(is_told) {
            tokio::time::sleep(LOOK_EVERY).await;
        }
        first.shutdown().await;
        for address in members.dead() {
            let text = format!("node {address} dies");
            world.oracle.handle_fault("node died", &text);
            let server = world.internet.server_at(address);
            // No release reaches these keys.
            let holders = KEYS.iter().flat_map(|key| server.holders(key));
            holders.for_each(|holder| world.oracle.excuse(holder));
            server.crash();
        }
        if self.random.random_bool(0.3) {
            self.restart_node(&members.lists[0][members.dead().end..])
                .await;
        }
    }

    /// Restarts one of these nodes without its data, after a pause.
    async fn restart_node(&mut self, addresses: &[usize]) {
        let longest = self.world.scale.longest();
        tokio::time::sleep(any_length(&mut self.random, &(longest / 20..longest * 2))).await;
        let address = addresses[self.random.random_range(0..addresses.len())];
        restart_empty(&self.world, address, &mut self.random).await;
    }

    /// Restarts clients with any lists.
    async fn hurry(&mut self) {
        let world = Arc::clone(&self.world);
        let (members, time) = (&world.members, world.internet.time());
        let both = operator(
            &world,
            self.clients.len(),
            members.builder(MembershipPhase::FIRST_CHANGE),
        )
        .await;
        let is_told = |node: &NodeStatus| node.lists().iter().any(|list| list.is_ours);
        while !members.enough(MembershipPhase::FIRST_CHANGE, &both.nodes(), is_told)
            && time.now() < world.faults_end
        {
            tokio::time::sleep(LOOK_EVERY).await;
        }
        both.shutdown().await;
        self.pause = self.pause.max(HURRIED_PAUSE);
        while time.now() < world.faults_end {
            let client = self.random.random_range(0..self.clients.len());
            let naming = MembershipPhase(self.random.random_range(0..=members.last().0));
            self.restart(client, naming, "in a hurry").await;
        }
    }

    /// Restarts all clients, once the time for that has come.
    async fn change_to(&mut self, naming: MembershipPhase) {
        if !naming.is_change() {
            self.until_done(MembershipPhase(naming.0 - 1), Nodes::Reached)
                .await;
        }
        let mut order: Vec<_> = (0..self.clients.len()).collect();
        order.shuffle(&mut self.random);
        for client in order {
            self.restart(client, naming, "in turn").await;
            if self.random.random_bool(0.5) {
                self.clients[client].until_it_names(naming).await;
            }
        }
        for client in &self.clients {
            client.until_it_names(naming).await;
        }
        if !naming.is_change() {
            self.world
                .oracle
                .handle_fault("node list changed", "all clients name the next list alone");
        }
    }

    async fn restart(&mut self, client: usize, naming: MembershipPhase, how: &str) {
        let pause = self.random.random_range(0..self.pause);
        tokio::time::sleep(Duration::from_millis(pause)).await;
        let World {
            members, oracle, ..
        } = &*self.world;
        let named = members.text(naming);
        let text = format!("client {client} is to name {named}, {how}");
        let client = &self.clients[client];
        client.prepare(naming);
        if self.random.random_bool(0.5) {
            oracle.handle_fault("client killed to name other nodes", &text);
            client.kill();
        } else {
            oracle.handle_fault("client asked to end to name other nodes", &text);
            client.ask_to_end();
        }
    }

    /// Waits until the nodes say that the change is done, as `redlock members` does.
    async fn until_done(&self, naming: MembershipPhase, which: Nodes) {
        let World {
            oracle, members, ..
        } = &*self.world;
        let time = self.world.internet.time();
        let redlock = operator(&self.world, self.clients.len(), members.builder(naming)).await;
        let limit = time.now().max(self.world.faults_end) + self.world.scale.patience;
        let change = members.text(naming);
        let is_done = |list: &ListInUse| list.progress == Some(ChangeProgress::Done);
        let is_under_way = |list: &ListInUse| {
            list.may_hold_locks && list.progress.is_some() && !list.is_ours && !is_done(list)
        };
        let ours = |node: &NodeStatus| {
            let lists = node.lists();
            let is_ours_done = lists.iter().any(|list| list.is_ours && is_done(list));
            is_ours_done && !lists.iter().any(is_under_way)
        };
        loop {
            let nodes = redlock.nodes();
            let is_enough = match which {
                Nodes::Reached => {
                    nodes.iter().all(|node| !node.is_connected() || ours(node))
                        && members.enough(naming, &nodes, ours)
                }
                // The dead nodes come first.
                Nodes::All => nodes[members.dead().end..].iter().all(ours),
            };
            if is_enough {
                oracle.note(&format!("the operator: the change {change} is done"));
                break;
            }
            if time.now() > limit {
                oracle.violation(&format!("the change {change} does not end"));
                break;
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
        redlock.shutdown().await;
    }
}
