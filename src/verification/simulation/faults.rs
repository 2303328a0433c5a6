//! The fault schedule of a run, generated from the seed. Each seed enables or disables whole
//! classes of faults, because one class alone finds different bugs than all classes together.
//! `inject.rs` applies the faults.

use std::ops::Range;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::fault_kind::{FaultKind, Loss};
use super::oracle::Exclusion;
use super::{CALM_WIRE, blocked_runtime, follow_up_faults, random_of};

/// A scheduled fault, which begins at `at` and is healed after `lasts`.
#[derive(Clone, Debug)]
pub(super) struct Fault {
    pub(super) at: Duration,
    pub(super) begins: FaultTrigger,
    pub(super) lasts: Duration,
    pub(super) what: FaultKind,
}

/// What starts a fault once its scheduled time has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FaultTrigger {
    AtOnce,
    /// The fault begins `pause` after the client's next send, so that it hits a request in flight.
    AfterSending {
        client: usize,
        pause: Duration,
    },
}

/// The parameters of a run from which its fault schedule is generated.
#[derive(Clone, Copy, Debug)]
pub(super) struct WorldSize {
    pub(super) seed: u64,
    pub(super) clients: usize,
    pub(super) addresses: usize,
    /// The largest number of nodes that is a minority in every node list of the run.
    pub(super) minority: usize,
    /// Servers that no address leads to at first.
    pub(super) spares: usize,
    /// When the last fault is healed.
    pub(super) faults_end: Duration,
    /// The longest interval between a client's observations of a node, plus the time that the
    /// client needs to react. No client can be relied on to notice an eviction, a restored backup
    /// or a promotion within this time: see docs/safety.md.
    pub(super) observed: Duration,
}

/// The faults of a run, and whether mutual exclusion is promised under them.
pub(super) struct Faults {
    pub(super) list: Vec<Fault>,
    pub(super) exclusion: Exclusion,
}

/// The number of fault classes that stay within the assumptions of docs/safety.md.
const CLASSES: usize = 18;
/// The probability that a class is enabled. Each seed picks one of these values, so that some seeds
/// have few classes and others have most of them.
const CLASS_SHARES: [f64; 3] = [0.15, 0.35, 0.6];
/// The probability that a second fault of the same class begins at about the same time.
const TWIN_SHARE: f64 = 0.25;
const TWIN_WITHIN_MS: u64 = 300;
/// The share of seeds that have [`PreferredTargets`]. Many bugs need several faults on the same few
/// nodes, and a client that is not affected.
const FAVOURITES_SHARE: f64 = 0.5;
/// The probability that a fault of such a seed hits a preferred target.
const FAVOURED_SHARE: f64 = 0.8;
/// The probability that a fault is triggered by a client's send.
const AFTER_SENDING_SHARE: f64 = 0.3;
/// The upper bound of the delay between that send and the fault. A packet takes up to 3 ms.
const AFTER_SENDING_MS: u64 = 9;
/// The longest time that a fault waits for its client to send something.
pub(super) const SENDING_MAX: Duration = Duration::from_millis(400);
/// The duration of a fault. Most are short; some outlast the longest quarantine of short leases.
const LASTS: Range<Duration> = Duration::from_millis(5)..Duration::from_secs(12);
/// How far a replica lags behind its master.
const LAG: Range<Duration> = Duration::from_millis(10)..Duration::from_secs(4);
/// The share of seeds with faults outside the assumptions of docs/safety.md. Mutual exclusion is
/// not promised in these seeds, but fencing tokens must still be in order.
const OUTSIDE_SHARE: f64 = 0.06;
/// The share of seeds in which all nodes are restarted one by one.
const UPGRADE_SHARE: f64 = 0.1;
/// The share of seeds in which clocks are stepped ahead. The same share applies, independently, to
/// machine freezes and clocks that are set back.
const CLOCKS_SHARE: f64 = 0.3;
/// How long a client's machine is frozen.
const STANDSTILL: Range<Duration> = Duration::from_millis(20)..Duration::from_secs(5);
/// The largest step by which a server's clock is set back. Keys expire later by that amount.
const BACK_MAX: Duration = Duration::from_secs(1);
/// The share of seeds in which one client's replies are always slow, though within the timeout.
/// This reveals a deadline that is too late because it is measured from the reply instead of the
/// request. Healing another fault that slows the client also ends this one.
const FAR_SHARE: f64 = 0.1;
const FAR: Duration = Duration::from_millis(150);

/// Generates the fault schedule of a run.
pub(super) fn draw(random: &mut StdRng, size: WorldSize) -> Faults {
    let share = CLASS_SHARES[random.random_range(0..CLASS_SHARES.len())];
    let mut classes: Vec<usize> = (0..CLASSES).filter(|_| random.random_bool(share)).collect();
    let exclusion = if random.random_bool(OUTSIDE_SHARE) {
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
        let first = fault(random, size, preferred, class, at);
        if random.random_bool(TWIN_SHARE) {
            let at = at + Duration::from_millis(random.random_range(0..TWIN_WITHIN_MS));
            let second = fault(random, size, preferred, class, at);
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
    // Each of these steps has its own random generator, so that adding or changing a step does not
    // change the other faults of a seed.
    let nodes = preferred.nodes(size);
    follow_up_faults::add(&mut random_of(size.seed, 32), size, &nodes, &mut list);
    stand_still(&mut random_of(size.seed, 48), size, &mut list);
    blocked_runtime::add_faults(&mut random_of(size.seed, 56), size, &mut list);
    upgrade(&mut random_of(size.seed, 8), size, &mut list);
    let random = &mut StdRng::seed_from_u64(!size.seed);
    step_clocks(random, size, &mut list);
    if random.random_bool(FAR_SHARE) {
        let client = random.random_range(0..size.clients);
        let what = FaultKind::SlowClient {
            client,
            longest: CALM_WIRE.longest,
            back: FAR,
        };
        list.push(Fault::at_once(Duration::ZERO, size.faults_end, what));
    }
    Faults { list, exclusion }
}

impl Fault {
    pub(super) fn at_once(at: Duration, lasts: Duration, what: FaultKind) -> Self {
        Self {
            at,
            begins: FaultTrigger::AtOnce,
            lasts,
            what,
        }
    }

    /// Adds this fault to `list`, unless it overlaps a fault in the list.
    pub(super) fn add_to(self, list: &mut Vec<Self>) {
        let overlaps = |other: &Self| self.overlaps(other) || other.overlaps(&self);
        if !list.iter().any(overlaps) {
            list.push(self);
        }
    }

    /// Whether `earlier` has the same kind and target, and may still be active when this fault
    /// begins. Such pairs are avoided: healing the first fault would cut the second short, before
    /// clients have had time to observe it.
    pub(super) fn overlaps(&self, earlier: &Self) -> bool {
        self.what == earlier.what && self.at <= earlier.at + earlier.lasts + SENDING_MAX * 2
    }
}

/// In some seeds, adds crashes that restart all nodes one by one.
fn upgrade(random: &mut StdRng, size: WorldSize, list: &mut Vec<Fault>) {
    if !random.random_bool(UPGRADE_SHARE) {
        return;
    }
    let losses = [Loss::Nothing, Loss::LastSecond, Loss::Everything];
    let loss = losses[random.random_range(0..losses.len())];
    let mut at = size.faults_end.mul_f64(random.random_range(0.1..0.5));
    let pause = (size.faults_end - at) / u32::try_from(size.addresses).unwrap_or(1);
    for server in 0..size.addresses {
        let lasts = pause.mul_f64(random.random_range(0.1..0.6));
        Fault::at_once(at, lasts, FaultKind::Crash(server, loss)).add_to(list);
        at += pause;
    }
}

/// In some seeds, adds faults that freeze the machines of clients or set the clocks of servers
/// back.
fn stand_still(random: &mut StdRng, size: WorldSize, list: &mut Vec<Fault>) {
    if !random.random_bool(CLOCKS_SHARE) {
        return;
    }
    let mut at = Duration::ZERO;
    loop {
        at += Duration::from_millis(random.random_range(200..4000));
        let lasts = any_length(random, &STANDSTILL);
        if at + lasts >= size.faults_end {
            return;
        }
        let client = random.random_range(0..size.clients);
        let what = if random.random_bool(0.3) {
            FaultKind::SetClockBack(random.random_range(0..size.addresses), lasts.min(BACK_MAX))
        } else {
            FaultKind::StandStill(client)
        };
        let fault = Fault::at_once(at, lasts, what);
        // A machine freeze must not coincide with a process pause or another freeze of that client.
        let conflicts =
            |other: &Fault| other.what == FaultKind::Freeze(client) || fault.overlaps(other);
        if !list.iter().any(conflicts) {
            list.push(fault);
        }
    }
}

/// In some seeds, adds faults that step the clocks of a minority of the servers ahead. Seeds with a
/// failover are skipped: the replica gets its expiry times from its master's clock, so it would
/// keep keys too long by as much as that clock is ahead.
fn step_clocks(random: &mut StdRng, size: WorldSize, list: &mut Vec<Fault>) {
    let has_replica = list
        .iter()
        .any(|fault| matches!(fault.what, FaultKind::Failover { .. }));
    if has_replica || !random.random_bool(CLOCKS_SHARE) {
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
        list.push(Fault::at_once(at, Duration::ZERO, what));
    }
}

/// A random duration in `range`, distributed log-uniformly: each order of magnitude is equally
/// likely.
pub(super) fn any_length(random: &mut StdRng, range: &Range<Duration>) -> Duration {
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
    first: usize,
}

impl PreferredTargets {
    fn draw(random: &mut StdRng, size: WorldSize) -> Self {
        Self {
            share: if random.random_bool(FAVOURITES_SHARE) {
                FAVOURED_SHARE
            } else {
                0.0
            },
            client: random.random_range(0..size.clients),
            first: random.random_range(0..size.addresses),
        }
    }

    fn client(self, random: &mut StdRng, size: WorldSize) -> usize {
        if random.random_bool(self.share) {
            self.client
        } else {
            random.random_range(0..size.clients)
        }
    }

    fn address(self, random: &mut StdRng, size: WorldSize) -> usize {
        if random.random_bool(self.share) {
            self.nodes(size)[random.random_range(0..=size.addresses / 2)]
        } else {
            random.random_range(0..size.addresses)
        }
    }

    fn nodes(self, size: WorldSize) -> Vec<usize> {
        (0..=size.addresses / 2)
            .map(|i| (self.first + i) % size.addresses)
            .collect()
    }

    /// Picks a server. An address can serve as a server's index, because each address initially
    /// leads to the server with the same index.
    fn server(self, random: &mut StdRng, size: WorldSize) -> usize {
        if random.random_bool(self.share) {
            self.address(random, size)
        } else {
            random.random_range(0..size.addresses + size.spares)
        }
    }
}

/// Generates a fault of `class` that is scheduled for `at`. Returns `None` if too little of the
/// fault phase is left for it.
fn fault(
    random: &mut StdRng,
    size: WorldSize,
    preferred: PreferredTargets,
    class: usize,
    at: Duration,
) -> Option<Fault> {
    let what = what(random, size, preferred, class);
    let begins = if random.random_bool(AFTER_SENDING_SHARE) {
        let client = preferred.client(random, size);
        let pause = Duration::from_millis(random.random_range(0..AFTER_SENDING_MS));
        FaultTrigger::AfterSending { client, pause }
    } else {
        FaultTrigger::AtOnce
    };
    let shortest = if what.has_to_be_observed() {
        size.observed
    } else {
        Duration::ZERO
    };
    let lasts = any_length(random, &LASTS) + shortest;
    let left = size.faults_end.saturating_sub(at);
    (shortest < left).then(|| Fault {
        at,
        begins,
        lasts: lasts.min(left),
        what,
    })
}

fn what(
    random: &mut StdRng,
    size: WorldSize,
    preferred: PreferredTargets,
    class: usize,
) -> FaultKind {
    let client = preferred.client(random, size);
    let address = preferred.address(random, size);
    let server = preferred.server(random, size);
    match class {
        0 => {
            let directions =
                [[true, true], [true, false], [false, true]][random.random_range(0..3)];
            FaultKind::Cut {
                client,
                address,
                directions,
            }
        }
        1 => {
            let longest = Duration::from_millis([30, 100, 400][random.random_range(0..3)]);
            if random.random_bool(0.5) {
                FaultKind::Slow {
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
        2 => FaultKind::Pause(server),
        3 => FaultKind::Crash(server, Loss::Nothing),
        4 => FaultKind::Crash(server, Loss::LastSecond),
        5 => FaultKind::Crash(server, Loss::Everything),
        6 => FaultKind::Full(server),
        7 => FaultKind::Freeze(client),
        8 => FaultKind::Swap(address),
        9 => FaultKind::Reset { client, address },
        10 => FaultKind::Disconnect(server),
        11 => FaultKind::Restore(server),
        12 => FaultKind::Evict(server),
        13 => FaultKind::Replica(server),
        17 => FaultKind::Failover {
            address,
            lag: any_length(random, &LAG),
        },
        14 => FaultKind::Revoke(server, COMMANDS[random.random_range(0..COMMANDS.len())]),
        15 => FaultKind::Kill(client),
        16 => FaultKind::Stall { client, address },
        _ => FaultKind::Delete,
    }
}

/// The commands whose permission a fault may revoke. `publish` is excluded, because a client that
/// connects while it is denied falls back to polling until it reconnects.
const COMMANDS: [&str; 8] = [
    "set", "zadd", "get", "pexpire", "evalsha", "info", "config", "hset",
];
