//! The safety oracle, whose checks must hold under all faults: mutual exclusion in true time,
//! increasing fencing tokens, and notification of holders when a lease is lost.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use super::liveness::LivenessOracle;
use crate::lease::SharedLease;
use crate::lock::Guard;
use crate::protocol::ANNOUNCED_TTL_MAX;
use crate::types::{LockValue, Moment};
use crate::verification::simulation::rig::clock::{ClientEnv, MachineFreeze, TrueTime};
use crate::verification::simulation::rig::locks::{HeldLock, LOCK_KEYS, LockKind};
use crate::verification::simulation::rig::network::{SimServer, SimulatedNetwork};
use crate::verification::simulation::rig::outcome::Outcome;

/// How late a running holder may be notified of the end of its lease. Timers are exact to a
/// millisecond, but they follow the simulation's true time. The client's clock drifts from true
/// time by up to 300 ms during the longest lease (60 s).
const LOSS_NOTIFICATION_DELAY_MAX: Duration = Duration::from_millis(400);

/// One process of a client. A client that is killed starts a new process later.
#[derive(Clone)]
pub(crate) struct Process {
    pub(crate) client: usize,
    pub(crate) number: usize,
    pub(crate) env: Arc<ClientEnv>,
}

impl Process {
    /// Returns the owner label that is part of all lock tokens of this process.
    pub(crate) fn owner_label(&self) -> String {
        format!("client-{}-{}", self.client, self.number)
    }
}

/// Tracks the held locks and their tokens, checks them, and records the log and the violations.
pub(crate) struct Oracle {
    time: TrueTime,
    network: Arc<SimulatedNetwork>,
    exclusion: Exclusion,
    /// The largest number of nodes that is not a majority.
    minority: usize,
    state: Mutex<OracleState>,
}

/// Whether mutual exclusion is guaranteed in a run. Faults outside the assumptions of
/// docs/safety.md make two holders possible, which is then not a violation.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Exclusion {
    Promised,
    NotPromised,
}

#[derive(Default)]
struct OracleState {
    held: BTreeMap<u64, TrackedLease>,
    fencing_tokens: BTreeMap<String, FencingTokenLog>,
    used_tokens: BTreeSet<String>,
    tolerated_tokens: BTreeSet<String>,
    terminated_owners: Vec<String>,
    unrenewed: Vec<UnrenewedLock>,
    /// For the random part of each token, how many keys its confirmed rounds may still restore.
    restores_left: BTreeMap<String, usize>,
    liveness: LivenessOracle,
    outcome: Outcome,
}

/// A lock that is not renewed, and the interval in which no other client may hold its resource.
struct UnrenewedLock {
    resource: String,
    token: String,
    since: Duration,
    until: Duration,
    /// Whether a release or a `shorten` has begun, which may undo any later extension.
    is_ending: bool,
}

/// The fencing tokens of a resource, each with the time it was issued, the kind of the lock, and a
/// permit's slot.
#[derive(Default)]
struct FencingTokenLog(Vec<(u64, Duration, (LockKind, Option<usize>))>);

struct TrackedLease {
    process: Process,
    kind: LockKind,
    resources: Vec<String>,
    token: String,
    lease: Weak<SharedLease>,
    /// The latest deadline that the oracle has seen. `raised_at` is when the oracle first saw it.
    deadline: Moment,
    raised_at: Duration,
    watch: LossWatch,
    /// When the oracle found that the lease had ended. The first value is true time. The second is
    /// the client's clock, which here keeps running during a process pause.
    ended_at: Option<(Duration, Moment)>,
}

/// Whether the holder is waiting to be notified of the loss of its lease.
#[derive(Clone, Copy, PartialEq, Eq)]
enum LossWatch {
    Watching,
    NotWatching,
    Notified,
}

impl Oracle {
    pub(crate) fn new(
        network: Arc<SimulatedNetwork>,
        exclusion: Exclusion,
        minority: usize,
    ) -> Arc<Self> {
        Arc::new(Self {
            time: network.time(),
            network,
            exclusion,
            minority,
            state: Mutex::default(),
        })
    }

    pub(crate) fn log(&self, text: &str) {
        self.state.lock().unwrap().log(self.time.now(), text);
    }

    pub(crate) fn report_violation(&self, text: &str) {
        self.state
            .lock()
            .unwrap()
            .report_violation(self.time.now(), text);
    }

    pub(crate) fn record_fault(&self, kind: &str, text: &str) {
        self.with_outcome(|outcome| outcome.add_to_counter(kind, 1));
        self.log(text);
    }

    /// Records that a process was terminated early. Its keys may remain until their TTL expires.
    pub(crate) fn handle_process_terminated(&self, process: &Process) {
        self.state
            .lock()
            .unwrap()
            .terminated_owners
            .push(process.owner_label());
    }

    /// Starts the calm phase: no faults remain, so a free lock must be acquired immediately.
    pub(crate) fn begin_calm_phase(&self) {
        self.state
            .lock()
            .unwrap()
            .liveness
            .begin_calm_phase(self.time.now());
    }

    /// Sets how long a lock may stay free while it has a waiter.
    pub(crate) fn set_free_time_limit(&self, free_max: Duration) {
        self.state
            .lock()
            .unwrap()
            .liveness
            .set_free_time_limit(free_max);
    }

    /// Registers a waiter for a lock, until the returned value is dropped.
    pub(crate) fn start_wait(self: &Arc<Self>, kind: LockKind, resource: &str) -> TrackedWait {
        let since = self.time.now();
        let wants = kind.claimed_resources(resource);
        let waits = &mut self.state.lock().unwrap().liveness;
        TrackedWait {
            oracle: Arc::clone(self),
            number: waits.add_waiter(wants.clone(), kind.guaranteed_capacity(), since),
            wants,
            since,
        }
    }

    /// Records that a process has acquired a lock. Checks that no conflicting holder exists in true
    /// time, and that the fencing token is larger than the earlier ones.
    pub(crate) fn handle_acquired(
        self: &Arc<Self>,
        process: &Process,
        kind: LockKind,
        wait: &TrackedWait,
        locked: HeldLock,
    ) -> TrackedLock {
        let now = self.time.now();
        let owner = process.owner_label();
        let guard = locked.guard();
        let token = guard.fencing_token().get();
        let mut seen = self.state.lock().unwrap();
        let resource = guard.resource();
        let text = format!("{owner} has {resource} ({kind:?}) with token {token}");
        seen.log(now, &text);
        seen.outcome
            .add_to_counter(format!("locks taken: {kind:?}"), 1);
        seen.outcome.leases += 1;
        let number = seen.outcome.leases;
        let deadline = guard.shared_lease().now_and_deadline();
        let held = TrackedLease {
            process: process.clone(),
            kind,
            resources: wait.wants.clone(),
            token: guard.token().to_owned(),
            lease: Arc::downgrade(guard.shared_lease()),
            deadline: deadline.map_or(Moment::default(), |(_, deadline)| deadline),
            raised_at: now,
            watch: LossWatch::NotWatching,
            ended_at: None,
        };
        if !seen.used_tokens.insert(held.token.clone()) {
            let text = format!("two locks have the owner token {}", held.token);
            seen.report_violation(now, &text);
        }
        // If the machine was frozen after it had sent the request, another client may hold the lock
        // by now, with a larger fencing token.
        let exclusion = if held.may_be_unaware_of_freeze() {
            Exclusion::NotPromised
        } else {
            self.exclusion
        };
        let claim = guard.shared_lease().claim();
        let holder = (kind, claim.as_slot().map(|slot| slot.number));
        for resource in &wait.wants {
            let tokens = seen.fencing_tokens.entry(resource.clone()).or_default();
            if let Some(earlier) =
                tokens.record_and_find_conflict(token, holder, wait.since, now, exclusion)
            {
                let text = format!("{owner} has {resource} with token {token} after {earlier}");
                seen.report_violation(now, &text);
            }
        }
        seen.held.insert(number, held);
        let free = seen.liveness.handle_acquired(&wait.wants, now);
        seen.check_free_time(&wait.wants, free, now);
        drop(seen);
        self.check_leases();
        TrackedLock {
            oracle: Arc::clone(self),
            number,
            resources: wait.wants.clone(),
            locked: Some(locked),
        }
    }

    /// Records that an acquire call has returned an error.
    pub(crate) fn handle_acquire_failed(&self, process: &Process, kind: LockKind, why: &str) {
        self.with_outcome(|outcome| outcome.add_to_counter(format!("calls in vain: {kind:?}"), 1));
        self.log(&format!(
            "{} has no lock ({kind:?}): {why}",
            process.owner_label()
        ));
    }

    /// Checks all leases for mutual exclusion and for timely loss notification. Runs at each
    /// acquisition, and periodically.
    pub(crate) fn check_leases(&self) {
        let now = self.time.now();
        let mut seen = self.state.lock().unwrap();
        let mut violations = Vec::new();
        for held in seen.held.values_mut() {
            violations.extend(held.update_and_check(now));
        }
        if self.exclusion == Exclusion::Promised {
            let is_guaranteed = |held: &&TrackedLease| {
                held.is_valid()
                    && !held.may_be_unaware_of_freeze()
                    && !held.is_prolonged_by_undetectable_freeze()
            };
            let valid: Vec<_> = seen.held.values().filter(is_guaranteed).collect();
            let resources: BTreeSet<_> = valid.iter().flat_map(|held| &held.resources).collect();
            for resource in resources {
                let holds = |held: &&&TrackedLease| held.resources.contains(resource);
                let holders: Vec<_> = valid.iter().filter(holds).collect();
                let exceeds_capacity =
                    |held: &&&TrackedLease| held.kind.holders_max() < holders.len();
                let is_excused = |held: &&&TrackedLease| {
                    self.is_exempt_from_exclusion(held.raised_at, &held.token)
                };
                if holders.iter().any(exceeds_capacity) && !holders.iter().any(is_excused) {
                    let owners: Vec<_> = holders
                        .iter()
                        .map(|held| held.process.owner_label())
                        .collect();
                    violations.push(format!("{} hold {resource}", owners.join(" and ")));
                }
            }
            for left in seen.unrenewed.iter().filter(|left| now < left.until) {
                let mut holders = valid
                    .iter()
                    .filter(|held| held.resources.contains(&left.resource));
                let beside = holders
                    .find(|held| !self.is_exempt_from_exclusion(held.raised_at, &held.token));
                if let Some(held) = beside
                    && !self.is_exempt_from_exclusion(left.since, &left.token)
                {
                    let owner = held.process.owner_label();
                    violations.push(format!("{} and {owner} hold {}", left.token, left.resource));
                }
            }
        }
        for text in violations {
            seen.report_violation(now, &text);
        }
    }

    /// Records that a lock that is not renewed was acquired or extended. No other client may hold
    /// `resource` for `lasts` from now.
    pub(crate) fn track_unrenewed_lock(&self, resource: &str, token: &str, lasts: Duration) {
        let now = self.time.now();
        let lasts = without_drift(lasts);
        let mut seen = self.state.lock().unwrap();
        if seen
            .unrenewed
            .iter()
            .any(|it| it.token == token && it.is_ending)
        {
            return;
        }
        let text = format!("{token} has {resource} for {lasts:?}, and nobody renews it");
        seen.log(now, &text);
        let mut others = seen.unrenewed.iter();
        let beside = others.find(|other| {
            other.resource == resource
                && other.token != token
                && now < other.until
                && !self.is_exempt_from_exclusion(other.since, &other.token)
        });
        let wrong = beside.map(|other| format!("{} and {token} hold {resource}", other.token));
        if let Some(wrong) = wrong.filter(|_| self.exclusion == Exclusion::Promised) {
            seen.report_violation(now, &wrong);
        }
        seen.unrenewed.push(UnrenewedLock {
            resource: resource.to_owned(),
            token: token.to_owned(),
            since: now,
            until: now + lasts,
            is_ending: false,
        });
        drop(seen);
        self.check_leases();
    }

    /// Records that the unrenewed lock with this token is about to be released, or shortened to
    /// `lasts`.
    pub(crate) fn end_unrenewed_lock(&self, token: &str, lasts: Duration) {
        let until = self.time.now() + without_drift(lasts);
        let mut seen = self.state.lock().unwrap();
        for lock in seen.unrenewed.iter_mut().filter(|it| it.token == token) {
            lock.until = lock.until.min(until);
            lock.is_ending = true;
        }
    }

    /// Returns the resource and the token of the latest token lock that any client has acquired or
    /// extended.
    pub(crate) fn latest_token_lock(&self) -> Option<(String, String)> {
        let seen = self.state.lock().unwrap();
        let has_value = |token: &str| LockValue::new(token.as_bytes()).custom_value().is_some();
        let lock = seen.unrenewed.iter().rfind(|it| has_value(&it.token))?;
        Some((lock.resource.clone(), lock.token.clone()))
    }

    /// Records that a quorum has confirmed a lock without a lease, so that the nodes outside that
    /// quorum may get its key.
    pub(crate) fn allow_restores(&self, token: &str, nodes: usize) {
        let restores = &mut self.state.lock().unwrap().restores_left;
        *restores.entry(random_part(token).to_owned()).or_default() += nodes;
    }

    /// Uses up one of the restores that [`Self::allow_restores`] has allowed, if one is left.
    pub(crate) fn use_restore(&self, token: &str) -> bool {
        let restores = &mut self.state.lock().unwrap().restores_left;
        let left = restores
            .get_mut(random_part(token))
            .filter(|left| **left > 0);
        left.map(|left| *left -= 1).is_some()
    }

    /// Returns the time at which the last unrenewed lock expires.
    pub(crate) fn last_unrenewed_expiry(&self) -> Duration {
        let seen = self.state.lock().unwrap();
        let ends = seen.unrenewed.iter().map(|left| left.until);
        ends.max().unwrap_or_default()
    }

    /// Returns whether a second holder is tolerated for a lock that was last granted or renewed at
    /// `since`. No quarantine covers more than 20 s, so an older lock is protected only while a
    /// majority of the nodes still has its key. docs/safety.md states this limit.
    fn is_exempt_from_exclusion(&self, since: Duration, token: &str) -> bool {
        let now = self.time.now();
        let has_key = |server: &&Arc<SimServer>| {
            let mut holders = LOCK_KEYS.iter().flat_map(|key| server.holder_tokens(key));
            holders.any(|holder| holder == token)
        };
        let is_forgotten =
            || self.network.servers().iter().filter(has_key).count() <= self.minority;
        since + ANNOUNCED_TTL_MAX < now && is_forgotten()
    }

    /// Allows keys with this token to remain after the lease has ended, for example because a
    /// server has lost the release.
    pub(crate) fn tolerate_leftover_key(&self, token: String) {
        self.state.lock().unwrap().tolerated_tokens.insert(token);
    }

    /// Returns whether a key with this token may exist: it belongs to an unrenewed lock, or it
    /// [may come back](Self::may_key_come_back).
    pub(crate) fn is_key_allowed(&self, token: &str) -> bool {
        let is_meant = |lock: &UnrenewedLock| lock.token == token;
        self.may_key_come_back(token) || self.state.lock().unwrap().unrenewed.iter().any(is_meant)
    }

    /// Returns whether a key with this token may be set at any time: its lease is held, its process
    /// was terminated early, or the token was passed to [`Self::tolerate_leftover_key`].
    pub(crate) fn may_key_come_back(&self, token: &str) -> bool {
        let seen = self.state.lock().unwrap();
        seen.tolerated_tokens.contains(token)
            || seen.held.values().any(|held| held.token == token)
            // Search all parts of the token: in a leader's token, the election term comes first.
            || seen.terminated_owners.iter().any(|owner| token.split(':').any(|part| part == owner))
    }

    /// Returns whether `process` holds a lease that is still valid.
    pub(crate) fn has_valid_lease(&self, process: &Process) -> bool {
        let owner = process.owner_label();
        let seen = self.state.lock().unwrap();
        let mut held = seen.held.values();
        held.any(|held| held.process.owner_label() == owner && held.is_valid())
    }

    /// Returns whether this token belongs to a held lock that also excludes readers.
    pub(crate) fn excludes_readers(&self, token: &str) -> bool {
        let seen = self.state.lock().unwrap();
        let mut held = seen.held.values();
        held.any(|held| held.token == token && held.kind != LockKind::Reader)
    }

    pub(crate) fn with_outcome(&self, change: impl FnOnce(&mut Outcome)) {
        change(&mut self.state.lock().unwrap().outcome);
    }

    pub(crate) fn take_outcome(&self) -> Outcome {
        std::mem::take(&mut self.state.lock().unwrap().outcome)
    }
}

/// Allows for the drift of the nodes' clocks.
fn without_drift(lasts: Duration) -> Duration {
    lasts
        .mul_f64(0.98)
        .saturating_sub(Duration::from_millis(50))
}

/// Returns the part of a token that `leave` does not change.
fn random_part(token: &str) -> &str {
    token.rsplit_once(':').map_or(token, |(_, random)| random)
}

impl OracleState {
    fn log(&mut self, time: Duration, text: &str) {
        let line = format!("{:>8.3} {text}", time.as_secs_f64());
        self.outcome.log.push(line);
    }

    fn report_violation(&mut self, time: Duration, text: &str) {
        self.log(time, &format!("VIOLATION {text}"));
        self.outcome.violations.push(text.to_owned());
    }

    /// Records that the resources in `wants` stayed free for the duration `free` although they had
    /// a waiter. Reports a violation if that exceeds the limit.
    fn check_free_time(&mut self, wants: &[String], free: Duration, now: Duration) {
        self.outcome.longest_free_time = self.outcome.longest_free_time.max(free);
        if free > self.liveness.free_time_limit() {
            let wants = wants.join(", ");
            let text = format!("{wants} was free for {free:?} although somebody waited");
            self.report_violation(now, &text);
        }
    }
}

impl FencingTokenLog {
    /// Records a fencing token, and returns an earlier token that conflicts with it. The rules are:
    ///
    /// - Tokens are always unique, unless both belong to readers, or to different slots.
    /// - A lock that was requested after another one was acquired has the larger token.
    /// - If the run promises mutual exclusion, the later of two conflicting locks has the larger
    ///   token.
    fn record_and_find_conflict(
        &mut self,
        token: u64,
        (kind, slot): (LockKind, Option<usize>),
        requested_at: Duration,
        now: Duration,
        exclusion: Exclusion,
    ) -> Option<u64> {
        let conflicts = |&&(other, acquired_at, (its_kind, its_slot)): &&(_, _, (LockKind, _))| {
            let excluded = kind.is_exclusive() || its_kind.is_exclusive();
            let is_ordered =
                excluded && exclusion == Exclusion::Promised || acquired_at < requested_at;
            let is_unique = excluded || slot.is_some() && slot == its_slot;
            token == other && is_unique || token <= other && is_ordered
        };
        let conflict = self
            .0
            .iter()
            .rev()
            .find(conflicts)
            .map(|(other, ..)| *other);
        self.0.push((token, now, (kind, slot)));
        conflict
    }
}

impl TrackedLease {
    /// Updates the tracked state from the lease. Returns the violation, if there is one.
    fn update_and_check(&mut self, now: Duration) -> Option<String> {
        let lease = self.lease.upgrade();
        if let Some((_, deadline)) = lease.and_then(|lease| lease.now_and_deadline())
            && self.deadline < deadline
        {
            self.deadline = deadline;
            self.raised_at = now;
        }
        if self.may_be_unaware_of_freeze() {
            self.ended_at = None;
            return None;
        }
        let env = &self.process.env;
        let clock = env.now_ignoring_pause();
        match (self.is_valid(), self.ended_at) {
            (true, None) => {}
            (true, Some((_, at))) => {
                self.ended_at = None;
                // A lease must not become valid again after it has ended. The exception is a holder
                // whose clock has not reached the end time yet. That can happen after a machine
                // freeze, because a freeze also stops the clock that measures `max_hold`.
                if clock >= at {
                    return Some(format!(
                        "the lease of {} is valid after its end",
                        self.describe()
                    ));
                }
            }
            (false, None) => self.ended_at = Some((now, clock)),
            // The holder cannot be notified until it resumes.
            (false, Some(_)) if env.is_paused() || env.is_runtime_blocked() => {
                self.ended_at = Some((now, clock));
            }
            (false, Some((since, _))) => {
                if self.watch == LossWatch::Watching && now - since > LOSS_NOTIFICATION_DELAY_MAX {
                    self.watch = LossWatch::Notified;
                    return Some(format!("the loss by {} is not told", self.describe()));
                }
            }
        }
        None
    }

    fn describe(&self) -> String {
        let resources = self.resources.join(", ");
        format!("{} of {resources}", self.process.owner_label())
    }

    /// Returns whether the holder's machine was frozen and the holder cannot know it yet. To detect
    /// a freeze, the holder must read the clocks of enough nodes to intersect every quorum.
    /// docs/safety.md states this limit.
    fn may_be_unaware_of_freeze(&self) -> bool {
        let Some(MachineFreeze { at, .. }) = self.process.env.last_machine_freeze() else {
            return false;
        };
        let lease = self.lease.upgrade();
        lease.is_some_and(|lease| {
            let nodes = &lease.coordinator.nodes;
            let read = nodes.node_ids().filter(|node| {
                let last = nodes.tracker.last_clock_reading(*node);
                last.is_some_and(|last| at < last.sent)
            });
            nodes.settings.quorum.is_met_without(read.collect())
        })
    }

    /// Returns whether the lease is valid only because a very short machine freeze stopped the
    /// holder's clock. A freeze that is shorter than the round trips of two clock readings looks
    /// like network latency, so a client cannot detect it. docs/safety.md states this limit.
    fn is_prolonged_by_undetectable_freeze(&self) -> bool {
        let env = &self.process.env;
        let (Some(MachineFreeze { lasted, .. }), Some(lease)) =
            (env.last_machine_freeze(), self.lease.upgrade())
        else {
            return false;
        };
        let nodes = &lease.coordinator.nodes;
        let readings = nodes
            .node_ids()
            .filter_map(|node| nodes.tracker.last_clock_reading(node));
        let round_trips = readings.map(|reading| reading.round_trip());
        let round_trip = round_trips.max().unwrap_or_default();
        lasted < round_trip * 2 && self.deadline <= env.now_ignoring_pause() + lasted
    }

    fn is_valid(&self) -> bool {
        let lease = self.lease.upgrade();
        let deadline = lease.and_then(|lease| lease.now_and_deadline());
        deadline.is_some_and(|(_, deadline)| self.process.env.now_ignoring_pause() < deadline)
    }
}

/// A waiter that is registered with the oracle until this value is dropped.
pub(crate) struct TrackedWait {
    oracle: Arc<Oracle>,
    wants: Vec<String>,
    number: u64,
    since: Duration,
}

impl Drop for TrackedWait {
    fn drop(&mut self) {
        let now = self.oracle.time.now();
        let mut seen = self.oracle.state.lock().unwrap();
        let free = seen.liveness.remove_waiter(self.number, now);
        seen.check_free_time(&self.wants, free, now);
    }
}

/// A held lock that the oracle tracks until it is dropped or released.
pub(crate) struct TrackedLock {
    oracle: Arc<Oracle>,
    number: u64,
    resources: Vec<String>,
    locked: Option<HeldLock>,
}

impl TrackedLock {
    pub(crate) fn guard(&self) -> &Guard {
        self.locked.as_ref().expect("it is held").guard()
    }

    /// Waits at most `time` for the loss of the lease. Returns whether the lease was lost.
    pub(crate) async fn wait_for_loss(&mut self, time: Duration) -> bool {
        self.update_tracked_lease(|held| held.watch = LossWatch::Watching);
        let lost = tokio::time::timeout(time, self.guard().lost()).await;
        let watch = if lost.is_ok() {
            self.oracle
                .with_outcome(|outcome| outcome.add_to_counter("losses", 1));
            LossWatch::Notified
        } else {
            LossWatch::NotWatching
        };
        self.update_tracked_lease(|held| held.watch = watch);
        lost.is_ok()
    }

    /// Downgrades a write lock to a read lock. Other readers are allowed from the start of the
    /// call.
    pub(crate) async fn downgrade(&mut self) {
        self.update_tracked_lease(|held| held.kind = LockKind::Reader);
        let locked = self.locked.take().expect("it is held").downgrade().await;
        self.locked = Some(locked);
    }

    pub(crate) async fn release(mut self) {
        self.stop_tracking();
        let locked = self.locked.take().expect("it is held");
        let token = locked.guard().token().to_owned();
        let name = locked.guard().resource().to_owned();
        let owner = token.split(':').next().unwrap_or_default();
        let released = locked.release().await;
        self.oracle
            .log(&format!("{owner} has released {name}: {released:?}"));
    }

    fn update_tracked_lease(&self, change: impl FnOnce(&mut TrackedLease)) {
        if let Some(held) = self.oracle.state.lock().unwrap().held.get_mut(&self.number) {
            change(held);
        }
    }

    fn stop_tracking(&self) {
        let now = self.oracle.time.now();
        let mut seen = self.oracle.state.lock().unwrap();
        if seen.held.remove(&self.number).is_some() {
            seen.liveness.handle_released(&self.resources, now);
        }
    }
}

impl Drop for TrackedLock {
    fn drop(&mut self) {
        self.stop_tracking();
    }
}
