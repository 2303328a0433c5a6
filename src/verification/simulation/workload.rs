//! The workload of simulated processes: they acquire, hold, extend, release or drop locks, or
//! cancel an operation halfway.

use std::time::Duration;

use futures::future::{join, join_all};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::RESOURCES;
use super::clients::World;
use super::locks::{self, Kind, Terms};
use super::membership::MembershipPhase;
use super::oracle::{HeldLockGuard, Process};
use super::stalled_waiters::{self, Obstacle};
use super::unrenewed_locks;
use crate::Redlock;
use crate::error::LockError;
use crate::protocol::Retry;

/// The maximum number of tasks per process that acquire locks.
const WORKERS: usize = 2;
/// How long a worker may keep holding a lock after the faults have ended.
const HOLDS_ON: Duration = Duration::from_millis(500);
/// The probability that a lease without automatic renewal is extended just before its deadline.
const LATE_SHARE: f64 = 0.3;
/// Every client must acquire a free lock within this time after the last fault has been healed and
/// the last misconfigured client has gone.
const SERVED_WITHIN: Duration = Duration::from_secs(60);
/// The minimum wait after healing. It applies to a client that starts to acquire only after its
/// time limit, and may have to wait for other clients.
const HEALED_WAIT_MIN: Duration = Duration::from_secs(3);
/// How many locks each worker acquires in the calm phase.
const CALM_LOCKS: usize = 2;

/// The probability that polling of a lock future is interrupted during the faults, and the longest
/// such gap, in milliseconds.
const GAP_SHARE: f64 = 0.1;
const GAP_MAX: u64 = 2000;
/// The maximum wait in the calm phase. It is longer than the oracle allows a lock with a waiter to
/// stay free.
const CALM_WAIT: Duration = Duration::from_secs(40);

/// How long [`contend_continuously`] runs.
const CROWD_LASTS: Duration = Duration::from_secs(6);
/// The longest time for which a lock is held in [`contend_continuously`].
const CROWD_HOLDS: u64 = 40;
/// The longest wait that is allowed in [`contend_continuously`]: a hundred times the hold time. The
/// longest wait measured in 200 seeds was 1.5 s, for a lock on all resources.
const FAIR_MAX: Duration = Duration::from_millis(100 * CROWD_HOLDS);

/// The kinds of locks that a run uses. Locks of different kinds share the names of their resources.
pub(super) struct Kinds {
    work: Vec<Kind>,
    /// The kinds that are used in the calm phase, in which all clients contend for the same lock.
    calm: Vec<Kind>,
}

/// The probability of [`HoldStyle::UntilExpiry`] in a process that has restarted with longer
/// leases, which the other clients have yet to learn of. Other processes use the probability in
/// [`LeaseLengths`](super::clients::LeaseLengths).
const NEW_TO_THE_END: f64 = 0.6;
/// The probability that a run uses a given kind of lock.
const KIND_SHARE: f64 = 0.5;

impl Kinds {
    pub(super) fn draw(random: &mut StdRng) -> Self {
        let mut work: Vec<_> = Kind::ALL
            .into_iter()
            .filter(|_| random.random_bool(KIND_SHARE))
            .collect();
        if work.is_empty() {
            work.push(Kind::Mutex);
        }
        // A lock on all resources is a different lock than a lock on one of them, so the calm phase
        // does not mix the two.
        let (several, one): (Vec<_>, Vec<_>) = work.iter().partition(|kind| **kind == Kind::Multi);
        let calm = if one.is_empty() || !several.is_empty() && random.random_bool(0.5) {
            several
        } else {
            one
        };
        Self { work, calm }
    }

    /// Returns whether the run uses nearly all kinds of locks. Only such a run ends with
    /// [`contend_continuously`].
    pub(super) fn are_mixed(&self) -> bool {
        self.work.len() + 1 >= Kind::ALL.len()
    }
}

/// The context in which one process runs its workload.
pub(super) struct Session<'a> {
    pub(super) world: &'a World,
    pub(super) process: &'a Process,
    pub(super) redlock: &'a Redlock,
    pub(super) naming: MembershipPhase,
    /// In milliseconds, like `ttl`.
    pub(super) max_ttl: u64,
    pub(super) ttl: u64,
    pub(super) keep_alive: bool,
}

/// Runs lock cycles until the faults have ended and the process uses the final node list.
pub(super) async fn work(session: &Session<'_>, random: &mut StdRng) {
    let workers = random.random_range(1..=WORKERS);
    let randoms = seeds(workers, random);
    let pause_max_ms = random.random_range(20..600);
    let workers = join_all(randoms.map(|mut random| async move {
        while session.goes_on() {
            section(session, &mut random).await;
            let pause = millis(&mut random, pause_max_ms);
            tokio::time::sleep(pause.min(session.may_hold())).await;
        }
    }));
    match session.world.left_seed {
        Some(seed) => drop(join(workers, unrenewed_locks::work(session, seed)).await),
        None => drop(workers.await),
    }
}

/// Acquires every lock once, after all faults were healed. The time limits count from the last
/// disturbance.
pub(super) async fn heal(session: &Session<'_>, random: &mut StdRng) {
    let world = session.world;
    let time_left = |limit: Duration| {
        let left = (world.undisturbed() + limit).saturating_sub(world.internet.time().now());
        left.max(HEALED_WAIT_MIN)
    };
    // With long leases, killed processes may block the common locks for more than a minute. So
    // check the one-minute bound with a lock that only this process uses.
    if world.scale.patience > SERVED_WITHIN {
        let owner = session.process.owner();
        let lock = session.redlock.lock(owner.as_str());
        if let Err(error) = lock.max_wait(time_left(SERVED_WITHIN)).await {
            let text = format!("{owner} got no free lock a minute after all was healed: {error}");
            world.oracle.violation(&text);
        }
    }
    for name in RESOURCES {
        let kind = one_of(&world.kinds.work, random);
        let terms = Terms {
            max_wait: time_left(world.scale.patience),
            ..session.terms(session.ttl)
        };
        match session.lock(kind, name, terms).await {
            Ok(holding) => holding.release().await,
            Err(error) => {
                let owner = session.process.owner();
                let text =
                    format!("{owner} got no {name} ({kind:?}) after all was healed: {error}");
                world.oracle.violation(&text);
            }
        }
    }
}

/// Returns a separate random generator for each worker of a process.
fn seeds(workers: usize, random: &mut StdRng) -> impl Iterator<Item = StdRng> + use<> {
    let randoms = (0..workers).map(|_| StdRng::seed_from_u64(random.random()));
    randoms.collect::<Vec<_>>().into_iter()
}

/// Contends for one lock without faults. Many of the calls are cancelled while they wait.
pub(super) async fn calm(session: &Session<'_>, random: &mut StdRng) {
    join_all(seeds(WORKERS, random).map(|mut random| async move {
        for _ in 0..CALM_LOCKS {
            calm_section(session, &mut random).await;
            tokio::time::sleep(millis(&mut random, 40)).await;
        }
    }))
    .await;
}

/// Contends as in the calm phase, while the first client creates stalled waiters. `all_done`
/// completes when all clients have had their locks.
pub(super) async fn obstructed(
    session: &Session<'_>,
    obstacle: Obstacle,
    all_done: impl Future,
    random: &mut StdRng,
) {
    let World { oracle, scale, .. } = session.world;
    oracle.allow_free(obstacle.free_max(Duration::from_millis(scale.shortest_ttl)));
    let mut obstacle_random = StdRng::seed_from_u64(random.random());
    let mut unpolled_futures = Vec::new();
    let obstruct = async {
        if session.process.client > 0 {
            return;
        }
        session.note(&format!("is in the way: {obstacle:?}"));
        match obstacle {
            Obstacle::CrashLoop => {
                let left =
                    stalled_waiters::crash_loop(&session.world.internet, &mut obstacle_random)
                        .await;
                oracle.with_outcome(|outcome| outcome.count("dead queue entries", left));
            }
            Obstacle::Unpolled(futures) => {
                for _ in 0..futures {
                    unpolled_futures.extend(unpolled(session, &mut obstacle_random).await);
                }
            }
        }
    };
    join(calm(session, random), obstruct).await;
    all_done.await;
}

/// Starts to acquire the lock of the calm phase, and returns the pending future, or `None` if it
/// completes at once. The oracle does not count the future as a live waiter.
async fn unpolled<'a>(
    session: &'a Session<'_>,
    random: &mut StdRng,
) -> Option<impl Sized + use<'a>> {
    let World { oracle, scale, .. } = session.world;
    let kind = one_of(&session.world.kinds.calm, random);
    let terms = Terms {
        max_wait: CALM_WAIT,
        ..session.terms(scale.shortest_ttl)
    };
    let mut lock = Box::pin(locks::lock(session.redlock, kind, RESOURCES[0], terms));
    if stalled_waiters::poll_briefly(lock.as_mut(), random)
        .await
        .is_some()
    {
        return None;
    }
    oracle.with_outcome(|outcome| outcome.count("lock futures that are not polled", 1));
    Some(lock)
}

async fn calm_section(session: &Session<'_>, random: &mut StdRng) {
    let world = session.world;
    let kind = one_of(&world.kinds.calm, random);
    let terms = Terms {
        max_wait: CALM_WAIT,
        ..session.terms(world.scale.shortest_max_ttl())
    };
    let limit = if random.random_bool(0.4) {
        millis(random, 60)
    } else {
        CALM_WAIT * 2
    };
    let lock = session.lock(kind, RESOURCES[0], terms);
    match tokio::time::timeout(limit, lock).await {
        Ok(Ok(holding)) => {
            tokio::time::sleep(millis(random, 20)).await;
            let_go(session, holding, random).await;
        }
        Ok(Err(error)) => {
            let text = format!("no {kind:?} while all is calm: {error}");
            world.oracle.violation(&text);
        }
        Err(_) => {}
    }
}

/// Contends without pauses for all locks of the run's kinds, so that each lock is always wanted.
/// Checks that no waiter starves, whatever the mix of kinds.
pub(super) async fn crowd(session: &Session<'_>, random: &mut StdRng) {
    let world = session.world;
    let time = world.internet.time();
    let ends = time.now() + CROWD_LASTS;
    join_all(seeds(WORKERS, random).map(|mut random| async move {
        while time.now() < ends {
            let kind = one_of(&world.kinds.work, &mut random);
            let name = RESOURCES[random.random_range(0..RESOURCES.len())];
            let terms = Terms {
                max_wait: CROWD_LASTS * 2,
                ..session.terms(world.scale.shortest_max_ttl())
            };
            let began = time.now();
            match session.lock(kind, name, terms).await {
                Ok(holding) => {
                    let waited = time.now() - began;
                    if waited > FAIR_MAX {
                        let text = format!("a {kind:?} of {name} waited for {waited:?} in a crowd");
                        world.oracle.violation(&text);
                    }
                    tokio::time::sleep(millis(&mut random, CROWD_HOLDS)).await;
                    let_go(session, holding, &mut random).await;
                }
                Err(error) => {
                    let text = format!("no {kind:?} in a crowd: {error}");
                    world.oracle.violation(&text);
                }
            }
        }
    }))
    .await;
}

/// Runs one lock cycle with random options: acquires a lock, holds it, and releases or drops it.
async fn section(session: &Session<'_>, random: &mut StdRng) {
    let Session { world, process, .. } = session;
    let name = RESOURCES[random.random_range(0..RESOURCES.len())];
    let kind = one_of(&world.kinds.work, random);
    let style = HoldStyle::draw(session, random);
    let downgrades = kind == Kind::Writer && random.random_bool(0.3);
    let mut terms = style.terms(session, random);
    if downgrades && let HoldStyle::AtWork { .. } = style {
        terms.ttl = Duration::from_millis(world.scale.shortest_ttl);
        terms.keep_alive = true;
        terms.max_hold = None;
    }
    let cancel_after = millis(random, 5000);
    let gives_up = random.random_bool(0.2);
    let tries = !gives_up && random.random_bool(0.1);
    let lock = session.lock(kind, name, Terms { tries, ..terms });
    let locked = if gives_up {
        match tokio::time::timeout(cancel_after, lock).await {
            Ok(locked) => locked,
            Err(_) => return session.note("gives up"),
        }
    } else if random.random_bool(GAP_SHARE) {
        stalled_waiters::with_gap(lock, millis(random, GAP_MAX), random).await
    } else {
        lock.await
    };
    let mut holding = match locked {
        Ok(holding) => holding,
        Err(error) => {
            return world
                .oracle
                .handle_failed(process, kind, &error.to_string());
        }
    };
    hold(session, &mut holding, style, random).await;
    if downgrades {
        session.note("goes on reading");
        holding.downgrade().await;
        let second_lock = take_beside(session, name, terms, random).await;
        hold(session, &mut holding, style, random).await;
        if let Some(second_lock) = second_lock {
            let_go(session, second_lock, random).await;
        }
    }
    let_go(session, holding, random).await;
}

/// Acquires a lock on another resource, with the same options as the held lock. Leases with the
/// same short TTL are often renewed by one command, even if their kinds differ.
async fn take_beside(
    session: &Session<'_>,
    held: &str,
    terms: Terms,
    random: &mut StdRng,
) -> Option<HeldLockGuard> {
    let Session { world, process, .. } = session;
    let name = RESOURCES.into_iter().find(|name| *name != held)?;
    let kinds = world.kinds.work.iter().copied();
    let kinds: Vec<_> = kinds.filter(|kind| *kind != Kind::Multi).collect();
    let kind = one_of(&kinds, random);
    let locked = session.lock(kind, name, terms).await;
    locked
        .map_err(|error| {
            world
                .oracle
                .handle_failed(process, kind, &error.to_string());
        })
        .ok()
}

/// How a lock is held.
#[derive(Clone, Copy, Debug)]
enum HoldStyle {
    /// The lock is held for a random work time, and occasionally extended by up to
    /// `longest_extension` milliseconds.
    AtWork { longest_extension: u64 },
    /// The lock is acquired with the maximum TTL, and held without renewals until it expires.
    ToTheEnd,
}

impl HoldStyle {
    fn draw(session: &Session<'_>, random: &mut StdRng) -> Self {
        let scale = &session.world.scale;
        let is_longer = session.max_ttl > scale.max_ttls[0];
        let share = if session.process.number > 0 && is_longer {
            NEW_TO_THE_END
        } else {
            scale.to_the_end
        };
        if random.random_bool(share) {
            return Self::ToTheEnd;
        }
        let is_short = random.random_bool(0.5);
        Self::AtWork {
            longest_extension: if is_short {
                scale.shortest_ttl
            } else {
                session.max_ttl
            },
        }
    }

    fn terms(self, session: &Session<'_>, random: &mut StdRng) -> Terms {
        let scale = &session.world.scale;
        let retry = match random.random_range(0..8) {
            0 => Retry::exponential(Duration::from_millis(10), Duration::from_millis(500)),
            1 => Retry::fixed(5, Duration::from_millis(100)),
            _ => Retry::default(),
        };
        let max_wait = millis(random, 4000);
        let is_short = random.random_bool(0.3);
        let is_limited = random.random_bool(0.1);
        let max_hold = is_limited.then(|| millis(random, scale.longest_hold));
        let ttl = if is_short {
            scale.shortest_ttl
        } else {
            session.ttl
        };
        let terms = Terms {
            max_wait,
            retry,
            ..session.terms(ttl)
        };
        match self {
            Self::AtWork { .. } => Terms {
                max_hold: max_hold.map(|hold| hold.max(Duration::from_millis(10))),
                ..terms
            },
            Self::ToTheEnd => Terms {
                ttl: Duration::from_millis(session.max_ttl),
                keep_alive: false,
                ..terms
            },
        }
    }
}

impl Session<'_> {
    /// Returns whether faults are still injected, or the process has yet to be restarted with
    /// another node list.
    pub(super) fn goes_on(&self) -> bool {
        !self.is_last() || self.world.internet.time().now() < self.world.faults_end
    }

    /// Returns whether the process is configured with the run's last node list alone.
    fn is_last(&self) -> bool {
        self.naming == self.world.members.last()
    }

    /// Returns how much longer a worker may hold a lock.
    fn may_hold(&self) -> Duration {
        let ends = self.world.faults_end + HOLDS_ON;
        if self.is_last() {
            ends.saturating_sub(self.world.internet.time().now())
        } else {
            Duration::MAX
        }
    }

    /// Acquires a lock, and reports the wait and the acquisition to the oracle.
    async fn lock(&self, kind: Kind, name: &str, terms: Terms) -> Result<HeldLockGuard, LockError> {
        let oracle = &self.world.oracle;
        let wait = oracle.start_wait(kind, name);
        let locked = locks::lock(self.redlock, kind, name, terms).await?;
        Ok(oracle.handle_acquired(self.process, kind, &wait, locked))
    }

    /// Returns the default options with a TTL of `ttl` milliseconds.
    fn terms(&self, ttl: u64) -> Terms {
        Terms {
            max_wait: Duration::ZERO,
            ttl: Duration::from_millis(ttl),
            keep_alive: self.keep_alive,
            retry: Retry::default(),
            max_hold: None,
            tries: false,
        }
    }

    /// Adds a line to the run's log, prefixed with the owner label of the process.
    fn note(&self, what: &str) {
        let text = format!("{} {what}", self.process.owner());
        self.world.oracle.note(&text);
    }
}

fn millis(random: &mut StdRng, limit: u64) -> Duration {
    Duration::from_millis(random.random_range(0..limit))
}

fn one_of(kinds: &[Kind], random: &mut StdRng) -> Kind {
    kinds[random.random_range(0..kinds.len())]
}

/// Holds the lock as `style` says, and extends it occasionally.
async fn hold(
    session: &Session<'_>,
    holding: &mut HeldLockGuard,
    style: HoldStyle,
    random: &mut StdRng,
) {
    let longest_extension = match style {
        HoldStyle::AtWork { longest_extension } => longest_extension,
        HoldStyle::ToTheEnd => {
            let limit = Duration::from_millis(2 * session.max_ttl);
            let is_lost = holding.is_lost_within(limit).await;
            return session.note(&format!("held its lock to the end: {is_lost}"));
        }
    };
    let extends = random.random_bool(0.5);
    let mut parts = if extends {
        random.random_range(1..8_u32)
    } else {
        1
    };
    let long = if random.random_bool(0.15) { 4 } else { 1 };
    let part = millis(random, session.world.scale.longest_hold * long) / parts;
    loop {
        let left = session.may_hold();
        if holding.is_lost_within(part.min(left)).await {
            return session.note("has lost its lock");
        }
        parts -= 1;
        if parts == 0 || left < part {
            return;
        }
        if !session.keep_alive && random.random_bool(LATE_SHARE) {
            // Extend so late that the replies may arrive after the deadline.
            let rest = holding.guard().remaining();
            let rest = rest.saturating_sub(millis(random, 20));
            if holding.is_lost_within(rest.min(session.may_hold())).await {
                return session.note("has lost its lock");
            }
        }
        let ttl = random.random_range(10..=longest_extension);
        extend(session, holding, Duration::from_millis(ttl)).await;
    }
}

async fn extend(session: &Session<'_>, holding: &HeldLockGuard, ttl: Duration) {
    let extended = holding.guard().extend(ttl).await;
    let is_frozen = session.process.ambient.is_frozen();
    if extended.is_ok() && !holding.guard().is_valid() && !is_frozen {
        let owner = session.process.owner();
        let text = format!("{owner} has extended a lease that is over");
        session.world.oracle.violation(&text);
    }
    let result = extended.map_or_else(|error| error.to_string(), |()| "done".to_owned());
    session.note(&format!("extends by {ttl:?}: {result}"));
}

async fn let_go(session: &Session<'_>, holding: HeldLockGuard, random: &mut StdRng) {
    if random.random_bool(0.8) {
        holding.release().await;
    } else {
        session.note("drops its lock");
        drop(holding);
    }
}
