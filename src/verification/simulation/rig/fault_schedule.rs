//! The fault schedule of a run, generated from the seed. Each seed enables or disables whole
//! classes of faults, because one class alone finds different bugs than all classes together.
//! `inject.rs` applies the faults.

use std::ops::Range;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::fault_kind::{DataLoss, FaultKind};
use super::follow_up_faults;
use crate::verification::simulation::oracles::safety::Exclusion;
use crate::verification::simulation::scenarios::blocked_runtime;
use crate::verification::simulation::{HEALTHY_ROUTE, independent_rng};

/// A scheduled fault, which begins at `at` and is healed after `lasts`.
#[derive(Clone, Debug)]
pub(crate) struct Fault {
    pub(crate) at: Duration,
    pub(crate) trigger: FaultTrigger,
    pub(crate) lasts: Duration,
    pub(crate) kind: FaultKind,
}

/// What starts a fault once its scheduled time has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FaultTrigger {
    Immediate,
    /// The fault begins `pause` after the client's next send, so that it hits a request in flight.
    AfterSending {
        client: usize,
        pause: Duration,
    },
}

/// The parameters of a run from which its fault schedule is generated.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WorldSize {
    pub(crate) seed: u64,
    pub(crate) clients: usize,
    pub(crate) addresses: usize,
    /// The largest number of nodes that is a minority in every node list of the run.
    pub(crate) minority: usize,
    /// Servers that no address leads to at first.
    pub(crate) spares: usize,
    /// When the last fault is healed.
    pub(crate) faults_end: Duration,
    /// The longest interval between a client's observations of a node, plus the time that the
    /// client needs to react. No client can be relied on to notice an eviction, a restored backup
    /// or a promotion within this time: see docs/safety.md.
    pub(crate) observation_window: Duration,
}

/// The faults of a run, and whether mutual exclusion is promised under them.
pub(crate) struct FaultSchedule {
    pub(crate) list: Vec<Fault>,
    pub(crate) exclusion: Exclusion,
}

/// The number of fault classes that stay within the assumptions of docs/safety.md.
const CLASSES: usize = 18;
/// The probability that a class is enabled. Each seed picks one of these values, so that some seeds
/// have few classes and others have most of them.
const CLASS_SHARES: [f64; 3] = [0.15, 0.35, 0.6];
/// The probability that a second fault of the same class begins at about the same time.
const SECOND_TARGET_SHARE: f64 = 0.25;
const SECOND_TARGET_WITHIN_MS: u64 = 300;
/// The share of seeds that have [`PreferredTargets`]. Many bugs need several faults on the same few
/// nodes, and a client that is not affected.
const PREFERRED_TARGETS_SHARE: f64 = 0.5;
/// In a seed that has preferred targets, the probability that a fault hits one of them.
const PREFERRED_HIT_SHARE: f64 = 0.8;
/// The probability that a fault is triggered by a client's send.
const AFTER_SENDING_SHARE: f64 = 0.3;
/// The longest delay between a client's send and the fault that it triggers. For comparison, a
/// packet is in flight for up to 3 ms.
const AFTER_SENDING_MS: u64 = 9;
/// The longest time that a fault waits for its client to send something.
pub(crate) const TRIGGER_WAIT_MAX: Duration = Duration::from_millis(400);
/// The duration of a fault. Most faults are short, but some outlast every quarantine in a run with
/// short leases.
const FAULT_DURATION: Range<Duration> = Duration::from_millis(5)..Duration::from_secs(12);
/// How far a replica lags behind its master.
const REPLICA_LAG: Range<Duration> = Duration::from_millis(10)..Duration::from_secs(4);
/// The share of seeds with faults outside the assumptions of docs/safety.md. Mutual exclusion is
/// not promised in these seeds, but fencing tokens must still be in order.
const OUTSIDE_ASSUMPTIONS_SHARE: f64 = 0.06;
/// The share of seeds in which all nodes are restarted one by one.
const ROLLING_RESTART_SHARE: f64 = 0.1;
/// The share of seeds in which servers lose their data while their connections stay open.
const FLUSH_SHARE: f64 = 0.15;
/// The share of seeds with slow servers and bursts of calls.
const OVERLOAD_SHARE: f64 = 0.2;
/// The time that a slow server takes for each command. A lock takes about eight commands.
const COMMAND_COST: Range<Duration> = Duration::from_millis(3)..Duration::from_millis(50);
const BURST_CALLS_MAX: usize = 20;
/// The share of seeds with a burst of calls during an outage of all servers.
const OUTAGE_SHARE: f64 = 0.08;
/// The calls of that burst. Two thirds of them wait, and more than 16 must wait for different locks.
const OUTAGE_BURST_CALLS: Range<usize> = 36..60;
/// The length of that outage. A burst waits for a second, so it can end before or after the outage.
const OUTAGE_DURATION: Range<Duration> = Duration::from_millis(300)..Duration::from_millis(1500);
/// The share of seeds in which server clocks are stepped ahead. Independently, the same share of
/// seeds has frozen client machines and server clocks that are set back.
const CLOCK_FAULTS_SHARE: f64 = 0.3;
/// How long a client's machine is frozen.
const MACHINE_FREEZE_DURATION: Range<Duration> = Duration::from_millis(20)..Duration::from_secs(5);
/// The largest step by which a server's clock is set back. Keys expire later by that amount.
const CLOCK_SETBACK_MAX: Duration = Duration::from_secs(1);
/// The share of seeds in which one client's replies are always slow, though within the timeout.
/// Slow replies expose a lease deadline that is wrongly measured from the reply instead of the
/// request. The slowness ends early if another fault that slows the same client is healed.
const DISTANT_CLIENT_SHARE: f64 = 0.1;
const DISTANT_REPLY_DELAY: Duration = Duration::from_millis(150);

/// Generates the fault schedule of a run.
pub(crate) fn random_schedule(random: &mut StdRng, size: WorldSize) -> FaultSchedule {
    let share = CLASS_SHARES[random.random_range(0..CLASS_SHARES.len())];
    let mut classes: Vec<usize> = (0..CLASSES).filter(|_| random.random_bool(share)).collect();
    let exclusion = if random.random_bool(OUTSIDE_ASSUMPTIONS_SHARE) {
        classes.extend([CLASSES, CLASSES]);
        Exclusion::NotPromised
    } else {
        Exclusion::Promised
    };
    let mean_interval_ms = random.random_range(200..3000_u64);
    let mut at = Duration::from_millis(random.random_range(200..3000));
    let preferred = PreferredTargets::draw(random, size);
    let mut list: Vec<Fault> = Vec::new();
    while at < size.faults_end && !classes.is_empty() {
        let class = classes[random.random_range(0..classes.len())];
        let mut add = |fault: Option<Fault>| {
            list.extend(fault.filter(|fault| list.iter().all(|earlier| !fault.overlaps(earlier))));
        };
        let first = random_fault(random, size, preferred, class, at);
        if random.random_bool(SECOND_TARGET_SHARE) {
            let at = at + Duration::from_millis(random.random_range(0..SECOND_TARGET_WITHIN_MS));
            let second = random_fault(random, size, preferred, class, at);
            let has_same_duration = random.random_bool(0.5);
            let lasts = first
                .as_ref()
                .filter(|_| has_same_duration)
                .map(|first| first.lasts);
            add(second.map(|second| Fault {
                lasts: lasts.unwrap_or(second.lasts),
                ..second
            }));
        }
        add(first);
        at += Duration::from_millis(random.random_range(1..2 * mean_interval_ms));
    }
    // Each call below gets its own random generator, so that adding or changing one of them does
    // not change the other faults of a seed.
    let nodes = preferred.quorum_addresses(size);
    follow_up_faults::add_faults(&mut independent_rng(size.seed, 32), size, &nodes, &mut list);
    maybe_add_freezes_and_clock_setbacks(&mut independent_rng(size.seed, 48), size, &mut list);
    blocked_runtime::add_faults(&mut independent_rng(size.seed, 56), size, &mut list);
    maybe_add_rolling_restart(&mut independent_rng(size.seed, 8), size, &mut list);
    maybe_add_flushes(&mut independent_rng(size.seed, 36), size, &mut list);
    maybe_add_overload(&mut independent_rng(size.seed, 44), size, &mut list);
    maybe_add_outage_with_burst(&mut independent_rng(size.seed, 52), size, &mut list);
    let random = &mut StdRng::seed_from_u64(!size.seed);
    maybe_add_clock_steps(random, size, &mut list);
    if random.random_bool(DISTANT_CLIENT_SHARE) {
        let client = random.random_range(0..size.clients);
        let what = FaultKind::SlowClient {
            client,
            longest: HEALTHY_ROUTE.delay_max,
            back: DISTANT_REPLY_DELAY,
        };
        list.push(Fault::immediate(Duration::ZERO, size.faults_end, what));
    }
    FaultSchedule { list, exclusion }
}

impl Fault {
    pub(crate) fn immediate(at: Duration, lasts: Duration, what: FaultKind) -> Self {
        Self {
            at,
            trigger: FaultTrigger::Immediate,
            lasts,
            kind: what,
        }
    }

    /// Adds this fault to `list`, unless it overlaps a fault in the list.
    pub(crate) fn add_unless_overlapping(self, list: &mut Vec<Self>) {
        let overlaps = |other: &Self| self.overlaps(other) || other.overlaps(&self);
        if !list.iter().any(overlaps) {
            list.push(self);
        }
    }

    /// Whether `earlier` has the same kind and target, and may still be active when this fault
    /// begins. Such pairs are avoided: healing the first fault would cut the second short, before
    /// clients have had time to observe it.
    pub(crate) fn overlaps(&self, earlier: &Self) -> bool {
        self.kind == earlier.kind && self.at <= earlier.at + earlier.lasts + TRIGGER_WAIT_MAX * 2
    }
}

/// In some seeds, adds crashes that restart all nodes one by one.
fn maybe_add_rolling_restart(random: &mut StdRng, size: WorldSize, list: &mut Vec<Fault>) {
    if !random.random_bool(ROLLING_RESTART_SHARE) {
        return;
    }
    let losses = [
        DataLoss::Nothing,
        DataLoss::LastSecond,
        DataLoss::Everything,
    ];
    let loss = losses[random.random_range(0..losses.len())];
    let mut at = size.faults_end.mul_f64(random.random_range(0.1..0.5));
    let pause = (size.faults_end - at) / u32::try_from(size.addresses).unwrap_or(1);
    for server in 0..size.addresses {
        let lasts = pause.mul_f64(random.random_range(0.1..0.6));
        Fault::immediate(at, lasts, FaultKind::Crash(server, loss)).add_unless_overlapping(list);
        at += pause;
    }
}

/// In some seeds, empties between one and all servers in quick succession, as a deploy script does.
fn maybe_add_flushes(random: &mut StdRng, size: WorldSize, list: &mut Vec<Fault>) {
    if !random.random_bool(FLUSH_SHARE) {
        return;
    }
    let kind = [FaultKind::Flush, FaultKind::RestartBehindProxy][random.random_range(0..2)];
    let start = size.faults_end.mul_f64(random.random_range(0.2..0.9));
    let first = random.random_range(0..size.addresses);
    for offset in 0..random.random_range(1..=size.addresses) {
        let at = start + Duration::from_millis(random.random_range(0..50));
        let server = (first + offset) % size.addresses;
        list.push(Fault::immediate(at, Duration::ZERO, kind(server)));
    }
}

/// In some seeds, slows between one and all servers down, and meanwhile adds bursts of calls.
fn maybe_add_overload(random: &mut StdRng, size: WorldSize, list: &mut Vec<Fault>) {
    if !random.random_bool(OVERLOAD_SHARE) {
        return;
    }
    let start = size.faults_end.mul_f64(random.random_range(0.2..0.6));
    let lasts = (size.faults_end - start).mul_f64(random.random_range(0.6..1.0));
    let cost = log_uniform_duration(random, &COMMAND_COST);
    let fast_servers = [0, 0, 1, size.addresses - 1][random.random_range(0..4)];
    for server in fast_servers..size.addresses {
        list.push(Fault::immediate(
            start,
            lasts,
            FaultKind::SlowServer(server, cost),
        ));
    }
    for _ in 0..random.random_range(2..=6) {
        let at = start + lasts.mul_f64(random.random_range(0.0..1.0));
        let client = random.random_range(0..size.clients);
        let burst = FaultKind::Burst(client, random.random_range(5..=BURST_CALLS_MAX));
        list.push(Fault::immediate(at, Duration::ZERO, burst));
    }
}

/// In some seeds, kills or pauses all servers, and meanwhile strands many waiters of one client.
fn maybe_add_outage_with_burst(random: &mut StdRng, size: WorldSize, list: &mut Vec<Fault>) {
    if !random.random_bool(OUTAGE_SHARE) {
        return;
    }
    let start = size.faults_end.mul_f64(random.random_range(0.3..0.7));
    let lasts = log_uniform_duration(random, &OUTAGE_DURATION).min(size.faults_end - start);
    let is_crash = random.random_bool(0.5);
    for server in 0..size.addresses {
        let kind = if is_crash {
            FaultKind::Crash(server, DataLoss::Nothing)
        } else {
            FaultKind::PauseServer(server)
        };
        Fault::immediate(start, lasts, kind).add_unless_overlapping(list);
    }
    let client = random.random_range(0..size.clients);
    let burst = FaultKind::Burst(client, random.random_range(OUTAGE_BURST_CALLS));
    list.push(Fault::immediate(start, Duration::ZERO, burst));
}

/// In some seeds, adds faults that freeze the machines of clients or set the clocks of servers
/// back.
fn maybe_add_freezes_and_clock_setbacks(
    random: &mut StdRng,
    size: WorldSize,
    list: &mut Vec<Fault>,
) {
    if !random.random_bool(CLOCK_FAULTS_SHARE) {
        return;
    }
    let mut at = Duration::ZERO;
    loop {
        at += Duration::from_millis(random.random_range(200..4000));
        let lasts = log_uniform_duration(random, &MACHINE_FREEZE_DURATION);
        if at + lasts >= size.faults_end {
            return;
        }
        let client = random.random_range(0..size.clients);
        let what = if random.random_bool(0.3) {
            FaultKind::SetClockBack(
                random.random_range(0..size.addresses),
                lasts.min(CLOCK_SETBACK_MAX),
            )
        } else {
            FaultKind::FreezeMachine(client)
        };
        let fault = Fault::immediate(at, lasts, what);
        // A machine freeze must not coincide with a process pause or another freeze of that client.
        let conflicts =
            |other: &Fault| other.kind == FaultKind::PauseProcess(client) || fault.overlaps(other);
        if !list.iter().any(conflicts) {
            list.push(fault);
        }
    }
}

/// In some seeds, adds faults that step the clocks of a minority of the servers ahead. Seeds with a
/// failover are skipped: the replica gets its expiry times from its master's clock, so it would
/// keep keys too long by as much as that clock is ahead.
fn maybe_add_clock_steps(random: &mut StdRng, size: WorldSize, list: &mut Vec<Fault>) {
    let has_replica = list
        .iter()
        .any(|fault| matches!(fault.kind, FaultKind::Failover { .. }));
    if has_replica || !random.random_bool(CLOCK_FAULTS_SHARE) {
        return;
    }
    let first = random.random_range(0..size.addresses);
    let mut at = Duration::ZERO;
    loop {
        at += Duration::from_millis(random.random_range(200..4000));
        if at >= size.faults_end {
            return;
        }
        let server = (first + random.random_range(0..size.minority)) % size.addresses;
        let by = Duration::from_millis(
            random.random_range(100..3000) * [1, 10][random.random_range(0..2)],
        );
        let what = FaultKind::StepClock(server, by);
        list.push(Fault::immediate(at, Duration::ZERO, what));
    }
}

/// A random duration in `range`, distributed log-uniformly: each order of magnitude is equally
/// likely.
pub(crate) fn log_uniform_duration(random: &mut StdRng, range: &Range<Duration>) -> Duration {
    let longest = range.end.as_secs_f64() / range.start.as_secs_f64();
    range
        .start
        .mul_f64(longest.powf(random.random_range(0.0..1.0)))
}

/// The targets that faults hit more often than others: one client, and a quorum of consecutive
/// addresses.
#[derive(Clone, Copy)]
struct PreferredTargets {
    /// The probability that a fault hits one of these targets.
    share: f64,
    client: usize,
    first_address: usize,
}

impl PreferredTargets {
    fn draw(random: &mut StdRng, size: WorldSize) -> Self {
        Self {
            share: if random.random_bool(PREFERRED_TARGETS_SHARE) {
                PREFERRED_HIT_SHARE
            } else {
                0.0
            },
            client: random.random_range(0..size.clients),
            first_address: random.random_range(0..size.addresses),
        }
    }

    fn pick_client(self, random: &mut StdRng, size: WorldSize) -> usize {
        if random.random_bool(self.share) {
            self.client
        } else {
            random.random_range(0..size.clients)
        }
    }

    fn pick_address(self, random: &mut StdRng, size: WorldSize) -> usize {
        if random.random_bool(self.share) {
            self.quorum_addresses(size)[random.random_range(0..=size.addresses / 2)]
        } else {
            random.random_range(0..size.addresses)
        }
    }

    fn quorum_addresses(self, size: WorldSize) -> Vec<usize> {
        (0..=size.addresses / 2)
            .map(|i| (self.first_address + i) % size.addresses)
            .collect()
    }

    /// Picks a server. An address can serve as a server's index, because each address initially
    /// leads to the server with the same index.
    fn pick_server(self, random: &mut StdRng, size: WorldSize) -> usize {
        if random.random_bool(self.share) {
            self.pick_address(random, size)
        } else {
            random.random_range(0..size.addresses + size.spares)
        }
    }
}

/// Generates a fault of `class` that is scheduled for `at`. Returns `None` if too little of the
/// fault phase is left for it.
fn random_fault(
    random: &mut StdRng,
    size: WorldSize,
    preferred: PreferredTargets,
    class: usize,
    at: Duration,
) -> Option<Fault> {
    let what = random_fault_kind(random, size, preferred, class);
    let begins = if random.random_bool(AFTER_SENDING_SHARE) {
        let client = preferred.pick_client(random, size);
        let pause = Duration::from_millis(random.random_range(0..AFTER_SENDING_MS));
        FaultTrigger::AfterSending { client, pause }
    } else {
        FaultTrigger::Immediate
    };
    let shortest = if what.needs_observation_window() {
        size.observation_window
    } else {
        Duration::ZERO
    };
    let lasts = log_uniform_duration(random, &FAULT_DURATION) + shortest;
    let left = size.faults_end.saturating_sub(at);
    (shortest < left).then(|| Fault {
        at,
        trigger: begins,
        lasts: lasts.min(left),
        kind: what,
    })
}

fn random_fault_kind(
    random: &mut StdRng,
    size: WorldSize,
    preferred: PreferredTargets,
    class: usize,
) -> FaultKind {
    let client = preferred.pick_client(random, size);
    let address = preferred.pick_address(random, size);
    let server = preferred.pick_server(random, size);
    match class {
        0 => {
            let directions =
                [[true, true], [true, false], [false, true]][random.random_range(0..3)];
            FaultKind::Partition {
                client,
                address,
                directions,
            }
        }
        1 => {
            let longest = Duration::from_millis([30, 100, 400][random.random_range(0..3)]);
            if random.random_bool(0.5) {
                FaultKind::SlowRoute {
                    client,
                    address,
                    longest,
                }
            } else {
                let back = Duration::from_millis([0, 150][random.random_range(0..2)]);
                FaultKind::SlowClient {
                    client,
                    longest,
                    back,
                }
            }
        }
        2 => FaultKind::PauseServer(server),
        3 => FaultKind::Crash(server, DataLoss::Nothing),
        4 => FaultKind::Crash(server, DataLoss::LastSecond),
        5 => FaultKind::Crash(server, DataLoss::Everything),
        6 => FaultKind::OutOfMemory(server),
        7 => FaultKind::PauseProcess(client),
        8 => FaultKind::SwapServer(address),
        9 => FaultKind::Reset { client, address },
        10 => FaultKind::Disconnect(server),
        11 => FaultKind::RestoreBackup(server),
        12 => FaultKind::Evict(server),
        13 => FaultKind::AttachReplica(server),
        17 => FaultKind::Failover {
            address,
            lag: log_uniform_duration(random, &REPLICA_LAG),
        },
        14 => FaultKind::RevokeCommand(
            server,
            REVOCABLE_COMMANDS[random.random_range(0..REVOCABLE_COMMANDS.len())],
        ),
        15 => FaultKind::KillClient(client),
        16 => FaultKind::Stall { client, address },
        _ => FaultKind::DeleteKeys,
    }
}

/// The commands whose permission a fault may revoke. `publish` is excluded, because a client that
/// connects while it is denied falls back to polling until it reconnects.
const REVOCABLE_COMMANDS: [&str; 8] = [
    "set", "zadd", "get", "pexpire", "evalsha", "info", "config", "hset",
];
