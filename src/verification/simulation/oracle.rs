//! The safety oracle, whose checks must hold under all faults: mutual exclusion in true time,
//! increasing fencing tokens, and notification of holders when a lease is lost.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use super::clock::{ClientEnv, MachineFreeze, TrueTime};
use super::liveness::Waits;
use super::locks::{HeldLock, KEYS, Kind};
use super::network::{SimServer, SimulatedNetwork};
use super::outcome::Outcome;
use crate::lease::SharedLease;
use crate::lock::Guard;
use crate::protocol::ANNOUNCED_TTL_MAX;
use crate::types::Moment;

/// How late a running holder may be notified of the end of its lease. Timers are exact to a
/// millisecond, but tokio's timers follow true time, and the client's clock drifts from true time
/// by 300 ms during the longest lease (60 s).
const TELL_MAX: Duration = Duration::from_millis(400);

/// One process of a client. A client that is killed starts a new process later.
#[derive(Clone)]
pub(super) struct Process {
    pub(super) client: usize,
    pub(super) number: usize,
    pub(super) ambient: Arc<ClientEnv>,
}

impl Process {
    /// Returns the owner label that is part of all lock tokens of this process.
    pub(super) fn owner(&self) -> String {
        format!("client-{}-{}", self.client, self.number)
    }
}

/// Tracks the held locks and their tokens, checks them, and records the log and the violations.
pub(super) struct Oracle {
    time: TrueTime,
    internet: Arc<SimulatedNetwork>,
    exclusion: Exclusion,
    /// The largest number of nodes that is not a majority.
    minority: usize,
    seen: Mutex<OracleState>,
}

/// Whether mutual exclusion is guaranteed in a run. Faults outside the assumptions of
/// docs/safety.md make two holders possible, which is then not a violation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Exclusion {
    Promised,
    NotPromised,
}

#[derive(Default)]
struct OracleState {
    held: BTreeMap<u64, Held>,
    tokens: BTreeMap<String, FencingTokenLog>,
    owners: BTreeSet<String>,
    excused: BTreeSet<String>,
    gone: Vec<String>,
    left: Vec<UnrenewedLock>,
    waits: Waits,
    outcome: Outcome,
}

/// A lock that is not renewed, and the interval in which no other client may hold its resource.
struct UnrenewedLock {
    resource: String,
    token: String,
    since: Duration,
    until: Duration,
}

/// The fencing tokens of a resource, each with the time it was issued and the kind of the lock.
#[derive(Default)]
struct FencingTokenLog(Vec<(u64, Duration, Kind)>);

struct Held {
    process: Process,
    kind: Kind,
    resources: Vec<String>,
    token: String,
    lease: Weak<SharedLease>,
    /// The latest deadline that the oracle has seen. `raised_at` is when the oracle first saw it.
    deadline: Moment,
    raised_at: Duration,
    watch: LossWatch,
    /// When the lease was found to have ended: in true time, and by the client's clock, including
    /// any time for which the process was paused.
    over: Option<(Duration, Moment)>,
}

/// Whether the holder is waiting to be notified of the loss of its lease.
#[derive(Clone, Copy, PartialEq, Eq)]
enum LossWatch {
    Watching,
    Busy,
    Told,
}

impl Oracle {
    pub(super) fn new(
        internet: Arc<SimulatedNetwork>,
        exclusion: Exclusion,
        minority: usize,
    ) -> Arc<Self> {
        Arc::new(Self {
            time: internet.time(),
            internet,
            exclusion,
            minority,
            seen: Mutex::default(),
        })
    }

    pub(super) fn note(&self, text: &str) {
        self.seen.lock().unwrap().note(self.time.now(), text);
    }

    pub(super) fn violation(&self, text: &str) {
        self.seen.lock().unwrap().violation(self.time.now(), text);
    }

    pub(super) fn handle_fault(&self, kind: &str, text: &str) {
        self.with_outcome(|outcome| outcome.count(kind, 1));
        self.note(text);
    }

    /// Records that a process was terminated early. Its keys may remain until their TTL expires.
    pub(super) fn handle_gone(&self, process: &Process) {
        self.seen.lock().unwrap().gone.push(process.owner());
    }

    /// Starts the calm phase: no faults remain, so a free lock must be acquired immediately.
    pub(super) fn begin_calm(&self) {
        self.seen.lock().unwrap().waits.begin_calm(self.time.now());
    }

    /// Sets how long a lock may stay free while it has a waiter.
    pub(super) fn allow_free(&self, free_max: Duration) {
        self.seen.lock().unwrap().waits.allow(free_max);
    }

    /// Registers a waiter for a lock, until the returned value is dropped.
    pub(super) fn start_wait(self: &Arc<Self>, kind: Kind, resource: &str) -> Wait {
        let since = self.time.now();
        let wants = kind.wants(resource);
        let waits = &mut self.seen.lock().unwrap().waits;
        Wait {
            oracle: Arc::clone(self),
            number: waits.start(wants.clone(), kind.served(), since),
            wants,
            since,
        }
    }

    /// Records that a process has acquired a lock. Checks that no conflicting holder exists in true
    /// time, and that the fencing token is larger than the earlier ones.
    pub(super) fn handle_acquired(
        self: &Arc<Self>,
        process: &Process,
        kind: Kind,
        wait: &Wait,
        locked: HeldLock,
    ) -> HeldLockGuard {
        let now = self.time.now();
        let owner = process.owner();
        let guard = locked.guard();
        let token = guard.fencing_token().get();
        let mut seen = self.seen.lock().unwrap();
        let resource = guard.resource();
        let text = format!("{owner} has {resource} ({kind:?}) with token {token}");
        seen.note(now, &text);
        seen.outcome.count(format!("locks taken: {kind:?}"), 1);
        seen.outcome.leases += 1;
        let number = seen.outcome.leases;
        let deadline = guard.held().deadline();
        let held = Held {
            process: process.clone(),
            kind,
            resources: wait.wants.clone(),
            token: guard.token().to_owned(),
            lease: Arc::downgrade(guard.held()),
            deadline: deadline.map_or(Moment::default(), |(_, deadline)| deadline),
            raised_at: now,
            watch: LossWatch::Busy,
            over: None,
        };
        if !seen.owners.insert(held.token.clone()) {
            let text = format!("two locks have the owner token {}", held.token);
            seen.violation(now, &text);
        }
        // If the machine was frozen after it had sent the request, another client may hold the lock
        // by now, with a larger fencing token.
        let exclusion = if held.knows_too_little() {
            Exclusion::NotPromised
        } else {
            self.exclusion
        };
        for resource in &wait.wants {
            let tokens = seen.tokens.entry(resource.clone()).or_default();
            if let Some(earlier) = tokens.handle(token, kind, wait.since, now, exclusion) {
                let text = format!("{owner} has {resource} with token {token} after {earlier}");
                seen.violation(now, &text);
            }
        }
        seen.held.insert(number, held);
        let free = seen.waits.taken(&wait.wants, now);
        seen.judge_wait(&wait.wants, free, now);
        drop(seen);
        self.look();
        HeldLockGuard {
            oracle: Arc::clone(self),
            number,
            resources: wait.wants.clone(),
            locked: Some(locked),
        }
    }

    /// Records that an acquire call has returned an error.
    pub(super) fn handle_failed(&self, process: &Process, kind: Kind, why: &str) {
        self.with_outcome(|outcome| outcome.count(format!("calls in vain: {kind:?}"), 1));
        self.note(&format!(
            "{} has no lock ({kind:?}): {why}",
            process.owner()
        ));
    }

    /// Checks all leases for mutual exclusion and for timely loss notification. Runs at each
    /// acquisition, and periodically.
    pub(super) fn look(&self) {
        let now = self.time.now();
        let mut seen = self.seen.lock().unwrap();
        let mut violations = Vec::new();
        for held in seen.held.values_mut() {
            violations.extend(held.look(now));
        }
        if self.exclusion == Exclusion::Promised {
            let is_guaranteed = |held: &&Held| {
                held.is_valid() && !held.knows_too_little() && !held.is_in_hidden_time()
            };
            let valid: Vec<_> = seen.held.values().filter(is_guaranteed).collect();
            let resources: BTreeSet<_> = valid.iter().flat_map(|held| &held.resources).collect();
            for resource in resources {
                let holds = |held: &&&Held| held.resources.contains(resource);
                let holders: Vec<_> = valid.iter().filter(holds).collect();
                let exceeds_capacity = |held: &&&Held| held.kind.holders_max() < holders.len();
                let is_excused = |held: &&&Held| self.is_excused(held.raised_at, &held.token);
                if holders.iter().any(exceeds_capacity) && !holders.iter().any(is_excused) {
                    let owners: Vec<_> = holders.iter().map(|held| held.process.owner()).collect();
                    violations.push(format!("{} hold {resource}", owners.join(" and ")));
                }
            }
            for left in seen.left.iter().filter(|left| now < left.until) {
                let mut holders = valid
                    .iter()
                    .filter(|held| held.resources.contains(&left.resource));
                let beside = holders.find(|held| !self.is_excused(held.raised_at, &held.token));
                if let Some(held) = beside
                    && !self.is_excused(left.since, &left.token)
                {
                    let owner = held.process.owner();
                    violations.push(format!("{} and {owner} hold {}", left.token, left.resource));
                }
            }
        }
        for text in violations {
            seen.violation(now, &text);
        }
    }

    /// Records a lock that is not renewed. No other client may hold `resource` for `lasts` from
    /// now.
    pub(super) fn handle_left(&self, resource: &str, token: &str, lasts: Duration) {
        let now = self.time.now();
        // Allow for the drift of the nodes' clocks.
        let lasts = lasts
            .mul_f64(0.98)
            .saturating_sub(Duration::from_millis(50));
        let mut seen = self.seen.lock().unwrap();
        let text = format!("{token} has {resource} for {lasts:?}, and nobody renews it");
        seen.note(now, &text);
        seen.excused.insert(token.to_owned());
        let mut others = seen.left.iter();
        let beside = others.find(|other| {
            other.resource == resource
                && now < other.until
                && !self.is_excused(other.since, &other.token)
        });
        let wrong = beside.map(|other| format!("{} and {token} hold {resource}", other.token));
        if let Some(wrong) = wrong.filter(|_| self.exclusion == Exclusion::Promised) {
            seen.violation(now, &wrong);
        }
        seen.left.push(UnrenewedLock {
            resource: resource.to_owned(),
            token: token.to_owned(),
            since: now,
            until: now + lasts,
        });
        drop(seen);
        self.look();
    }

    /// Stops tracking the unrenewed lock with this token, which is about to be released.
    pub(super) fn handle_left_over(&self, token: &str) {
        let mut seen = self.seen.lock().unwrap();
        seen.left.retain(|left| left.token != token);
    }

    /// Returns the time at which the last unrenewed lock expires.
    pub(super) fn left_until(&self) -> Duration {
        let seen = self.seen.lock().unwrap();
        let ends = seen.left.iter().map(|left| left.until);
        ends.max().unwrap_or_default()
    }

    /// Returns whether another client may hold a lock that was last granted or renewed at `since`.
    /// This is a limit that docs/safety.md states: no quarantine covers more than 20 s, so an older
    /// lock is protected only while a majority of the nodes still has its key.
    fn is_excused(&self, since: Duration, token: &str) -> bool {
        let now = self.time.now();
        let has_key = |server: &&Arc<SimServer>| {
            let mut holders = KEYS.iter().flat_map(|key| server.holders(key));
            holders.any(|holder| holder == token)
        };
        let is_forgotten =
            || self.internet.servers().iter().filter(has_key).count() <= self.minority;
        since + ANNOUNCED_TTL_MAX < now && is_forgotten()
    }

    /// Allows keys with this token to remain after the lease has ended, for example because a
    /// server has lost the release.
    pub(super) fn excuse(&self, token: String) {
        self.seen.lock().unwrap().excused.insert(token);
    }

    /// Returns whether a key with this token may exist: its lease is held, its process was
    /// terminated early, or the token was passed to [`Self::tolerate_leftover_key`].
    pub(super) fn may_be_there(&self, token: &str) -> bool {
        let seen = self.seen.lock().unwrap();
        seen.excused.contains(token)
            || seen.held.values().any(|held| held.token == token)
            // In a leader's token, the owner label follows the term.
            || seen.gone.iter().any(|owner| token.split(':').any(|part| part == owner))
    }

    /// Returns whether this token belongs to a held lock that also excludes readers.
    pub(super) fn excludes_readers(&self, token: &str) -> bool {
        let seen = self.seen.lock().unwrap();
        let mut held = seen.held.values();
        held.any(|held| held.token == token && held.kind != Kind::Reader)
    }

    pub(super) fn with_outcome(&self, change: impl FnOnce(&mut Outcome)) {
        change(&mut self.seen.lock().unwrap().outcome);
    }

    pub(super) fn outcome(&self) -> Outcome {
        std::mem::take(&mut self.seen.lock().unwrap().outcome)
    }
}

impl OracleState {
    fn note(&mut self, time: Duration, text: &str) {
        let line = format!("{:>8.3} {text}", time.as_secs_f64());
        self.outcome.log.push(line);
    }

    fn violation(&mut self, time: Duration, text: &str) {
        self.note(time, &format!("VIOLATION {text}"));
        self.outcome.violations.push(text.to_owned());
    }

    /// Records that `wants` was free for the time `free` while it had a waiter, and reports a
    /// violation if that exceeds the limit.
    fn judge_wait(&mut self, wants: &[String], free: Duration, now: Duration) {
        self.outcome.longest_free = self.outcome.longest_free.max(free);
        if free > self.waits.free_max() {
            let wants = wants.join(", ");
            let text = format!("{wants} was free for {free:?} although somebody waited");
            self.violation(now, &text);
        }
    }
}

impl FencingTokenLog {
    /// Records a fencing token, and returns an earlier token that conflicts with it. Tokens must
    /// always be unique. If exclusion is promised, they must increase between locks that exclude
    /// each other. Otherwise, and among shared locks, they must increase only if a lock was
    /// requested after the other one was acquired.
    fn handle(
        &mut self,
        token: u64,
        kind: Kind,
        requested_at: Duration,
        now: Duration,
        exclusion: Exclusion,
    ) -> Option<u64> {
        let conflicts = |(other, acquired_at, its_kind): &&(u64, Duration, Kind)| {
            let excluded = kind.is_exclusive() || its_kind.is_exclusive();
            let is_ordered =
                excluded && exclusion == Exclusion::Promised || *acquired_at < requested_at;
            token == *other || token < *other && is_ordered
        };
        let conflict = self
            .0
            .iter()
            .rev()
            .find(conflicts)
            .map(|(other, ..)| *other);
        self.0.push((token, now, kind));
        conflict
    }
}

impl Held {
    /// Updates the tracked state from the lease. Returns the violation, if there is one.
    fn look(&mut self, now: Duration) -> Option<String> {
        let lease = self.lease.upgrade();
        if let Some((_, deadline)) = lease.and_then(|lease| lease.deadline())
            && self.deadline < deadline
        {
            self.deadline = deadline;
            self.raised_at = now;
        }
        if self.knows_too_little() {
            self.over = None;
            return None;
        }
        let ambient = &self.process.ambient;
        let clock = ambient.truly_now();
        match (self.is_valid(), self.over) {
            (true, None) => {}
            (true, Some((_, at))) => {
                self.over = None;
                // The machine may have been frozen together with its clock, by which `max_hold` is
                // measured.
                if clock >= at {
                    return Some(format!(
                        "the lease of {} is valid after its end",
                        self.name()
                    ));
                }
            }
            (false, None) => self.over = Some((now, clock)),
            // The holder cannot be notified until it resumes.
            (false, Some(_)) if ambient.is_frozen() || ambient.is_blocked() => {
                self.over = Some((now, clock));
            }
            (false, Some((since, _))) => {
                if self.watch == LossWatch::Watching && now - since > TELL_MAX {
                    self.watch = LossWatch::Told;
                    return Some(format!("the loss by {} is not told", self.name()));
                }
            }
        }
        None
    }

    fn name(&self) -> String {
        let resources = self.resources.join(", ");
        format!("{} of {resources}", self.process.owner())
    }

    /// Returns whether the holder's machine was frozen, and the holder has not yet read the clocks
    /// of enough nodes to intersect every quorum. Until then, the holder cannot detect the freeze.
    /// docs/safety.md states this limit.
    fn knows_too_little(&self) -> bool {
        let Some(MachineFreeze { at, .. }) = self.process.ambient.last_standstill() else {
            return false;
        };
        let lease = self.lease.upgrade();
        lease.is_some_and(|lease| {
            let clocks = &lease.coordinator.nodes.tracker.clock_guard;
            !clocks.are_read_since(at)
        })
    }

    /// Returns whether the lease is valid only because the holder's clock stopped during a freeze
    /// shorter than the round trips of two clock readings. A client cannot distinguish such a
    /// freeze from network latency. docs/safety.md states this limit.
    fn is_in_hidden_time(&self) -> bool {
        let ambient = &self.process.ambient;
        let (Some(MachineFreeze { lasted, .. }), Some(lease)) =
            (ambient.last_standstill(), self.lease.upgrade())
        else {
            return false;
        };
        let round_trip = lease
            .coordinator
            .nodes
            .tracker
            .clock_guard
            .longest_round_trip();
        lasted < round_trip * 2 && self.deadline <= ambient.truly_now() + lasted
    }

    fn is_valid(&self) -> bool {
        let lease = self.lease.upgrade();
        let deadline = lease.and_then(|lease| lease.deadline());
        deadline.is_some_and(|(_, deadline)| self.process.ambient.truly_now() < deadline)
    }
}

/// A waiter that is registered with the oracle until this value is dropped.
pub(super) struct Wait {
    oracle: Arc<Oracle>,
    wants: Vec<String>,
    number: u64,
    since: Duration,
}

impl Drop for Wait {
    fn drop(&mut self) {
        let now = self.oracle.time.now();
        let mut seen = self.oracle.seen.lock().unwrap();
        let free = seen.waits.end(self.number, now);
        seen.judge_wait(&self.wants, free, now);
    }
}

/// A held lock that the oracle tracks until it is dropped or released.
pub(super) struct HeldLockGuard {
    oracle: Arc<Oracle>,
    number: u64,
    resources: Vec<String>,
    locked: Option<HeldLock>,
}

impl HeldLockGuard {
    pub(super) fn guard(&self) -> &Guard {
        self.locked.as_ref().expect("it is held").guard()
    }

    /// Waits at most `time` for the loss of the lease. Returns whether the lease was lost.
    pub(super) async fn is_lost_within(&mut self, time: Duration) -> bool {
        self.change(|held| held.watch = LossWatch::Watching);
        let lost = tokio::time::timeout(time, self.guard().lost()).await;
        let watch = if lost.is_ok() {
            self.oracle
                .with_outcome(|outcome| outcome.count("losses", 1));
            LossWatch::Told
        } else {
            LossWatch::Busy
        };
        self.change(|held| held.watch = watch);
        lost.is_ok()
    }

    /// Downgrades a write lock to a read lock. Other readers are allowed from the start of the
    /// call.
    pub(super) async fn downgrade(&mut self) {
        self.change(|held| held.kind = Kind::Reader);
        let locked = self.locked.take().expect("it is held").downgrade().await;
        self.locked = Some(locked);
    }

    pub(super) async fn release(mut self) {
        self.let_go();
        let locked = self.locked.take().expect("it is held");
        let token = locked.guard().token().to_owned();
        let name = locked.guard().resource().to_owned();
        let owner = token.split(':').next().unwrap_or_default();
        let released = locked.release().await;
        self.oracle
            .note(&format!("{owner} has released {name}: {released:?}"));
    }

    fn change(&self, change: impl FnOnce(&mut Held)) {
        if let Some(held) = self.oracle.seen.lock().unwrap().held.get_mut(&self.number) {
            change(held);
        }
    }

    fn let_go(&self) {
        let now = self.oracle.time.now();
        let mut seen = self.oracle.seen.lock().unwrap();
        if seen.held.remove(&self.number).is_some() {
            seen.waits.freed(&self.resources, now);
        }
    }
}

impl Drop for HeldLockGuard {
    fn drop(&mut self) {
        self.let_go();
    }
}
