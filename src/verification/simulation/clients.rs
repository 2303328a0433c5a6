//! The simulated clients. Each client runs one process after another, until a process survives to
//! the end of the run.

use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use rand::RngExt as _;
use rand::rngs::StdRng;

use super::clock::{ClientEnv, MachineClock};
use super::locks::KEYS;
use super::membership::{MembershipPhase, NodeLists};
use super::network::SimulatedNetwork;
use super::oracle::{Oracle, Process};
use super::quarantines;
use super::rate_limits::RateOracle;
use super::sockets::Sockets;
use super::stalled_waiters::Obstacle;
use super::workload::{Kinds, Session, calm, crowd, heal, obstructed, work};
use crate::Redlock;
use crate::config::RedlockBuilder;
use crate::lease::Coordinator;
use crate::protocol::NodeView;
use crate::types::Published;
use crate::verification::planted::{self, Fault};

/// How long after the end of the faults all of them are healed: some begin later than planned.
pub(super) const LAST_HEALED: Duration = Duration::from_millis(500);
/// How long connections need at most after the last fault before nothing is in the way any more.
const SETTLE: Duration = Duration::from_secs(6);
/// For how long a key may be there that belongs to nobody: a release is repeated every 8 s.
const STRAY_MAX: Duration = Duration::from_secs(10);
/// How much later than the first a process may come.
const LATEST: Duration = Duration::from_secs(5);
/// How often a spare server was declared new, too.
const SPARE_DECLARED_SHARE: f64 = 0.5;
/// For how long the processes of a client live that runs short jobs, and how soon the next one
/// comes.
const JOB_LASTS: Range<u64> = 50..1000;
const NEXT_JOB: Range<u64> = 10..1000;

/// What all clients share.
pub(super) struct World {
    pub(super) internet: Arc<SimulatedNetwork>,
    pub(super) oracle: Arc<Oracle>,
    pub(super) storms: Arc<RateOracle>,
    pub(super) scale: LeaseLengths,
    pub(super) faults_end: Duration,
    pub(super) kinds: Kinds,
    /// Whether there is a calm phase.
    pub(super) ends_calmly: bool,
    /// What is in the way of waiters after the calm phase.
    pub(super) obstacle: Option<Obstacle>,
    pub(super) all: ClientBarrier,
    pub(super) members: NodeLists,
    /// Whether all nodes are addresses of this machine.
    pub(super) are_here: bool,
    /// For the locks that nobody renews, in runs that have some.
    pub(super) left_seed: Option<u64>,
    /// Since when the node list does not change any more.
    pub(super) unchanged_since: Published<Option<Duration>>,
}

/// Where all clients wait for one another, again and again.
pub(super) struct ClientBarrier {
    clients: usize,
    arrived: Published<usize>,
}

/// Whether a client is the last to arrive.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Arrival {
    Early,
    Last,
}

impl ClientBarrier {
    pub(super) fn new(clients: usize) -> Self {
        Self {
            clients,
            arrived: Published::new(0),
        }
    }

    async fn wait(&self) -> Arrival {
        let mut arrived = 0_usize;
        self.arrived.change(|all| {
            *all += 1;
            arrived = *all;
        });
        if arrived.is_multiple_of(self.clients) {
            return Arrival::Last;
        }
        self.arrived
            .wait_for(|now| *now >= arrived.next_multiple_of(self.clients))
            .await;
        Arrival::Early
    }
}

/// The lengths of leases in a run. Long ones show what is left behind; short ones find more in the
/// same time.
#[derive(Clone, Debug)]
pub(super) struct LeaseLengths {
    /// In milliseconds, as are all of these.
    pub(super) shortest_ttl: u64,
    pub(super) max_ttls: [u64; 3],
    /// How often a client has another `max_ttl` than the first.
    pub(super) differ: f64,
    pub(super) longer: LongerLeaseTiming,
    pub(super) longest_hold: u64,
    /// How often a lock is taken for as long as it may be, and neither renewed nor released.
    pub(super) to_the_end: f64,
    /// How long after all is healed every client has had each lock: a minute, and more where the
    /// locks of killed processes last long.
    pub(super) patience: Duration,
    pub(super) faults_end: Range<Duration>,
    /// How far apart observations are at most; see [`WorldSize`](super::faults::WorldSize).
    pub(super) observed: Duration,
}

/// When processes come that have longer leases than the first.
#[derive(Clone, Copy, Debug)]
pub(super) enum LongerLeaseTiming {
    FromTheStart,
    /// Only processes that start later. Those that know the nodes already have to learn of them.
    Later,
}

impl LeaseLengths {
    /// What every client may ask for.
    pub(super) fn shortest_max_ttl(&self) -> u64 {
        self.max_ttls.into_iter().min().unwrap_or(self.shortest_ttl)
    }

    pub(super) fn longest(&self) -> Duration {
        Duration::from_millis(self.max_ttls.into_iter().max().unwrap_or(self.shortest_ttl))
    }
}

/// A client: the machine that it runs on, and how faults reach its present process.
pub(super) struct Client {
    index: usize,
    /// Whether one process follows the other, as in a crontab, until the faults are over.
    runs_jobs: bool,
    ambient: Arc<ClientEnv>,
    sockets: Mutex<Option<Sockets>>,
    kills: Published<u64>,
    sendings: Arc<Published<u64>>,
    /// How often its process was asked to end.
    requests: Published<u64>,
    /// What its next process is to name.
    wanted: Mutex<MembershipPhase>,
    /// What its present process names.
    names: Published<Option<MembershipPhase>>,
}

/// How a process ends.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ProcessExit {
    Killed,
    /// It gives up what it holds, and shuts down.
    Asked,
    WithTheRun,
}

impl Client {
    pub(super) fn new(index: usize, runs_jobs: bool, ambient: Arc<ClientEnv>) -> Arc<Self> {
        Arc::new(Self {
            index,
            runs_jobs,
            ambient,
            sockets: Mutex::new(None),
            kills: Published::new(0),
            sendings: Arc::new(Published::new(0)),
            requests: Published::new(0),
            wanted: Mutex::new(MembershipPhase::FIRST),
            names: Published::new(None),
        })
    }

    /// Returns when the client sends something.
    pub(super) async fn sends(&self) {
        self.sendings.changed_since(self.sendings.version()).await;
    }

    pub(super) fn ambient(&self) -> &ClientEnv {
        &self.ambient
    }

    /// The connections of its present process, or its last one.
    pub(super) fn sockets(&self) -> Option<Sockets> {
        self.sockets.lock().unwrap().clone()
    }

    pub(super) fn kill(&self) {
        if let Some(sockets) = self.sockets() {
            sockets.kill();
        }
        self.kills.change(|kills| *kills += 1);
    }

    /// The next process is to name these nodes.
    pub(super) fn prepare(&self, naming: MembershipPhase) {
        *self.wanted.lock().unwrap() = naming;
    }

    /// Asks the process to end.
    pub(super) fn ask_to_end(&self) {
        self.requests.change(|requests| *requests += 1);
    }

    /// Returns when the present process names these nodes.
    pub(super) async fn until_it_names(&self, naming: MembershipPhase) {
        self.names.wait_for(|names| *names == Some(naming)).await;
    }

    pub(super) async fn live(self: Arc<Self>, world: Arc<World>, mut random: StdRng) {
        for number in 0.. {
            // Some come later than others, but not after the faults.
            let latest = world.faults_end.min(LATEST);
            let late = latest.mul_f64(random.random_range(0.0..1.0));
            let is_late = random.random_bool(0.5);
            let pause = if self.runs_jobs && number > 0 {
                Duration::from_millis(random.random_range(NEXT_JOB))
            } else if is_late {
                late
            } else {
                Duration::ZERO
            };
            tokio::time::sleep(pause).await;
            let process = Process {
                client: self.index,
                number,
                ambient: Arc::<ClientEnv>::clone(&self.ambient),
            };
            let sendings = Arc::clone(&self.sendings);
            let sockets = Sockets::new(&world.internet, &world.storms, self.index, sendings);
            *self.sockets.lock().unwrap() = Some(sockets.clone());
            // Read before the first step of the process, which a pause can delay.
            let (kills, requests) = (self.kills.version(), self.requests.version());
            let naming = *self.wanted.lock().unwrap();
            self.names.set(Some(naming));
            let run = self.run(&world, &process, naming, requests, &sockets, &mut random);
            let ending = tokio::select! {
                biased;
                () = self.kills.changed_since(kills) => ProcessExit::Killed,
                ending = self.ambient.work(run) => ending,
            };
            self.names.set(None);
            if ending == ProcessExit::WithTheRun {
                return;
            }
            world.oracle.handle_gone(&process);
        }
    }

    /// One process, until it is asked to end again or to the end of the run.
    async fn run(
        &self,
        world: &World,
        process: &Process,
        naming: MembershipPhase,
        requests: u64,
        sockets: &Sockets,
        random: &mut StdRng,
    ) -> ProcessExit {
        let World { oracle, scale, .. } = world;
        let time = world.internet.time();
        let others = match (process.number, scale.longer) {
            (0, LongerLeaseTiming::Later) => 2..3,
            (0, LongerLeaseTiming::FromTheStart) => 1..3,
            _ => 1..2,
        };
        let differs = random.random_bool(scale.differ);
        let length = if differs {
            random.random_range(others)
        } else {
            0
        };
        let max_ttl = scale.max_ttls[length];
        let ttl = random.random_range(scale.shortest_ttl..=max_ttl);
        let keep_alive = random.random_bool(0.6);
        let owner = process.owner();
        let builder = lengths(world.members.builder(naming), scale, max_ttl);
        let builder = weakened(builder).owner(owner.clone());
        let mut settings = builder.validate().expect("the settings are good");
        settings.all_nodes_local |= world.are_here;
        let ambient = Arc::<ClientEnv>::clone(&process.ambient);
        let redlock = settings.connect_via(ambient, sockets).await;
        oracle.note(&format!("{owner} is connected, max_ttl {max_ttl} ms"));
        let counted = StatsCollector { redlock, oracle };
        let redlock = &counted.redlock;
        let session = Session {
            world,
            process,
            redlock,
            naming,
            max_ttl,
            ttl,
            keep_alive,
        };
        let lasts = if self.runs_jobs {
            random.random_range(JOB_LASTS)
        } else {
            0
        };
        let lasts = Duration::from_millis(lasts);
        let is_job = self.runs_jobs && time.now() + lasts < world.faults_end;
        let working = async {
            work(&session, random).await;
            world.unchanged_since.wait_for(Option::is_some).await;
        };
        let ending = tokio::select! {
            biased;
            () = self.requests.changed_since(requests) => ProcessExit::Asked,
            () = tokio::time::sleep(lasts), if is_job => ProcessExit::Asked,
            () = working => ProcessExit::WithTheRun,
            never = quarantines::check(world, process, redlock) => match never {},
        };
        if ending == ProcessExit::WithTheRun {
            tokio::time::sleep_until(time.at(world.faults_end + LAST_HEALED)).await;
            // Others wait for their first lock until there is a quorum.
            if world.ends_calmly && random.random_bool(0.5) {
                until_all_vote(world, redlock).await;
            }
            heal(&session, random).await;
            if world.all.wait().await == Arrival::Last {
                settle(world).await;
            }
            // A long lease prolongs the quarantines of others, so that all have to be through with
            // theirs.
            if world.ends_calmly {
                until_all_vote(world, redlock).await;
            }
            if world.all.wait().await == Arrival::Last && world.ends_calmly {
                oracle.note("calm");
                oracle.begin_calm();
            }
            if world.ends_calmly {
                calm(&session, random).await;
                if world.kinds.are_mixed() {
                    world.all.wait().await;
                    crowd(&session, random).await;
                }
                if let Some(obstacle) = world.obstacle {
                    world.all.wait().await;
                    obstructed(&session, obstacle, world.all.wait(), random).await;
                }
            }
            world.all.wait().await;
        }
        counted.redlock.shutdown().await;
        ending
    }
}

/// The operator declares the nodes new, before anybody else has met them, and some of the spare
/// servers.
pub(super) async fn declare(world: &World, client: usize, random: &mut StdRng) {
    let internet = &world.internet;
    for spare in internet.addresses()..internet.servers().len() {
        if random.random_bool(SPARE_DECLARED_SHARE) {
            internet.lead(0, spare);
            declare_alone(world, client, 0).await;
            internet.lead(0, 0);
        }
    }
    for address in world.members.later() {
        declare_alone(world, client, address).await;
    }
    declare_all(world, client, world.members.builder(MembershipPhase::FIRST)).await;
}

async fn declare_alone(world: &World, client: usize, address: usize) {
    let builder = Redlock::builder().nodes([format!("redis://n{address}")]);
    declare_all(world, client, builder).await;
}

/// Declares the servers new that these addresses lead to.
async fn declare_all(world: &World, client: usize, builder: RedlockBuilder) {
    let redlock = operator(world, client, builder).await;
    let declared = redlock.dangerous_declare_new().await;
    world.oracle.note(&format!("the operator: {declared:?}"));
    redlock.shutdown().await;
}

/// A client of the operator, on a machine that nothing is wrong with.
pub(super) async fn operator(world: &World, client: usize, builder: RedlockBuilder) -> Redlock {
    let sendings = Arc::new(Published::new(0));
    let sockets = Sockets::new(&world.internet, &world.storms, client, sendings);
    let exact = MachineClock {
        rate: 1.0,
        wall_offset_micros: 0,
    };
    let time = world.internet.time();
    // Another client each time, which gives new nodes other ids.
    let ambient = ClientEnv::new(time, exact, time.now().as_nanos() as u64);
    let builder = lengths(builder, &world.scale, world.scale.max_ttls[0]);
    let settings = builder.validate().expect("the settings are good");
    settings.connect_via(ambient, &sockets).await
}

fn lengths(builder: RedlockBuilder, scale: &LeaseLengths, max_ttl: u64) -> RedlockBuilder {
    builder
        .ttl(Duration::from_millis(scale.shortest_ttl))
        .max_ttl(Duration::from_millis(max_ttl))
}

/// Plants the bugs that are settings.
fn weakened(builder: RedlockBuilder) -> RedlockBuilder {
    if planted::is(Fault::NoQuarantine) {
        builder.dangerous_no_restart_guard()
    } else if planted::is(Fault::NoClockGuard) {
        builder.dangerous_no_clock_guard()
    } else {
        builder
    }
}

/// Waits until nothing is in the way: each node answers and votes, none is avoided for being slow,
/// and its grants count at once. That takes hardly longer than the longest lease; the clock guard
/// may take two.
async fn until_all_vote(world: &World, redlock: &Redlock) {
    let time = world.internet.time();
    let limit = world.undisturbed() + world.scale.longest() + SETTLE;
    let Coordinator { nodes, queues, .. } = &*redlock.coordinator;
    let began = nodes.now();
    let has_answered = |node: &Option<NodeView>| {
        node.as_ref()
            .is_some_and(|node| began < node.reading.received)
    };
    let is_hindered = || {
        !nodes.tracker.node_views().iter().all(has_answered)
            || redlock.nodes().iter().any(|node| node.failure().is_some())
            || !queues.can_all_nodes_notify()
    };
    // A distance of clocks that was written down is heeded for longer than a lease, and its age is
    // told by a node's clock, which a failover may have set back by seconds (seed 25352).
    let may_heed_clocks = || {
        time.now() < limit + world.scale.longest()
            && nodes
                .tracker
                .clock_guard
                .clock_jumps
                .has_recent_jump(nodes.now())
    };
    while time.now() < limit && is_hindered() || may_heed_clocks() {
        tokio::time::sleep(Duration::from_millis(250)).await;
    }
}

/// Waits until the nodes have no locks any more, and keep no readers out. Nobody holds or waits for
/// any now, so that all of this is left over from processes that were killed.
async fn settle(world: &World) {
    let time = world.internet.time();
    let late = time.now() + STRAY_MAX;
    loop {
        let left = world.locks();
        let mut left_by = left.iter();
        let stray = left_by.find(|(.., owner)| !world.oracle.may_be_there(owner));
        if let Some((server, key, owner)) = stray
            && time.now() > late
        {
            let text = format!("server {server} has {key} of {owner}, which nobody holds");
            return world.oracle.violation(&text);
        }
        if left.is_empty() && !world.has_intents() {
            return;
        }
        tokio::time::sleep(Duration::from_millis(250)).await;
    }
}

impl World {
    /// When the last fault was healed, the node list was changed for the last time, and the last
    /// mistaken client had gone.
    pub(super) fn undisturbed(&self) -> Duration {
        self.unchanged_since
            .with(|since| since.unwrap_or_default().max(self.faults_end))
    }

    /// Whether a node keeps readers out for a writer.
    fn has_intents(&self) -> bool {
        let mut keys = self
            .internet
            .servers()
            .iter()
            .flat_map(|server| server.keys());
        keys.any(|key| key.starts_with("redlock-quorum:intent:"))
    }

    /// The locks on all servers: server, key and owner.
    pub(super) fn locks(&self) -> Vec<(usize, &'static str, String)> {
        let mut locks = Vec::new();
        for (i, server) in self.internet.servers().iter().enumerate() {
            for key in &*KEYS {
                let holders = server.holders(key).into_iter();
                locks.extend(holders.map(|holder| (i, key.as_str(), holder)));
            }
        }
        locks
    }
}

/// Adds to the sum what a client has counted, also when its process is killed.
struct StatsCollector<'a> {
    redlock: Redlock,
    oracle: &'a Oracle,
}

impl Drop for StatsCollector<'_> {
    fn drop(&mut self) {
        let nodes = self.redlock.stats().nodes;
        let renewals: u64 = nodes.iter().map(|node| node.renewals.granted).sum();
        let attempts = self.redlock.coordinator.nodes.counters.ended_attempts();
        self.oracle.with_outcome(|outcome| {
            outcome.count("renewals by a node", renewals);
            outcome.count("attempts", attempts);
        });
    }
}
