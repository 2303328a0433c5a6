//! The simulated clients. Each client runs one process after another, until a process survives to
//! the end of the run.

use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::future::join;
use rand::RngExt as _;
use rand::rngs::StdRng;

use super::clock::{ClientEnv, MachineClock};
use super::locks::LOCK_KEYS;
use super::membership::{MembershipPhase, NodeLists};
use super::network::SimulatedNetwork;
use super::sockets::Sockets;
use super::stalled_waiters::Obstacle;
use super::workload::{
    LockKindMix, Session, acquire_all_after_healing, contend_continuously, contend_with_obstacle,
    run_burst, run_calm_phase, run_fault_phase, try_simultaneously,
};
use crate::Redlock;
use crate::config::RedlockBuilder;
use crate::error::Drained;
use crate::lease::Coordinator;
use crate::protocol::{NodeView, quarantine_length};
use crate::types::{Ttl, Watched};
use crate::verification::planted::{self, Fault};
use crate::verification::simulation::oracles::quarantine;
use crate::verification::simulation::oracles::refusal::{self, RefusalOracle};
use crate::verification::simulation::oracles::safety::{Oracle, Process};
use crate::verification::simulation::oracles::traffic::RateOracle;

/// The time after `faults_end` by which all faults are healed. Some faults begin later than
/// planned, and therefore end later.
pub(crate) const HEALING_DELAY_MAX: Duration = Duration::from_millis(500);
/// The longest time that connections need to recover after the last fault.
const RECONNECT_MAX: Duration = Duration::from_secs(6);
/// How long a lock key may remain on a server although no client holds the lock. It must exceed the
/// 8 s after which a failed release is retried.
const STRAY_KEY_MAX: Duration = Duration::from_secs(10);
/// The time in which the last messages of a call reach the nodes, such as leaving the queue.
const SETTLING_TIME: Duration = Duration::from_millis(50);
/// The longest delay before a process starts.
const START_DELAY_MAX: Duration = Duration::from_secs(5);
/// The probability that the operator also declares a spare server new.
const SPARE_DECLARED_SHARE: f64 = 0.5;
/// The lifetime of each process of a client that runs short jobs.
const JOB_DURATION_MS: Range<u64> = 50..1000;
/// The time between the end of one job and the start of the next.
const JOB_INTERVAL_MS: Range<u64> = 10..1000;
/// The timeout of a drain. Some locks are held for longer, so that both outcomes occur.
const DRAIN_TIMEOUT: Duration = Duration::from_millis(300);

/// The state and the parameters of a run that all clients share.
pub(crate) struct World {
    pub(crate) network: Arc<SimulatedNetwork>,
    pub(crate) oracle: Arc<Oracle>,
    pub(crate) rate_oracle: Arc<RateOracle>,
    pub(crate) refusal_oracle: RefusalOracle,
    pub(crate) lease_lengths: LeaseLengths,
    pub(crate) faults_end: Duration,
    pub(crate) kinds: LockKindMix,
    /// Whether the run ends with a calm phase, in which clients contend without faults.
    pub(crate) has_calm_phase: bool,
    /// The kind of stalled waiter that the run adds after the calm (fault-free) phase, to obstruct
    /// the other waiters. `None` if the run adds none.
    pub(crate) obstacle: Option<Obstacle>,
    pub(crate) barrier: ClientBarrier,
    pub(crate) node_lists: NodeLists,
    /// Whether all nodes have addresses on the client's own machine.
    pub(crate) all_nodes_local: bool,
    /// Whether all clients set `dangerous_allow_lost_writes`.
    pub(crate) allows_lost_writes: bool,
    /// The seed for the locks that are never renewed. `None` if the run has no such locks.
    pub(crate) unrenewed_locks_seed: Option<u64>,
    /// The time of the last change of the node list. `None` while further changes may follow.
    pub(crate) membership_stable_since: Watched<Option<Duration>>,
}

/// A reusable barrier at which all clients wait for one another.
pub(crate) struct ClientBarrier {
    clients: usize,
    arrived: Watched<usize>,
}

/// Whether a client is the last to arrive.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Arrival {
    Early,
    Last,
}

impl ClientBarrier {
    pub(crate) fn new(clients: usize) -> Self {
        Self {
            clients,
            arrived: Watched::new(0),
        }
    }

    async fn wait(&self) -> Arrival {
        let mut arrived = 0_usize;
        self.arrived.modify(|all| {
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
pub(crate) struct LeaseLengths {
    /// The shortest TTL of a lease, in milliseconds. `max_ttls` and `longest_hold` use that unit
    /// too.
    pub(crate) shortest_ttl: u64,
    /// The possible values of `max_ttl`: the usual value, a longer one and a shorter one.
    pub(crate) max_ttls: [u64; 3],
    /// The probability that a process does not use the first value of `max_ttls`.
    pub(crate) other_max_ttl_share: f64,
    pub(crate) longer_lease_timing: LongerLeaseTiming,
    pub(crate) longest_hold: u64,
    /// The probability that a lock is held for its whole validity, and neither renewed nor
    /// released.
    pub(crate) hold_until_expiry_share: f64,
    /// The time after the faults are healed within which every client must have acquired each lock.
    /// It is a minute, or more if the locks of killed processes take long to expire.
    pub(crate) recovery_max: Duration,
    pub(crate) faults_end: Range<Duration>,
    /// See [`WorldSize::observation_window`](super::fault_schedule::WorldSize::observation_window).
    pub(crate) observation_window: Duration,
}

/// When processes with a longer `max_ttl` than usual may start.
#[derive(Clone, Copy, Debug)]
pub(crate) enum LongerLeaseTiming {
    FromTheStart,
    /// A client uses the usual `max_ttl` at first, and a longer one after it restarts. Clients that
    /// are already connected then have to discover the longer leases.
    Later,
}

impl LeaseLengths {
    /// The longest TTL that every client may request, in milliseconds.
    pub(crate) fn shortest_max_ttl(&self) -> u64 {
        self.max_ttls.into_iter().min().unwrap_or(self.shortest_ttl)
    }

    pub(crate) fn longest_max_ttl(&self) -> Duration {
        Duration::from_millis(self.max_ttls.into_iter().max().unwrap_or(self.shortest_ttl))
    }
}

/// A simulated client machine, with the handles through which faults reach its current process.
pub(crate) struct Client {
    index: usize,
    /// Whether the client runs a series of short processes, like cron jobs, until the faults end.
    runs_jobs: bool,
    env: Arc<ClientEnv>,
    sockets: Mutex<Option<Sockets>>,
    kills: Watched<u64>,
    send_count: Arc<Watched<u64>>,
    /// The number of calls in the latest burst that a fault has requested.
    bursts: Watched<usize>,
    /// The number of times that the client's processes were asked to shut down.
    shutdown_requests: Watched<u64>,
    /// The step of the membership change that the client's next process is configured for.
    next_phase: Mutex<MembershipPhase>,
    /// The step of the membership change that the client's current process is configured for.
    /// `None` between processes.
    current_phase: Watched<Option<MembershipPhase>>,
}

/// How a process ends.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ProcessExit {
    Killed,
    /// The process releases its locks and shuts down, because it was asked to or its job is over.
    ShutDown,
    /// The process has survived to the end of the run.
    RunFinished,
}

impl Client {
    pub(crate) fn new(index: usize, runs_jobs: bool, env: Arc<ClientEnv>) -> Arc<Self> {
        Arc::new(Self {
            index,
            runs_jobs,
            env,
            sockets: Mutex::new(None),
            kills: Watched::new(0),
            send_count: Arc::new(Watched::new(0)),
            bursts: Watched::new(0),
            shutdown_requests: Watched::new(0),
            next_phase: Mutex::new(MembershipPhase::FIRST),
            current_phase: Watched::new(None),
        })
    }

    /// Waits until the client next sends bytes to a node.
    pub(crate) async fn wait_for_next_send(&self) {
        self.send_count
            .wait_for_change_since(self.send_count.version())
            .await;
    }

    pub(crate) fn env(&self) -> &ClientEnv {
        &self.env
    }

    /// The connections of the current process, or of the last process if none is running.
    pub(crate) fn sockets(&self) -> Option<Sockets> {
        self.sockets.lock().unwrap().clone()
    }

    pub(crate) fn kill(&self) {
        if let Some(sockets) = self.sockets() {
            sockets.kill_process();
        }
        self.kills.modify(|kills| *kills += 1);
    }

    /// Makes the current process request many locks at once, unless its last burst is still running.
    pub(crate) fn request_burst(&self, calls: usize) {
        self.bursts.set(calls);
    }

    /// Runs the bursts that faults request, until the faults end.
    async fn run_bursts(&self, session: &Session<'_>) {
        let world = session.world;
        let faults_end = world.network.time().to_instant(world.faults_end);
        loop {
            let requested = self.bursts.wait_for_change_since(self.bursts.version());
            if tokio::time::timeout_at(faults_end, requested)
                .await
                .is_err()
            {
                return;
            }
            run_burst(session, self.bursts.read_with(|calls| *calls)).await;
        }
    }

    /// Configures the client's next process with the node lists of this step of a membership
    /// change.
    pub(crate) fn set_next_phase(&self, phase: MembershipPhase) {
        *self.next_phase.lock().unwrap() = phase;
    }

    /// Asks the current process to shut down.
    pub(crate) fn request_shutdown(&self) {
        self.shutdown_requests.modify(|requests| *requests += 1);
    }

    /// Waits until the current process is configured with the node lists of this phase.
    pub(crate) async fn wait_until_in_phase(&self, phase: MembershipPhase) {
        self.current_phase
            .wait_for(|names| *names == Some(phase))
            .await;
    }

    /// Runs one process after another, until a process survives to the end of the run.
    pub(crate) async fn run_processes(self: Arc<Self>, world: Arc<World>, mut random: StdRng) {
        for number in 0.. {
            // Some processes start late, but the delay is never longer than the fault phase.
            let latest = world.faults_end.min(START_DELAY_MAX);
            let late = latest.mul_f64(random.random_range(0.0..1.0));
            let is_late = random.random_bool(0.5);
            let pause = if self.runs_jobs && number > 0 {
                Duration::from_millis(random.random_range(JOB_INTERVAL_MS))
            } else if is_late {
                late
            } else {
                Duration::ZERO
            };
            tokio::time::sleep(pause).await;
            let process = Process {
                client: self.index,
                number,
                env: Arc::<ClientEnv>::clone(&self.env),
            };
            let sendings = Arc::clone(&self.send_count);
            let sockets = Sockets::new(&world.network, &world.rate_oracle, self.index, sendings);
            *self.sockets.lock().unwrap() = Some(sockets.clone());
            // Read these counters now, not in the process: a pause can delay its start, and it
            // would miss a kill or a shutdown request that arrives in the meantime.
            let (kills, requests) = (self.kills.version(), self.shutdown_requests.version());
            let phase = *self.next_phase.lock().unwrap();
            self.current_phase.set(Some(phase));
            let run = self.run_process(&world, &process, phase, requests, &sockets, &mut random);
            let exit = tokio::select! {
                biased;
                () = self.kills.wait_for_change_since(kills) => ProcessExit::Killed,
                exit = self.env.run_pausable(run) => exit,
            };
            self.current_phase.set(None);
            if exit == ProcessExit::RunFinished {
                return;
            }
            world.oracle.handle_process_terminated(&process);
        }
    }

    /// Runs one process until the next shutdown request, the end of its job, or the end of the run.
    async fn run_process(
        &self,
        world: &World,
        process: &Process,
        phase: MembershipPhase,
        requests: u64,
        sockets: &Sockets,
        random: &mut StdRng,
    ) -> ProcessExit {
        let World {
            oracle,
            lease_lengths,
            ..
        } = world;
        let time = world.network.time();
        let others = match (process.number, lease_lengths.longer_lease_timing) {
            (0, LongerLeaseTiming::Later) => 2..3,
            (0, LongerLeaseTiming::FromTheStart) => 1..3,
            _ => 1..2,
        };
        let differs = random.random_bool(lease_lengths.other_max_ttl_share);
        let length = if differs {
            random.random_range(others)
        } else {
            0
        };
        let max_ttl = lease_lengths.max_ttls[length];
        let ttl = random.random_range(lease_lengths.shortest_ttl..=max_ttl);
        let keep_alive = random.random_bool(0.6);
        let owner = process.owner_label();
        let builder = with_settings_of_run(world.node_lists.client_builder(phase), world, max_ttl);
        // Every lock sets its own TTL, but a long default TTL also raises the stall timeout.
        let builder = match process.client % 2 {
            0 => builder,
            _ => builder.ttl(Duration::from_millis(max_ttl)),
        };
        let builder = with_planted_settings(builder).owner(owner.clone());
        let mut settings = builder
            .settings_or_first_error()
            .expect("the settings are good");
        settings.all_nodes_local |= world.all_nodes_local;
        let env = Arc::<ClientEnv>::clone(&process.env);
        let redlock = settings.connect_via(env, sockets).await;
        oracle.log(&format!("{owner} is connected, max_ttl {max_ttl} ms"));
        let collector = StatsCollector { redlock, oracle };
        let redlock = &collector.redlock;
        let session = Session {
            world,
            process,
            redlock,
            phase,
            max_ttl,
            ttl,
            keep_alive,
        };
        let lasts = if self.runs_jobs {
            random.random_range(JOB_DURATION_MS)
        } else {
            0
        };
        let lasts = Duration::from_millis(lasts);
        let is_job = self.runs_jobs && time.now() + lasts < world.faults_end;
        let working = async {
            join(run_fault_phase(&session, random), self.run_bursts(&session)).await;
            world
                .membership_stable_since
                .wait_for(Option::is_some)
                .await;
        };
        let stopping = async {
            tokio::select! {
                biased;
                () = self.shutdown_requests.wait_for_change_since(requests) => {}
                () = tokio::time::sleep(lasts), if is_job => {}
            }
            stop_beside_workload(oracle, process, redlock).await;
        };
        let exit = tokio::select! {
            biased;
            () = stopping => ProcessExit::ShutDown,
            () = working => if redlock.is_draining() {
                ProcessExit::ShutDown
            } else {
                ProcessExit::RunFinished
            },
            never = quarantine::check_votes_continuously(world, process, redlock) => match never {},
        };
        if exit == ProcessExit::RunFinished {
            tokio::time::sleep_until(time.to_instant(world.faults_end + HEALING_DELAY_MAX)).await;
            // Some clients first wait until all nodes vote. The others start to acquire at once, so
            // that the acquire call itself has to wait for a quorum.
            if world.has_calm_phase && random.random_bool(0.5) {
                wait_until_all_nodes_vote(world, redlock).await;
            }
            acquire_all_after_healing(&session, random).await;
            if world.barrier.wait().await == Arrival::Last {
                wait_until_lock_keys_are_gone(world).await;
            }
            // Wait for the nodes only now, after all clients have finished with their locks. Until
            // then, one client's long lease could prolong the quarantines that other clients
            // impose.
            if world.has_calm_phase {
                wait_until_all_nodes_vote(world, redlock).await;
                wait_for_longest_quarantine(world, redlock).await;
            }
            if world.barrier.wait().await == Arrival::Last && world.has_calm_phase {
                oracle.log("calm");
                oracle.begin_calm_phase();
            }
            if world.has_calm_phase {
                run_calm_phase(&session, random).await;
                if world.kinds.has_nearly_all_kinds() {
                    world.barrier.wait().await;
                    contend_continuously(&session, random).await;
                }
                check_refusals(&session).await;
                if let Some(obstacle) = world.obstacle {
                    world.barrier.wait().await;
                    contend_with_obstacle(&session, obstacle, world.barrier.wait(), random).await;
                }
            }
            world.barrier.wait().await;
        }
        collector.redlock.shutdown().await;
        exit
    }
}

/// Lets all clients try for a free lock at once, in each round of the refusal oracle.
async fn check_refusals(session: &Session<'_>) {
    let world = session.world;
    for kind in refusal::ROUNDS {
        if world.barrier.wait().await == Arrival::Last {
            // Longer than usual, because a slot that was contested in the last round may rest.
            tokio::time::sleep(SETTLING_TIME * 3).await;
            wait_until_lock_keys_are_gone(world).await;
        }
        world.barrier.wait().await;
        let held = try_simultaneously(session, kind).await;
        if world.barrier.wait().await == Arrival::Last
            && let Some(violation) = world.refusal_oracle.end_round(kind)
        {
            world.oracle.report_violation(&violation);
        }
        for holding in held {
            holding.release().await;
        }
    }
}

/// Stops the client in one of its three ways, while the workload keeps running. Every fourth process
/// cancels its workload at once instead.
async fn stop_beside_workload(oracle: &Oracle, process: &Process, redlock: &Redlock) {
    let drained = match (process.client + process.number) % 4 {
        0 => return,
        1 => redlock.drain(DRAIN_TIMEOUT).await,
        2 => return redlock.shutdown().await,
        _ => {
            let requests = tokio::time::sleep(DRAIN_TIMEOUT / 3);
            redlock.drain_after(DRAIN_TIMEOUT, requests).await
        }
    };
    let owner = process.owner_label();
    oracle.log(&format!("{owner} has drained: {drained:?}"));
    let counter = match drained {
        Drained::InTime => "drains in time",
        Drained::TimedOut { .. } => "drains that timed out",
    };
    oracle.with_outcome(|outcome| outcome.add_to_counter(counter, 1));
    if oracle.has_valid_lease(process) {
        oracle.report_violation(&format!("{owner} holds a lock after its drain"));
    }
}

/// Acts as the operator: declares all nodes and some of the spare servers new, before any other
/// client has connected to them.
pub(crate) async fn declare_servers_new(world: &World, client: usize, random: &mut StdRng) {
    let network = &world.network;
    for spare in network.address_count()..network.servers().len() {
        if random.random_bool(SPARE_DECLARED_SHARE) {
            network.disconnect_and_redirect(0, spare);
            declare_address_new(world, client, 0).await;
            network.disconnect_and_redirect(0, 0);
        }
    }
    for address in world.node_lists.initially_unused_addresses() {
        declare_address_new(world, client, address).await;
    }
    declare_nodes_new(
        world,
        client,
        world.node_lists.client_builder(MembershipPhase::FIRST),
    )
    .await;
}

async fn declare_address_new(world: &World, client: usize, address: usize) {
    let builder = Redlock::builder().nodes([format!("redis://n{address}")]);
    declare_nodes_new(world, client, builder).await;
}

/// Declares as new the servers behind the nodes of `builder`.
async fn declare_nodes_new(world: &World, client: usize, builder: RedlockBuilder) {
    let redlock = connect_operator(world, client, builder).await;
    let declared = redlock.dangerous_declare_new().await;
    world.oracle.log(&format!("the operator: {declared:?}"));
    redlock.shutdown().await;
}

/// Connects a client for the operator, on a machine with an exact clock and no faults.
pub(crate) async fn connect_operator(
    world: &World,
    client: usize,
    builder: RedlockBuilder,
) -> Redlock {
    let sendings = Arc::new(Watched::new(0));
    let sockets = Sockets::new(&world.network, &world.rate_oracle, client, sendings);
    let exact = MachineClock {
        rate: 1.0,
        wall_offset_micros: 0,
    };
    let time = world.network.time();
    // A different seed each time, so that new nodes get different ids.
    let env = ClientEnv::new(time, exact, time.now().as_nanos() as u64);
    let builder = with_settings_of_run(builder, world, world.lease_lengths.max_ttls[0]);
    let settings = builder
        .settings_or_first_error()
        .expect("the settings are good");
    settings.connect_via(env, &sockets).await
}

fn with_settings_of_run(builder: RedlockBuilder, world: &World, max_ttl: u64) -> RedlockBuilder {
    builder
        .dangerous_allow_lost_writes(world.allows_lost_writes)
        .ttl(Duration::from_millis(world.lease_lengths.shortest_ttl))
        .max_ttl(Duration::from_millis(max_ttl))
}

/// Applies the planted bug, if it is one that a builder setting can cause.
fn with_planted_settings(builder: RedlockBuilder) -> RedlockBuilder {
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
async fn wait_until_all_nodes_vote(world: &World, redlock: &Redlock) {
    let time = world.network.time();
    let limit = world.undisturbed_since() + world.lease_lengths.longest_max_ttl() + RECONNECT_MAX;
    let Coordinator { nodes, queues, .. } = &*redlock.coordinator;
    let began = nodes.now();
    let has_answered = |node: &Option<NodeView>| {
        node.as_ref()
            .is_some_and(|node| began < node.reading.received)
    };
    let is_hindered = || {
        !nodes.tracker.snapshot().views().iter().all(has_answered)
            || redlock.nodes().iter().any(|node| node.failure().is_some())
            || !queues.can_all_nodes_notify()
    };
    // While the clock guard reports a recent jump, wait for up to one more lease length. A recorded
    // clock offset can stay in effect that long. Its age is measured by a node's clock, and a
    // failover may have set that clock back by seconds.
    let may_heed_clocks = || {
        time.now() < limit + world.lease_lengths.longest_max_ttl()
            && nodes
                .tracker
                .snapshot()
                .clock_jumps()
                .has_recent_jump(nodes.now())
    };
    while time.now() < limit && is_hindered() || may_heed_clocks() {
        tokio::time::sleep(Duration::from_millis(250)).await;
    }
}

/// Waits until no quarantine can resume. A quarantine that covers only the short leases of a
/// departed client is extended to the client's own `max_ttl` when their announcement expires.
async fn wait_for_longest_quarantine(world: &World, redlock: &Redlock) {
    let nodes = &redlock.coordinator.nodes;
    let longest = Ttl::from_duration(world.lease_lengths.longest_max_ttl());
    // The drift is the most that the settings allow.
    let length = quarantine_length(longest, 0.1);
    let snapshot = nodes.tracker.snapshot();
    let losses = (nodes.node_ids()).filter_map(|node| snapshot.state_lost_at(node));
    if let Some(lost_at) = losses.max() {
        tokio::time::sleep(nodes.now().until(lost_at + length)).await;
    }
}

/// Waits until the servers have no lock keys, and no intent keys of waiting writers. No client
/// holds or waits for a lock at this point. Keys of killed processes may stay until they expire.
/// Any other lock key that remains for longer than [`STRAY_KEY_MAX`] is a violation.
async fn wait_until_lock_keys_are_gone(world: &World) {
    let time = world.network.time();
    let late = time.now() + STRAY_KEY_MAX;
    loop {
        let left = world.lock_keys_on_servers();
        let mut remaining = left.iter();
        let stray = remaining.find(|(.., owner)| !world.oracle.is_key_allowed(owner));
        if let Some((server, key, owner)) = stray
            && time.now() > late
        {
            let text = format!("server {server} has {key} of {owner}, which nobody holds");
            return world.oracle.report_violation(&text);
        }
        if left.is_empty() && !world.has_writer_intents() {
            return;
        }
        tokio::time::sleep(Duration::from_millis(250)).await;
    }
}

impl World {
    /// The time by which all disturbances had ended: the last fault was healed, the node list had
    /// its last change, and the last client with a mistaken node list had exited.
    pub(crate) fn undisturbed_since(&self) -> Duration {
        self.membership_stable_since
            .read_with(|since| since.unwrap_or_default().max(self.faults_end))
    }

    /// Whether any server has an intent key, which blocks new readers while a writer waits.
    fn has_writer_intents(&self) -> bool {
        let mut keys = self
            .network
            .servers()
            .iter()
            .flat_map(|server| server.keys());
        keys.any(|key| key.starts_with("redlock-quorum:intent:"))
    }

    /// The lock keys on all servers, each as the server's index, the key and the owner token.
    pub(crate) fn lock_keys_on_servers(&self) -> Vec<(usize, &'static str, String)> {
        let mut locks = Vec::new();
        for (i, server) in self.network.servers().iter().enumerate() {
            for key in &*LOCK_KEYS {
                let holders = server.holder_tokens(key).into_iter();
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
        let held_back = self.redlock.stats().held_back;
        let attempts = self.redlock.coordinator.nodes.counters.ended_attempts();
        self.oracle.with_outcome(|outcome| {
            outcome.add_to_counter("renewals by a node", renewals);
            outcome.add_to_counter("attempts", attempts);
            outcome.add_to_counter("calls held back", held_back);
        });
    }
}
