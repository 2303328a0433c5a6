//! The workload of simulated processes: they acquire, hold, extend, release or drop locks, or
//! cancel an operation halfway.

use std::time::Duration;

use futures::future::{join, join_all};
use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

use super::clients::World;
use super::locks::{self, AcquireOptions, LockKind};
use super::membership::MembershipPhase;
use super::stalled_waiters::{self, Obstacle};
use super::unrenewed_locks;
use crate::Redlock;
use crate::Retry;
use crate::error::LockError;
use crate::verification::simulation::RESOURCES;
use crate::verification::simulation::oracles::safety::{Process, TrackedLock};

/// The maximum number of tasks per process that acquire locks.
const WORKERS: usize = 2;
/// How long a worker may keep holding a lock after the faults have ended.
const HOLD_AFTER_FAULTS_MAX: Duration = Duration::from_millis(500);
/// The probability that a lease without automatic renewal is extended just before its deadline.
const LATE_EXTENSION_SHARE: f64 = 0.3;
/// The time limit for every client to acquire a free lock. It starts once the last fault has been
/// healed and the last misconfigured client has gone.
const SERVED_WITHIN: Duration = Duration::from_mins(1);
/// The minimum time that a client waits for a lock after the faults are healed. The client's time
/// limit may already have passed when it starts to acquire. It still needs time to wait for other
/// clients.
const HEALED_WAIT_MIN: Duration = Duration::from_secs(3);
/// How long each call of a burst waits.
const BURST_WAIT: Duration = Duration::from_secs(1);
/// How many locks each worker acquires in the calm phase.
const CALM_LOCKS: usize = 2;
/// How many tries a client makes in [`try_simultaneously`], by the client's number.
const SIMULTANEOUS_TRIES: [usize; 2] = [3, 1];

/// `GAP_SHARE` is the probability that a worker temporarily stops polling a lock future during the
/// faults. `GAP_MAX` is the longest such gap, in milliseconds.
const GAP_SHARE: f64 = 0.1;
const GAP_MAX: u64 = 2000;
/// How long an acquire call waits in the calm (fault-free) phase. The oracle limits how long a lock
/// may stay free while it has a waiter. This wait is longer, so that the oracle detects a missed
/// wake-up before the call gives up.
const CALM_WAIT: Duration = Duration::from_secs(40);

/// How long [`contend_continuously`] runs.
const CONTENTION_DURATION: Duration = Duration::from_secs(6);
/// The longest time for which a lock is held in [`contend_continuously`].
const CONTENTION_HOLD_MAX_MS: u64 = 40;
/// The longest wait that is allowed in [`contend_continuously`]: a hundred times the hold time. The
/// longest wait measured in 200 seeds was 1.5 s, for a lock on all resources.
const FAIR_WAIT_MAX: Duration = Duration::from_millis(100 * CONTENTION_HOLD_MAX_MS);

/// The kinds of locks that a run uses. Locks of different kinds share the names of their resources.
pub(crate) struct LockKindMix {
    all: Vec<LockKind>,
    /// The kinds that are used in the calm phase, in which all clients contend for the same lock.
    calm_phase: Vec<LockKind>,
}

/// The probability of [`HoldStyle::UntilExpiry`] in a process that has restarted with a longer
/// `max_ttl`. The other clients have yet to learn of that `max_ttl`. All other processes use the
/// probability in [`LeaseLengths`](super::clients::LeaseLengths).
const RESTARTED_HOLD_UNTIL_EXPIRY_SHARE: f64 = 0.6;
/// The probability that a run uses a given kind of lock.
const KIND_SHARE: f64 = 0.5;

impl LockKindMix {
    pub(crate) fn draw(random: &mut StdRng) -> Self {
        let mut work: Vec<_> = LockKind::ALL
            .into_iter()
            .filter(|_| random.random_bool(KIND_SHARE))
            .collect();
        if work.is_empty() {
            work.push(LockKind::Mutex);
        }
        // A lock on all resources is a different lock than a lock on one of them, so the calm phase
        // does not mix the two.
        let (several, one): (Vec<_>, Vec<_>) =
            work.iter().partition(|kind| **kind == LockKind::Multi);
        let calm = if one.is_empty() || !several.is_empty() && random.random_bool(0.5) {
            several
        } else {
            one
        };
        Self {
            all: work,
            calm_phase: calm,
        }
    }

    /// Returns whether the run uses nearly all kinds of locks. Only such a run ends with
    /// [`contend_continuously`].
    pub(crate) fn has_nearly_all_kinds(&self) -> bool {
        self.all.len() + 1 >= LockKind::ALL.len()
    }
}

/// The context in which one process runs its workload.
pub(crate) struct Session<'a> {
    pub(crate) world: &'a World,
    pub(crate) process: &'a Process,
    pub(crate) redlock: &'a Redlock,
    pub(crate) phase: MembershipPhase,
    /// The process's `max_ttl` setting, in milliseconds. `ttl` uses that unit too.
    pub(crate) max_ttl: u64,
    pub(crate) ttl: u64,
    pub(crate) keep_alive: bool,
}

/// Runs lock cycles until the faults have ended and the process uses the final node list.
pub(crate) async fn run_fault_phase(session: &Session<'_>, random: &mut StdRng) {
    let workers = random.random_range(1..=WORKERS);
    let randoms = worker_rngs(workers, random);
    let pause_max_ms = random.random_range(20..600);
    let workers = join_all(randoms.map(|mut random| async move {
        while session.is_in_fault_phase() {
            run_lock_cycle(session, &mut random).await;
            let pause = random_millis_below(&mut random, pause_max_ms);
            tokio::time::sleep(pause.min(session.remaining_hold_time())).await;
        }
    }));
    match session.world.unrenewed_locks_seed {
        Some(seed) => drop(join(workers, unrenewed_locks::run_workload(session, seed)).await),
        None => drop(workers.await),
    }
}

/// Requests `calls` locks at once. The bursts of all clients use the same names.
pub(crate) async fn run_burst(session: &Session<'_>, calls: usize) {
    let Session { world, process, .. } = session;
    let burst = join_all((0..calls).map(async |number| {
        let kind = world.kinds.all[number % world.kinds.all.len()];
        let options = AcquireOptions {
            max_wait: BURST_WAIT,
            is_single_attempt: number % 3 == 2,
            ..session.default_options(session.ttl)
        };
        match session
            .acquire_tracked(kind, &format!("burst{number}"), options)
            .await
        {
            Ok(holding) => holding.release().await,
            Err(error) => world
                .oracle
                .handle_acquire_failed(process, kind, &error.to_string()),
        }
    }));
    join(burst, count_stranded_burst(session)).await;
}

/// The counter of [`count_stranded_burst`].
pub(crate) const STRANDED_BURSTS: &str = "bursts with many stranded heads";

/// Counts a burst whose first attempts have stranded many waiters, so that the summary shows
/// whether the seeds reach that state.
async fn count_stranded_burst(session: &Session<'_>) {
    tokio::time::sleep(BURST_WAIT * 3 / 10).await;
    let queues = &session.redlock.coordinator.queues;
    if queues.update(|local| local.has_many_stranded()) {
        let oracle = &session.world.oracle;
        oracle.with_outcome(|outcome| outcome.add_to_counter(STRANDED_BURSTS, 1));
    }
}

/// Acquires every lock once, after all faults were healed. The time limits count from the last
/// disturbance: a fault, a change of the node list, or a misconfigured client.
pub(crate) async fn acquire_all_after_healing(session: &Session<'_>, random: &mut StdRng) {
    let world = session.world;
    let time_left = |limit: Duration| {
        let left = (world.undisturbed_since() + limit).saturating_sub(world.network.time().now());
        left.max(HEALED_WAIT_MIN)
    };
    // With long leases, killed processes may block the common locks for more than a minute. So
    // check the one-minute bound with a lock that only this process uses.
    if world.lease_lengths.recovery_max > SERVED_WITHIN {
        let owner = session.process.owner_label();
        let lock = session.redlock.lock(owner.as_str());
        if let Err(error) = lock.max_wait(time_left(SERVED_WITHIN)).await {
            let text = format!("{owner} got no free lock a minute after all was healed: {error}");
            world.oracle.report_violation(&text);
        }
    }
    for name in RESOURCES {
        let kind = random_kind(&world.kinds.all, random);
        let options = AcquireOptions {
            max_wait: time_left(world.lease_lengths.recovery_max),
            ..session.default_options(session.ttl)
        };
        match session.acquire_tracked(kind, name, options).await {
            Ok(holding) => holding.release().await,
            Err(error) => {
                let owner = session.process.owner_label();
                let text =
                    format!("{owner} got no {name} ({kind:?}) after all was healed: {error}");
                world.oracle.report_violation(&text);
            }
        }
    }
}

/// Returns a separate random generator for each worker of a process.
fn worker_rngs(workers: usize, random: &mut StdRng) -> impl Iterator<Item = StdRng> + use<> {
    let randoms = (0..workers).map(|_| StdRng::seed_from_u64(random.random()));
    randoms.collect::<Vec<_>>().into_iter()
}

/// Contends for one lock without faults. Many of the calls are cancelled while they wait.
pub(crate) async fn run_calm_phase(session: &Session<'_>, random: &mut StdRng) {
    join_all(worker_rngs(WORKERS, random).map(|mut random| async move {
        for _ in 0..CALM_LOCKS {
            run_calm_lock_cycle(session, &mut random).await;
            tokio::time::sleep(random_millis_below(&mut random, 40)).await;
        }
    }))
    .await;
}

/// Makes simultaneous tries, reports them to the refusal oracle, and returns the acquired locks.
pub(crate) async fn try_simultaneously(session: &Session<'_>, kind: LockKind) -> Vec<TrackedLock> {
    let world = session.world;
    let options = AcquireOptions {
        is_single_attempt: true,
        ..session.default_options(world.lease_lengths.shortest_max_ttl())
    };
    let count = SIMULTANEOUS_TRIES[session.process.client % SIMULTANEOUS_TRIES.len()];
    let tries = (0..count).map(|_| session.acquire_tracked(kind, RESOURCES[0], options));
    let held: Vec<_> = join_all(tries).await.into_iter().flatten().collect();
    world.refusal_oracle.handle_tries(count, held.len());
    held
}

/// Contends as in the calm phase, while the first client creates stalled waiters. `all_done`
/// completes when all clients have had their locks.
pub(crate) async fn contend_with_obstacle(
    session: &Session<'_>,
    obstacle: Obstacle,
    all_done: impl Future,
    random: &mut StdRng,
) {
    let World {
        oracle,
        lease_lengths,
        ..
    } = session.world;
    oracle.set_free_time_limit(
        obstacle.free_time_limit(Duration::from_millis(lease_lengths.shortest_ttl)),
    );
    let mut obstacle_random = StdRng::seed_from_u64(random.random());
    let mut unpolled_futures = Vec::new();
    let obstruct = async {
        if session.process.client > 0 {
            return;
        }
        session.log(&format!("is in the way: {obstacle:?}"));
        match obstacle {
            Obstacle::CrashLoop => {
                let left = stalled_waiters::simulate_crash_loop(
                    &session.world.network,
                    &mut obstacle_random,
                )
                .await;
                oracle.with_outcome(|outcome| outcome.add_to_counter("dead queue entries", left));
            }
            Obstacle::Unpolled(futures) => {
                for _ in 0..futures {
                    unpolled_futures
                        .extend(start_unpolled_acquire(session, &mut obstacle_random).await);
                }
            }
        }
    };
    join(run_calm_phase(session, random), obstruct).await;
    all_done.await;
}

/// Starts to acquire the lock that clients contend for in the calm (fault-free) phase. Returns the
/// pending future, or `None` if it completes at once. The oracle does not count the future as a
/// live waiter.
async fn start_unpolled_acquire<'a>(
    session: &'a Session<'_>,
    random: &mut StdRng,
) -> Option<impl Sized + use<'a>> {
    let World {
        oracle,
        lease_lengths,
        ..
    } = session.world;
    let kind = random_kind(&session.world.kinds.calm_phase, random);
    let options = AcquireOptions {
        max_wait: CALM_WAIT,
        ..session.default_options(lease_lengths.shortest_ttl)
    };
    let mut lock = Box::pin(locks::acquire(session.redlock, kind, RESOURCES[0], options));
    if stalled_waiters::poll_briefly(lock.as_mut(), random)
        .await
        .is_some()
    {
        return None;
    }
    oracle.with_outcome(|outcome| outcome.add_to_counter("lock futures that are not polled", 1));
    Some(lock)
}

async fn run_calm_lock_cycle(session: &Session<'_>, random: &mut StdRng) {
    let world = session.world;
    let kind = random_kind(&world.kinds.calm_phase, random);
    let options = AcquireOptions {
        max_wait: CALM_WAIT,
        ..session.default_options(world.lease_lengths.shortest_max_ttl())
    };
    let limit = if random.random_bool(0.4) {
        random_millis_below(random, 60)
    } else {
        CALM_WAIT * 2
    };
    let lock = session.acquire_tracked(kind, RESOURCES[0], options);
    match tokio::time::timeout(limit, lock).await {
        Ok(Ok(holding)) => {
            tokio::time::sleep(random_millis_below(random, 20)).await;
            release_or_drop(session, holding, random).await;
        }
        Ok(Err(error)) => {
            let text = format!("no {kind:?} while all is calm: {error}");
            world.oracle.report_violation(&text);
        }
        Err(_) => {}
    }
}

/// Contends without pauses for all locks of the run's kinds, so that each lock is always wanted.
/// Checks that no waiter starves, whatever the mix of kinds.
pub(crate) async fn contend_continuously(session: &Session<'_>, random: &mut StdRng) {
    let world = session.world;
    let time = world.network.time();
    let ends = time.now() + CONTENTION_DURATION;
    join_all(worker_rngs(WORKERS, random).map(|mut random| async move {
        while time.now() < ends {
            let kind = random_kind(&world.kinds.all, &mut random);
            let name = RESOURCES[random.random_range(0..RESOURCES.len())];
            let options = AcquireOptions {
                max_wait: CONTENTION_DURATION * 2,
                ..session.default_options(world.lease_lengths.shortest_max_ttl())
            };
            let began = time.now();
            match session.acquire_tracked(kind, name, options).await {
                Ok(holding) => {
                    let waited = time.now() - began;
                    if waited > FAIR_WAIT_MAX {
                        let text = format!("a {kind:?} of {name} waited for {waited:?} in a crowd");
                        world.oracle.report_violation(&text);
                    }
                    tokio::time::sleep(random_millis_below(&mut random, CONTENTION_HOLD_MAX_MS))
                        .await;
                    release_or_drop(session, holding, &mut random).await;
                }
                Err(error) => {
                    let text = format!("no {kind:?} in a crowd: {error}");
                    world.oracle.report_violation(&text);
                }
            }
        }
    }))
    .await;
}

/// Runs one lock cycle with random options: acquires a lock, holds it, and releases or drops it.
async fn run_lock_cycle(session: &Session<'_>, random: &mut StdRng) {
    let Session { world, process, .. } = session;
    let name = RESOURCES[random.random_range(0..RESOURCES.len())];
    let kind = random_kind(&world.kinds.all, random);
    let style = HoldStyle::draw(session, random);
    let downgrades = kind == LockKind::Writer && random.random_bool(0.3);
    let mut options = style.draw_options(session, random);
    if downgrades && let HoldStyle::UntilWorkIsDone { .. } = style {
        options.ttl = Duration::from_millis(world.lease_lengths.shortest_ttl);
        options.keep_alive = true;
        options.max_hold = None;
    }
    let cancel_after = random_millis_below(random, 5000);
    let gives_up = random.random_bool(0.2);
    let tries = !gives_up && random.random_bool(0.1);
    let lock = session.acquire_tracked(
        kind,
        name,
        AcquireOptions {
            is_single_attempt: tries,
            ..options
        },
    );
    let locked = if gives_up {
        match tokio::time::timeout(cancel_after, lock).await {
            Ok(locked) => locked,
            Err(_) => return session.log("gives up"),
        }
    } else if random.random_bool(GAP_SHARE) {
        stalled_waiters::await_with_polling_gap(lock, random_millis_below(random, GAP_MAX), random)
            .await
    } else {
        lock.await
    };
    let mut holding = match locked {
        Ok(holding) => holding,
        Err(error) => {
            return world
                .oracle
                .handle_acquire_failed(process, kind, &error.to_string());
        }
    };
    hold_lock(session, &mut holding, style, random).await;
    if downgrades {
        session.log("goes on reading");
        holding.downgrade().await;
        let second_lock = acquire_other_resource(session, name, options, random).await;
        hold_lock(session, &mut holding, style, random).await;
        if let Some(second_lock) = second_lock {
            release_or_drop(session, second_lock, random).await;
        }
    }
    release_or_drop(session, holding, random).await;
}

/// Acquires a second lock on another resource, with the same options as the held lock. This tests
/// batched renewals: leases with the same short TTL are often renewed by one command, even if their
/// kinds differ.
async fn acquire_other_resource(
    session: &Session<'_>,
    held: &str,
    options: AcquireOptions,
    random: &mut StdRng,
) -> Option<TrackedLock> {
    let Session { world, process, .. } = session;
    let name = RESOURCES.into_iter().find(|name| *name != held)?;
    let kinds = world.kinds.all.iter().copied();
    let kinds: Vec<_> = kinds.filter(|kind| *kind != LockKind::Multi).collect();
    let kind = random_kind(&kinds, random);
    let locked = session.acquire_tracked(kind, name, options).await;
    locked
        .map_err(|error| {
            world
                .oracle
                .handle_acquire_failed(process, kind, &error.to_string());
        })
        .ok()
}

/// How a lock is held.
#[derive(Clone, Copy, Debug)]
enum HoldStyle {
    /// The lock is held for a random work time, and occasionally extended by up to
    /// `longest_extension` milliseconds.
    UntilWorkIsDone { longest_extension: u64 },
    /// The lock is acquired with the maximum TTL, and held without renewals until it expires.
    UntilExpiry,
}

impl HoldStyle {
    fn draw(session: &Session<'_>, random: &mut StdRng) -> Self {
        let lease_lengths = &session.world.lease_lengths;
        let is_longer = session.max_ttl > lease_lengths.max_ttls[0];
        let share = if session.process.number > 0 && is_longer {
            RESTARTED_HOLD_UNTIL_EXPIRY_SHARE
        } else {
            lease_lengths.hold_until_expiry_share
        };
        if random.random_bool(share) {
            return Self::UntilExpiry;
        }
        let is_short = random.random_bool(0.5);
        Self::UntilWorkIsDone {
            longest_extension: if is_short {
                lease_lengths.shortest_ttl
            } else {
                session.max_ttl
            },
        }
    }

    fn draw_options(self, session: &Session<'_>, random: &mut StdRng) -> AcquireOptions {
        let lease_lengths = &session.world.lease_lengths;
        let retry = match random.random_range(0..8) {
            0 => Retry::exponential(Duration::from_millis(10), Duration::from_millis(500)),
            1 => Retry::fixed(5, Duration::from_millis(100)),
            _ => Retry::default(),
        };
        let max_wait = random_millis_below(random, 4000);
        let is_short = random.random_bool(0.3);
        let is_limited = random.random_bool(0.1);
        let max_hold = is_limited.then(|| random_millis_below(random, lease_lengths.longest_hold));
        let ttl = if is_short {
            lease_lengths.shortest_ttl
        } else {
            session.ttl
        };
        let options = AcquireOptions {
            max_wait,
            retry,
            ..session.default_options(ttl)
        };
        match self {
            Self::UntilWorkIsDone { .. } => AcquireOptions {
                max_hold: max_hold.map(|hold| hold.max(Duration::from_millis(10))),
                ..options
            },
            Self::UntilExpiry => AcquireOptions {
                ttl: Duration::from_millis(session.max_ttl),
                keep_alive: false,
                ..options
            },
        }
    }
}

impl Session<'_> {
    /// Returns whether faults are still injected, or the node list is still changing. A process that
    /// has the final list keeps locking until then, to contend with processes that use two lists.
    pub(crate) fn is_in_fault_phase(&self) -> bool {
        self.is_node_list_changing() || self.world.network.time().now() < self.world.faults_end
    }

    fn is_node_list_changing(&self) -> bool {
        let stable_since = &self.world.membership_stable_since;
        self.world.node_lists.has_change() && stable_since.read_with(Option::is_none)
    }

    /// Returns how much longer a worker may hold a lock. There is no limit for a process that the
    /// operator has yet to restart with the final node list.
    fn remaining_hold_time(&self) -> Duration {
        if self.phase != self.world.node_lists.last_phase() {
            return Duration::MAX;
        }
        let ends = self.world.faults_end + HOLD_AFTER_FAULTS_MAX;
        let left = ends.saturating_sub(self.world.network.time().now());
        if self.is_node_list_changing() {
            left.max(HOLD_AFTER_FAULTS_MAX)
        } else {
            left
        }
    }

    /// Acquires a lock, and reports the wait and the acquisition to the oracle.
    async fn acquire_tracked(
        &self,
        kind: LockKind,
        name: &str,
        options: AcquireOptions,
    ) -> Result<TrackedLock, LockError> {
        let oracle = &self.world.oracle;
        let wait = oracle.start_wait(kind, name);
        let locked = locks::acquire(self.redlock, kind, name, options).await?;
        Ok(oracle.handle_acquired(self.process, kind, &wait, locked))
    }

    /// Returns the default options with a TTL of `ttl` milliseconds.
    fn default_options(&self, ttl: u64) -> AcquireOptions {
        AcquireOptions {
            max_wait: Duration::ZERO,
            ttl: Duration::from_millis(ttl),
            keep_alive: self.keep_alive,
            retry: Retry::default(),
            max_hold: None,
            is_single_attempt: false,
        }
    }

    /// Adds a line to the run's log, prefixed with the owner label of the process.
    fn log(&self, what: &str) {
        let text = format!("{} {what}", self.process.owner_label());
        self.world.oracle.log(&text);
    }
}

fn random_millis_below(random: &mut StdRng, limit: u64) -> Duration {
    Duration::from_millis(random.random_range(0..limit))
}

fn random_kind(kinds: &[LockKind], random: &mut StdRng) -> LockKind {
    kinds[random.random_range(0..kinds.len())]
}

/// Holds the lock as `style` says, and extends it occasionally.
async fn hold_lock(
    session: &Session<'_>,
    holding: &mut TrackedLock,
    style: HoldStyle,
    random: &mut StdRng,
) {
    let longest_extension = match style {
        HoldStyle::UntilWorkIsDone { longest_extension } => longest_extension,
        HoldStyle::UntilExpiry => {
            let limit = Duration::from_millis(2 * session.max_ttl);
            let is_lost = holding.wait_for_loss(limit).await;
            return session.log(&format!("held its lock to the end: {is_lost}"));
        }
    };
    let extends = random.random_bool(0.5);
    let mut parts = if extends {
        random.random_range(1..8_u32)
    } else {
        1
    };
    let long = if random.random_bool(0.15) { 4 } else { 1 };
    let part = random_millis_below(random, session.world.lease_lengths.longest_hold * long) / parts;
    loop {
        let left = session.remaining_hold_time();
        if holding.wait_for_loss(part.min(left)).await {
            return session.log("has lost its lock");
        }
        parts -= 1;
        if parts == 0 || left < part {
            return;
        }
        if !session.keep_alive && random.random_bool(LATE_EXTENSION_SHARE) {
            // Extend so late that the replies may arrive after the deadline.
            let rest = holding.guard().remaining();
            let rest = rest.saturating_sub(random_millis_below(random, 20));
            if holding
                .wait_for_loss(rest.min(session.remaining_hold_time()))
                .await
            {
                return session.log("has lost its lock");
            }
        }
        let ttl = random.random_range(10..=longest_extension);
        extend_and_check(session, holding, Duration::from_millis(ttl)).await;
    }
}

async fn extend_and_check(session: &Session<'_>, holding: &TrackedLock, ttl: Duration) {
    let extended = holding.guard().extend(ttl).await;
    let is_frozen = session.process.env.is_paused();
    if extended.is_ok() && !holding.guard().is_valid() && !is_frozen {
        let owner = session.process.owner_label();
        let text = format!("{owner} has extended a lease that is over");
        session.world.oracle.report_violation(&text);
    }
    let result = extended.map_or_else(|error| error.to_string(), |()| "done".to_owned());
    session.log(&format!("extends by {ttl:?}: {result}"));
}

async fn release_or_drop(session: &Session<'_>, holding: TrackedLock, random: &mut StdRng) {
    if random.random_bool(0.8) {
        holding.release().await;
    } else {
        session.log("drops its lock");
        drop(holding);
    }
}
