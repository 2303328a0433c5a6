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

/// The time after `faults_end` by which all faults are healed. Some faults begin later than
/// planned, and therefore end later.
pub(super) const LAST_HEALED: Duration = Duration::from_millis(500);
/// The longest time that connections need to recover after the last fault.
const SETTLE: Duration = Duration::from_secs(6);
/// How long a key may remain that no client holds. A failed release is retried every 8 s.
const STRAY_MAX: Duration = Duration::from_secs(10);
/// The longest delay before a process starts.
const LATEST: Duration = Duration::from_secs(5);
/// The probability that the operator also declares a spare server new.
const SPARE_DECLARED_SHARE: f64 = 0.5;
/// The lifetime of each process of a client that runs short jobs.
const JOB_LASTS: Range<u64> = 50..1000;
/// The time between the end of one job and the start of the next.
const NEXT_JOB: Range<u64> = 10..1000;

/// The state and the parameters of a run that all clients share.
pub(super) struct World {
    pub(super) internet: Arc<SimulatedNetwork>,
    pub(super) oracle: Arc<Oracle>,
    pub(super) storms: Arc<RateOracle>,
    pub(super) scale: LeaseLengths,
    pub(super) faults_end: Duration,
    pub(super) kinds: Kinds,
    /// Whether the run ends with a calm phase, in which clients contend without faults.
    pub(super) ends_calmly: bool,
    /// The obstacle that blocks waiters after the calm phase, if the run has one.
    pub(super) obstacle: Option<Obstacle>,
    pub(super) all: ClientBarrier,
    pub(super) members: NodeLists,
    /// Whether all nodes have addresses on the client's own machine.
    pub(super) are_here: bool,
    /// The seed for the locks that are never renewed. `None` if the run has no such locks.
    pub(super) left_seed: Option<u64>,
    /// The time of the last change of the node list. `None` while further changes may follow.
    pub(super) unchanged_since: Published<Option<Duration>>,
}

/// A reusable barrier at which all clients wait for one another.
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

/// The lease lengths of a run, and the times that depend on them. Long leases reveal keys that are
/// left behind; short leases find more bugs in the same time.
#[derive(Clone, Debug)]
pub(super) struct LeaseLengths {
    /// In milliseconds, as are `max_ttls` and `longest_hold`.
    pub(super) shortest_ttl: u64,
    /// The possible values of `max_ttl`: the usual value, a longer one and a shorter one.
    pub(super) max_ttls: [u64; 3],
    /// The probability that a process does not use the first value of `max_ttls`.
    pub(super) differ: f64,
    pub(super) longer: LongerLeaseTiming,
    pub(super) longest_hold: u64,
    /// The probability that a lock is held for its whole validity, and neither renewed nor
    /// released.
    pub(super) to_the_end: f64,
    /// The time after the faults are healed within which every client must have acquired each lock.
    /// It is a minute, or more if the locks of killed processes take long to expire.
    pub(super) patience: Duration,
    pub(super) faults_end: Range<Duration>,
    /// See [`WorldSize::observation_window`](super::faults::WorldSize::observation_window).
    pub(super) observed: Duration,
}

/// When processes with a longer `max_ttl` than usual may start.
#[derive(Clone, Copy, Debug)]
pub(super) enum LongerLeaseTiming {
    FromTheStart,
    /// Only a client's later processes have longer leases. Processes that are already connected to
    /// the nodes then have to learn of these leases.
    Later,
}

impl LeaseLengths {
    /// The longest TTL that every client may request, in milliseconds.
    pub(super) fn shortest_max_ttl(&self) -> u64 {
        self.max_ttls.into_iter().min().unwrap_or(self.shortest_ttl)
    }

    pub(super) fn longest(&self) -> Duration {
        Duration::from_millis(self.max_ttls.into_iter().max().unwrap_or(self.shortest_ttl))
    }
}

/// A simulated client machine, with the handles through which faults reach its current process.
pub(super) struct Client {
    index: usize,
    /// Whether the client runs a series of short processes, like cron jobs, until the faults end.
    runs_jobs: bool,
    ambient: Arc<ClientEnv>,
    sockets: Mutex<Option<Sockets>>,
    kills: Published<u64>,
    sendings: Arc<Published<u64>>,
    /// The number of times that its processes were asked to shut down.
    requests: Published<u64>,
    /// The phase that determines the node lists of its next process.
    wanted: Mutex<MembershipPhase>,
    /// The phase that determines the node lists of its current process. `None` between processes.
    names: Published<Option<MembershipPhase>>,
}

/// How a process ends.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ProcessExit {
    Killed,
    /// The process releases its locks and shuts down, because it was asked to or its job is over.
    Asked,
    /// The process has survived to the end of the run.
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

    /// Waits until the client next sends bytes to a node.
    pub(super) async fn sends(&self) {
        self.sendings.changed_since(self.sendings.version()).await;
    }

    pub(super) fn ambient(&self) -> &ClientEnv {
        &self.ambient
    }

    /// The connections of the current process, or of the last process if none is running.
    pub(super) fn sockets(&self) -> Option<Sockets> {
        self.sockets.lock().unwrap().clone()
    }

    pub(super) fn kill(&self) {
        if let Some(sockets) = self.sockets() {
            sockets.kill();
        }
        self.kills.change(|kills| *kills += 1);
    }

    /// Configures the next process with the node lists of this phase.
    pub(super) fn prepare(&self, naming: MembershipPhase) {
        *self.wanted.lock().unwrap() = naming;
    }

    /// Asks the current process to shut down.
    pub(super) fn ask_to_end(&self) {
        self.requests.change(|requests| *requests += 1);
    }

    /// Waits until the current process is configured with the node lists of this phase.
    pub(super) async fn until_it_names(&self, naming: MembershipPhase) {
        self.names.wait_for(|names| *names == Some(naming)).await;
    }

    /// Runs one process after another, until a process survives to the end of the run.
    pub(super) async fn live(self: Arc<Self>, world: Arc<World>, mut random: StdRng) {
        for number in 0.. {
            // Some processes start late, but the delay is never longer than the fault phase.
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
            let exit = tokio::select! {
                biased;
                () = self.kills.changed_since(kills) => ProcessExit::Killed,
                exit = self.ambient.work(run) => exit,
            };
            self.names.set(None);
            if exit == ProcessExit::WithTheRun {
                return;
            }
            world.oracle.handle_gone(&process);
        }
    }

    /// Runs one process until the next shutdown request, the end of its job, or the end of the run.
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
        let collector = StatsCollector { redlock, oracle };
        let redlock = &collector.redlock;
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
        let exit = tokio::select! {
            biased;
            () = self.requests.changed_since(requests) => ProcessExit::Asked,
            () = tokio::time::sleep(lasts), if is_job => ProcessExit::Asked,
            () = working => ProcessExit::WithTheRun,
            never = quarantines::check(world, process, redlock) => match never {},
        };
        if exit == ProcessExit::WithTheRun {
            tokio::time::sleep_until(time.at(world.faults_end + LAST_HEALED)).await;
            // Some clients wait here for all nodes. The others start to acquire at once, and wait
            // there for a quorum.
            if world.ends_calmly && random.random_bool(0.5) {
                until_all_vote(world, redlock).await;
            }
            heal(&session, random).await;
            if world.all.wait().await == Arrival::Last {
                settle(world).await;
            }
            // One client's long lease prolongs the quarantines that other clients impose, so all
            // clients must have finished with their locks before this wait.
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
        collector.redlock.shutdown().await;
        exit
    }
}

/// Acts as the operator: declares all nodes and some of the spare servers new, before any other
/// client has connected to them.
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

/// Declares as new the servers behind the nodes of `builder`.
async fn declare_all(world: &World, client: usize, builder: RedlockBuilder) {
    let redlock = operator(world, client, builder).await;
    let declared = redlock.dangerous_declare_new().await;
    world.oracle.note(&format!("the operator: {declared:?}"));
    redlock.shutdown().await;
}

/// Connects a client for the operator, on a machine with an exact clock and no faults.
pub(super) async fn operator(world: &World, client: usize, builder: RedlockBuilder) -> Redlock {
    let sendings = Arc::new(Published::new(0));
    let sockets = Sockets::new(&world.internet, &world.storms, client, sendings);
    let exact = MachineClock {
        rate: 1.0,
        wall_offset_micros: 0,
    };
    let time = world.internet.time();
    // A different seed each time, so that new nodes get different ids.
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

/// Applies the planted bug, if it is one that a builder setting can cause.
fn weakened(builder: RedlockBuilder) -> RedlockBuilder {
    if planted::is(Fault::NoQuarantine) {
        builder.dangerous_no_restart_guard()
    } else if planted::is(Fault::NoClockGuard) {
        builder.dangerous_no_clock_guard()
    } else {
        builder
    }
}

/// Waits until every node is fully usable: it replies and votes, it is not avoided for being slow,
/// and its grants count immediately. That takes little more than the longest lease, or twice as
/// long if the clock guard is active.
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
    // A recorded clock offset stays in effect for longer than a lease. Its age is measured by a
    // node's clock, which a failover may have set back by seconds (seed 25352).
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

/// Waits until the servers have no lock keys and no writer intents. No client holds or waits for a
/// lock at this point, so these keys are left over from killed processes. Any other key that
/// remains for longer than [`STRAY_KEY_MAX`] is a violation.
async fn settle(world: &World) {
    let time = world.internet.time();
    let late = time.now() + STRAY_MAX;
    loop {
        let left = world.locks();
        let mut remaining = left.iter();
        let stray = remaining.find(|(.., owner)| !world.oracle.may_be_there(owner));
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
    /// The time by which all disturbances had ended: the last fault was healed, the node list had
    /// its last change, and the last client with a mistaken node list had exited.
    pub(super) fn undisturbed(&self) -> Duration {
        self.unchanged_since
            .with(|since| since.unwrap_or_default().max(self.faults_end))
    }

    /// Whether any server has an intent key, which blocks new readers while a writer waits.
    fn has_intents(&self) -> bool {
        let mut keys = self
            .internet
            .servers()
            .iter()
            .flat_map(|server| server.keys());
        keys.any(|key| key.starts_with("redlock-quorum:intent:"))
    }

    /// The lock keys on all servers, each as the server's index, the key and the owner token.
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

/// Adds a client's counters to the outcome of the run on drop, so that the counters of a killed
/// process are included.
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
