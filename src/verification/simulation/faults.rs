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

/// One fault: it begins, lasts, and is healed.
#[derive(Clone, Debug)]
pub(super) struct Fault {
    pub(super) at: Duration,
    pub(super) begins: FaultTrigger,
    pub(super) lasts: Duration,
    pub(super) what: FaultKind,
}

/// When a fault begins, once its time has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FaultTrigger {
    AtOnce,
    /// This long after this client sends something, so that the fault hits what is under way.
    AfterSending {
        client: usize,
        pause: Duration,
    },
}

/// Of which size the world is.
#[derive(Clone, Copy, Debug)]
pub(super) struct WorldSize {
    pub(super) seed: u64,
    pub(super) clients: usize,
    pub(super) addresses: usize,
    /// How many nodes are no majority, whichever list clients name.
    pub(super) minority: usize,
    /// Servers that no address leads to at first.
    pub(super) spares: usize,
    /// When the last fault is healed.
    pub(super) faults_end: Duration,
    /// How far apart the observations of a node by a client may be, and the clients' time to act on
    /// them. Evictions, backups and promotions within that time nobody can notice: see
    /// docs/safety.md.
    pub(super) observed: Duration,
}

/// The faults of a run.
pub(super) struct Faults {
    pub(super) list: Vec<Fault>,
    pub(super) exclusion: Exclusion,
}

/// Classes of faults inside the assumptions of docs/safety.md.
const CLASSES: usize = 18;
/// How often a seed has a class of faults: some seeds have few classes, others most of them.
const CLASS_SHARES: [f64; 3] = [0.15, 0.35, 0.6];
/// How often a fault hits another target as well, at about the same time.
const TWIN_SHARE: f64 = 0.25;
const TWIN_WITHIN_MS: u64 = 300;
/// How often a seed has favourite targets, and how often a fault of such a seed hits one. Many bugs
/// need several faults of a few nodes, and a client that stays as it is.
const FAVOURITES_SHARE: f64 = 0.5;
const FAVOURED_SHARE: f64 = 0.8;
/// How often a fault begins while something is under way, and how long after it was sent: bytes
/// travel for up to 3 ms.
const AFTER_SENDING_SHARE: f64 = 0.3;
const AFTER_SENDING_MS: u64 = 9;
/// How long a fault waits at most until its client sends something.
pub(super) const SENDING_MAX: Duration = Duration::from_millis(400);
/// How long a fault lasts: most are short, and some outlast the longest quarantine of short leases.
const LASTS: Range<Duration> = Duration::from_millis(5)..Duration::from_secs(12);
/// How far a replica is behind its master.
const LAG: Range<Duration> = Duration::from_millis(10)..Duration::from_secs(4);
/// How often a seed has faults in which nobody promises exclusion; fencing tokens are in order all
/// the same.
const OUTSIDE_SHARE: f64 = 0.06;
/// How often a seed has all nodes restarted one by one.
const UPGRADE_SHARE: f64 = 0.1;
/// How often a seed has clocks that are stepped.
const CLOCKS_SHARE: f64 = 0.3;
/// For how long machines stand still.
const STANDSTILL: Range<Duration> = Duration::from_millis(20)..Duration::from_secs(5);
/// How far clocks are set back at most. Keys last longer by that.
const BACK_MAX: Duration = Duration::from_secs(1);
/// How often a seed has a client to which answers take long all the time, though not too long: what
/// it counts from an answer, and not from its question, is late. When another fault that slows the
/// client is healed, so is this one.
const FAR_SHARE: f64 = 0.1;
const FAR: Duration = Duration::from_millis(150);

/// Draws the faults of a run.
pub(super) fn draw(random: &mut StdRng, size: WorldSize) -> Faults {
    let share = CLASS_SHARES[random.random_range(0..CLASS_SHARES.len())];
    let mut classes: Vec<usize> = (0..CLASSES).filter(|_| random.random_bool(share)).collect();
    let exclusion = if random.random_bool(OUTSIDE_SHARE) {
        classes.extend([CLASSES, CLASSES]);
        Exclusion::NotPromised
    } else {
        Exclusion::Promised
    };
    let mean = random.random_range(200..3000_u64);
    let mut at = Duration::from_millis(random.random_range(200..3000));
    let favourites = PreferredTargets::draw(random, size);
    let mut list: Vec<Fault> = Vec::new();
    while at < size.faults_end && !classes.is_empty() {
        let class = classes[random.random_range(0..classes.len())];
        let mut add = |fault: Option<Fault>| {
            list.extend(fault.filter(|fault| list.iter().all(|earlier| !fault.overlaps(earlier))));
        };
        let first = fault(random, size, favourites, class, at);
        if random.random_bool(TWIN_SHARE) {
            let at = at + Duration::from_millis(random.random_range(0..TWIN_WITHIN_MS));
            let twin = fault(random, size, favourites, class, at);
            let is_healed_along = random.random_bool(0.5);
            let lasts = first
                .as_ref()
                .filter(|_| is_healed_along)
                .map(|first| first.lasts);
            add(twin.map(|twin| Fault {
                lasts: lasts.unwrap_or(twin.lasts),
                ..twin
            }));
        }
        add(first);
        at += Duration::from_millis(random.random_range(1..2 * mean));
    }
    // The numbers of generators of their own, so that the other faults of a seed stay as they were.
    let nodes = favourites.nodes(size);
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

    /// Adds it, unless it overlaps another one.
    pub(super) fn add_to(self, list: &mut Vec<Self>) {
        let overlaps = |other: &Self| self.overlaps(other) || other.overlaps(&self);
        if !list.iter().any(overlaps) {
            list.push(self);
        }
    }

    /// Whether it is the same fault as one that is not healed by then: healing the first would end
    /// the second half way, and what clients had to observe would be gone before they have.
    pub(super) fn overlaps(&self, earlier: &Self) -> bool {
        self.what == earlier.what && self.at <= earlier.at + earlier.lasts + SENDING_MAX * 2
    }
}

/// Restarts all nodes one by one, in some seeds.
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

/// Lets machines of clients stand still, in some seeds, and sets clocks of servers back.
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
        // A client stands still in one way at a time.
        let stands =
            |other: &Fault| other.what == FaultKind::Freeze(client) || fault.overlaps(other);
        if !list.iter().any(stands) {
            list.push(fault);
        }
    }
}

/// Steps the clocks of a minority of the servers ahead, in some seeds. Not where a replica takes
/// over: it gets the times at which keys end from its master's clock, and would keep them for as
/// long as that clock is ahead.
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

/// A duration of the range: a short one is as likely as one that is ten times as long.
pub(super) fn any_length(random: &mut StdRng, range: &Range<Duration>) -> Duration {
    let longest = range.end.as_secs_f64() / range.start.as_secs_f64();
    range
        .start
        .mul_f64(longest.powf(random.random_range(0.0..1.0)))
}

/// One client and as many neighbouring nodes as are a quorum.
#[derive(Clone, Copy)]
struct PreferredTargets {
    /// How often a fault hits them.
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

    /// At first each address leads to the server of its number.
    fn server(self, random: &mut StdRng, size: WorldSize) -> usize {
        if random.random_bool(self.share) {
            self.address(random, size)
        } else {
            random.random_range(0..size.addresses + size.spares)
        }
    }
}

fn fault(
    random: &mut StdRng,
    size: WorldSize,
    favourites: PreferredTargets,
    class: usize,
    at: Duration,
) -> Option<Fault> {
    let what = what(random, size, favourites, class);
    let begins = if random.random_bool(AFTER_SENDING_SHARE) {
        let client = favourites.client(random, size);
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
    favourites: PreferredTargets,
    class: usize,
) -> FaultKind {
    let client = favourites.client(random, size);
    let address = favourites.address(random, size);
    let server = favourites.server(random, size);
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

/// What users may be forbidden to do. `publish` is not among them: a client that connects meanwhile
/// goes by timers until it connects again.
const COMMANDS: [&str; 8] = [
    "set", "zadd", "get", "pexpire", "evalsha", "info", "config", "hset",
];
