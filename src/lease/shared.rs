//! A lock in this process, from the first question to the last release. Shared by its attempt, the guard and the
//! keeper. `protocol/hold.rs` decides what happens to the lock; this file has it done.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Poll, ready};
use std::time::Duration;

use tokio_util::sync::CancellationToken;

use super::Coordinator;
use super::loss::loss;
use super::release::{send_releases, unconfirmed};
use crate::clock::Sleeper;
use crate::config::{Keep, LeaseTerms, Settings};
use crate::error::{Loss, NodeVote, ReleaseError, Released};
use crate::group::{Acquiring, Fanout, Reply, arrived_answer, vote_of};
use crate::node::{Acquired, DeleteReply, Pending, Release};
use crate::protocol::{End, Fence, Hold, NodeSet, Raise, Renewal, Vote, spread};
use crate::types::sync::{Mutex, MutexGuard, OnceLock};
use crate::types::{
    Claim, FencingToken, KeySet, Moment, NodeId, Timer as _, Token, Ttl, is_thread_muted,
};
use crate::wait::Notifying;

/// How long after the acquire the keeper first checks a lease, to handle the answers that missed the decision
/// and free their memory: pending answers are large. A healthy node has answered by then. Most short leases
/// end before this check.
const FIRST_CHECK: Duration = Duration::from_millis(20);

/// How long after asking for a lock we still await answers that missed the decision. Each takes 300 bytes of
/// memory, and a node that hangs or lags may owe very many after a burst of locks. When the time has passed, a
/// command that has not left the process is withdrawn; a later renewal then sets the key on that node.
const LATE_MAX: Duration = Duration::from_millis(250);

/// A lock that is asked for or held. One mutex orders its end and every command that sets a key for it: no key is
/// set after the end, and the end releases every key that was set before.
pub(crate) struct HeldLease {
    /// The number of the lease, unique in this client.
    pub(super) number: u64,
    pub(crate) coordinator: Arc<Coordinator>,
    claim: Claim,
    /// What is held instead since a writer has become a reader.
    pub(super) downgraded: OnceLock<Claim>,
    pub(super) token: Token,
    /// The TTL that renewals ask for.
    pub(super) ttl: Ttl,
    state: Mutex<LeaseState>,
    /// Made at first use, because most leases are never watched.
    ended: OnceLock<CancellationToken>,
}

pub(super) struct LeaseState {
    pub(super) hold: Hold,
    /// The answers that missed the decision and are still awaited: they count for the lock as well, and dropping one
    /// would withdraw a command that has not left the process.
    pub(super) late_answers: Vec<(NodeId, Acquiring)>,
    /// When the keeper checks the lease next.
    check_at: Moment,
    /// Why the lock is lost. In a box, because most locks are released.
    loss: Option<Box<Loss>>,
}

impl HeldLease {
    /// A lock that the nodes are about to be asked for, with this fencing token.
    pub(super) fn new(
        coordinator: &Arc<Coordinator>,
        claim: &Claim,
        token: Token,
        terms: LeaseTerms,
        fence: Fence,
    ) -> Arc<Self> {
        let nodes = &coordinator.nodes;
        let quorum = nodes.settings.quorum;
        let drift = nodes.settings.values.drift;
        let gains = Arc::clone(&nodes.roster.clocks.gains);
        let state = LeaseState {
            hold: Hold::new(quorum, drift, gains, terms, fence, nodes.now()),
            late_answers: Vec::new(),
            check_at: Moment::NEVER,
            loss: None,
        };
        Arc::new(Self {
            number: coordinator.schedule.next_number(),
            coordinator: Arc::clone(coordinator),
            claim: claim.clone(),
            downgraded: OnceLock::new(),
            token,
            ttl: terms.ttl,
            state: Mutex::new(state),
            ended: OnceLock::new(),
        })
    }

    /// The lock was won, and is kept like this. Returns when the keeper is to check it first.
    pub(super) fn handle_won(&self, keep: Keep) -> Moment {
        self.coordinator.nodes.counts.observe_held();
        let now = self.coordinator.nodes.now();
        let mut state = self.lock();
        let renewal = keep
            .alive
            .then(|| Renewal::new(self.ttl, state.hold.sent_at(), spread(self.number)));
        state.hold.keep(renewal, keep.max_hold, now);
        state.check_at = state.next_check(now).min(now + FIRST_CHECK);
        state.check_at
    }

    /// What is held. A writer may become a reader between two calls, so ask once for what belongs together.
    pub(crate) fn claim(&self) -> &Claim {
        self.downgraded.get().unwrap_or(&self.claim)
    }

    pub(crate) fn token(&self) -> &Token {
        &self.token
    }

    pub(crate) fn fencing_token(&self) -> FencingToken {
        FencingToken::new(self.lock().hold.fence().unwrap_or(0))
    }

    pub(crate) fn settings(&self) -> &Settings {
        &self.coordinator.nodes.settings
    }

    /// The current time and the deadline until which the lease is exclusively ours; `None` once the lease has
    /// ended.
    pub(crate) fn deadline(&self) -> Option<(Moment, Moment)> {
        let state = self.lock();
        // Read under the lock: a renewal may have been counted while we waited, and the grants count only from when
        // it was sent.
        let now = self.coordinator.nodes.now();
        Some((now, state.hold.deadline(now)?))
    }

    /// Time left until the deadline; zero once the lease has ended.
    pub(crate) fn remaining(&self) -> Duration {
        self.deadline()
            .map_or(Duration::ZERO, |(now, deadline)| now.until(deadline))
    }

    /// Why the lease was lost; `None` while it is held or if it was released. The first call after the
    /// deadline ends the lease.
    pub(crate) fn loss(&self) -> Option<Loss> {
        if self.unless_over(self.lock()).is_some() {
            return None;
        }
        self.lock().loss.as_deref().cloned()
    }

    /// A token that is cancelled when the lease ends in any way.
    pub(crate) fn cancellation_token(&self) -> CancellationToken {
        let token = self.ended.get_or_init(CancellationToken::new).clone();
        // The lease may have ended before the token existed, or just now.
        if self.deadline().is_none() {
            token.cancel();
        }
        token
    }

    /// Waits until the lease has ended. `None` if it was released.
    pub(crate) async fn ended(&self) -> Option<Loss> {
        let ended = self.cancellation_token();
        let mut ended = pin!(ended.cancelled());
        let mut alarm = Sleeper::new(Arc::clone(&self.coordinator.nodes.ambient));
        poll_fn(|cx| {
            loop {
                // Checked first: after a stop or suspend the first poll reports the loss, whatever the timers
                // say.
                if let loss @ Some(_) = self.loss() {
                    return Poll::Ready(loss);
                }
                let over = ended.as_mut().poll(cx).is_ready();
                match self.deadline() {
                    // A timer of our own, because the keeper's runtime may be blocked. A renewal moves the
                    // deadline.
                    Some((_, deadline)) if !over => ready!(alarm.poll_reached(deadline, cx)),
                    // The lease may have ended since `loss` was asked above.
                    Some(_) | None => return Poll::Ready(self.loss()),
                }
            }
        })
        .await
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, LeaseState> {
        self.state.lock()
    }

    // While the lock is held

    /// Ends the lease if it has expired. Otherwise schedules the next check, and returns the nodes of `live`
    /// to ask for a renewal, which counts from `sent_at`.
    pub(super) fn check(self: &Arc<Self>, live: NodeSet, sent_at: Moment) -> NodeSet {
        let schedule = &self.coordinator.schedule;
        let mut state = self.lock();
        let now = self.coordinator.nodes.now();
        state.handle_late_answers(now);
        let Some(mut state) = self.unless_over(state) else {
            return NodeSet::EMPTY;
        };
        if state.hold.is_late(now) {
            schedule.is_any_late.store(true, Ordering::Relaxed);
        }
        let asked = state.hold.renew(live, sent_at);
        state.check_at = state.next_check(now);
        let scheduled = schedule.add(state.check_at, self.number, Arc::clone(self));
        drop(state);
        let Err(closed) = scheduled else {
            return asked;
        };
        self.end(closed);
        NodeSet::EMPTY
    }

    /// Whether the keeper should have renewed the lease long ago.
    pub(super) fn is_late(&self, now: Moment) -> bool {
        self.lock().hold.is_late(now)
    }

    /// Returns those of the `live` nodes that are to renew the lease over another connection than their own.
    pub(super) fn renew_again(&self, live: NodeSet) -> NodeSet {
        self.update(|hold, now| hold.renew_again(live, now))
    }

    /// The TTL that a renewal asks for now.
    pub(super) fn renewed_for(&self) -> Ttl {
        let now = self.coordinator.nodes.now();
        self.lock().hold.allowed(self.ttl, now)
    }

    /// Handles `node`'s answer to a renewal. Returns the nodes on which the key may be set again.
    pub(super) fn handle_renewed(&self, node: NodeId, sent_at: Moment, vote: Vote) -> NodeSet {
        self.handle_vote(node, vote, |hold, now| {
            hold.handle_renewed(node, sent_at, vote, now)
        })
    }

    /// As [`update`](Self::update), for `node`'s answer to an extension or a renewal.
    pub(super) fn handle_vote<T>(
        &self,
        node: NodeId,
        vote: Vote,
        handle: impl FnOnce(&mut Hold, Moment) -> T,
    ) -> T {
        let forgot = match vote {
            Vote::Denied => self.coordinator.nodes.filter.forgot(node),
            Vote::Granted | Vote::Unknown => None,
        };
        self.update(|hold, now| {
            if let Some(forgot) = forgot {
                hold.handle_forgotten(node, forgot);
            }
            handle(hold, now)
        })
    }

    /// Tells the lock what happens now: the answer of a node, or a wish of the holder. Ends the lease if it is
    /// over, and otherwise moves its next check.
    pub(super) fn update<T>(&self, handle: impl FnOnce(&mut Hold, Moment) -> T) -> T {
        let mut state = self.lock();
        // Read under the lock: an answer that waited for the lock must not extend a lease that others have
        // seen end.
        let now = self.coordinator.nodes.now();
        // First the earlier answers of the node.
        state.handle_late_answers(now);
        let handled = handle(&mut state.hold, now);
        if let Some(mut state) = self.unless_over(state) {
            let schedule = &self.coordinator.schedule;
            state.check_at =
                schedule.reschedule(state.check_at, state.next_check(now), self.number);
        }
        handled
    }

    // The end of the lock

    /// Asks every node that may hold our key to remove it, and returns when a quorum has confirmed. Does not wait if the
    /// lease had ended before.
    ///
    /// # Cancel safety
    ///
    /// When the future is dropped after its first poll, the release continues in the background.
    pub(crate) async fn release(&self) -> Result<Released, ReleaseError> {
        if !self.end_in_time() {
            return Ok(Released::AlreadyExpired);
        }
        let nodes = &self.coordinator.nodes;
        let mut fanout = self.pass_on(End::Released);
        let round = fanout.confirm(nodes.settings.node_timeout(), |_, _| {});
        let round = nodes.with_timers(round).await;
        if round.is_denied() {
            // Short work ends before any renewal could notice that the keys are gone.
            self.handle_denied(fanout.votes);
            Ok(Released::AlreadyExpired)
        } else if round.is_answered() {
            Ok(Released::InTime)
        } else {
            Err(unconfirmed(nodes, self.claim(), fanout.votes))
        }
    }

    /// Ends the lease as wished, and releases its keys in the background. Never blocks; does nothing if the lease has
    /// ended before.
    pub(crate) fn end(&self, wish: End) {
        if let Some(end) = self.close(wish) {
            self.pass_on(end);
        }
    }

    /// Ends the lease for its holder, who sees to the keys. Returns `false` if it had ended before.
    pub(super) fn end_in_time(&self) -> bool {
        let end = self.close(End::Released);
        if let Some(lost) = end.filter(|end| *end != End::Released) {
            self.pass_on(lost);
        }
        end == Some(End::Released)
    }

    /// Returns how the lease ends; `None` if it had ended before.
    fn close(&self, wish: End) -> Option<End> {
        let mut state = self.lock();
        let end = state.hold.end(wish, self.coordinator.nodes.now())?;
        self.handle_end(state, end);
        Some(end)
    }

    /// Ends the lease if it is lost. Returns its state if it goes on.
    fn unless_over<'a>(
        &self,
        mut state: MutexGuard<'a, LeaseState>,
    ) -> Option<MutexGuard<'a, LeaseState>> {
        let Some(end) = state.hold.poll_end(self.coordinator.nodes.now()) else {
            return state.hold.is_held().then_some(state);
        };
        self.handle_end(state, end);
        self.pass_on(end);
        None
    }

    /// Tells everybody in this process of the end: log, counts, keeper and watchers. The watchdog
    /// thread leaves the log and the counts to the client's runtime.
    fn handle_end(&self, mut state: MutexGuard<'_, LeaseState>, end: End) {
        let coordinator = &*self.coordinator;
        let now = coordinator.nodes.now();
        let claim = self.claim();
        let held = state.hold.held_since().until(now);
        let loss = loss(coordinator, claim, &state.hold, end, state.check_at);
        state.loss = loss.clone().map(Box::new);
        let counts = &coordinator.nodes.counts;
        if !is_thread_muted() {
            counts.observe_end(loss.as_ref(), held);
        }
        coordinator
            .schedule
            .forget(state.check_at, self.number, now);
        state.withdraw(now);
        // Unlocked first, because loggers and wakers run other code, which may block.
        drop(state);
        if is_thread_muted() {
            let counts = Arc::clone(counts);
            let claim = claim.clone();
            coordinator.nodes.spawn(async move {
                counts.observe_end(loss.as_ref(), held);
                log_end(&claim, loss.as_ref(), held);
            });
        } else {
            log_end(claim, loss.as_ref(), held);
        }
        if let Some(token) = self.ended.get() {
            token.cancel();
        }
    }

    /// The nodes say that the lock was lost before its holder ended it, who asks for the loss next.
    pub(super) fn handle_denied(&self, votes: Vec<NodeVote>) {
        let nodes = &self.coordinator.nodes;
        let loss = Loss::Denied {
            resource: self.claim().name().to_owned(),
            votes: nodes.votes(votes),
            quarantined: Vec::new(),
        };
        tracing::warn!(resource = self.claim().name(), %loss, "lease lost");
        nodes.counts.observe_lost_before_release(&loss);
        self.lock().loss = Some(Box::new(loss));
    }

    /// Releases the keys of a lease that has ended, and lets the next waiters go on. The releases go on when their answers
    /// are dropped.
    fn pass_on(&self, end: End) -> Fanout<Pending<DeleteReply>> {
        let queues = &self.coordinator.queues;
        let claim = self.claim();
        let handed_over = if end == End::Released {
            queues.change(|local| local.promise(claim))
        } else {
            KeySet::EMPTY
        };
        let notifying = queues.notifying(claim, claim.all().without(handed_over));
        let fanout = self.release_keys(&self.token, &notifying, handed_over);
        // After the releases are queued, so that the attempt of the next waiter here comes behind them. Other clients may
        // wait on nodes that get no release.
        queues.handle_released(claim, handed_over, &notifying.without(fanout.asked));
        fanout
    }

    /// Ends the attempt at a lock, and releases its keys. The releases notify the next waiters of the keys
    /// `notified`. Does nothing if the lock was won, or the attempt has ended.
    pub(super) fn roll_back(&self, notified: KeySet) {
        let Coordinator { nodes, queues, .. } = &*self.coordinator;
        let mut state = self.lock();
        if state.hold.is_attempt() {
            state.withdraw(nodes.now());
            drop(state);
            let notifying = queues.notifying(&self.claim, notified);
            self.release_keys(&self.token, &notifying, KeySet::EMPTY);
        }
    }

    /// Sends a release to each node that may have the keys with this value.
    pub(super) fn release_keys(
        &self,
        value: &Token,
        notifying: &Notifying,
        handed_over: KeySet,
    ) -> Fanout<Pending<DeleteReply>> {
        let nodes = &self.coordinator.nodes;
        let hold = &mut self.lock().hold;
        let ttl = hold.longest_ttl();
        let expires = nodes.now() + ttl.as_duration();
        send_releases(nodes, handed_over, |node| {
            Some(Release {
                set_status: hold.release(node)?,
                claim: self.claim().clone(),
                token: value.clone(),
                notify: notifying.on(node),
                ttl,
                expires,
            })
        })
    }
}

/// A lock that is dropped before it was won, because the attempt has failed or was cancelled, releases its keys. Never
/// blocks.
impl Drop for HeldLease {
    fn drop(&mut self) {
        self.roll_back(self.claim.all());
    }
}

impl LeaseState {
    /// Handles the answers that have arrived since the last decision.
    fn handle_late_answers(&mut self, now: Moment) {
        while let Some((node, reply)) = arrived_answer(&mut self.late_answers) {
            handle_acquired(&mut self.hold, node, &reply, now);
        }
        if self.late_answers.is_empty() || LATE_MAX <= self.hold.sent_at().until(now) {
            // Not cleared, because an empty list may keep its memory.
            self.late_answers = Vec::new();
        }
    }

    /// Withdraws the commands that set the keys and have not left the process. The others are not sent again.
    fn withdraw(&mut self, now: Moment) {
        self.handle_late_answers(now);
        for (node, acquiring) in std::mem::take(&mut self.late_answers) {
            if acquiring.answer.withdraw() {
                self.hold.handle_withdrawn(node);
            }
        }
    }

    /// When the keeper must check the lease again.
    fn next_check(&self, now: Moment) -> Moment {
        let check_at = self.hold.next_look(now);
        if self.late_answers.is_empty() {
            check_at
        } else {
            check_at.min(now + LATE_MAX)
        }
    }
}

/// Logs the end of a lease, unless the whole client has ended.
fn log_end(claim: &Claim, loss: Option<&Loss>, held: Duration) {
    match loss {
        None => tracing::debug!(resource = claim.name(), ?held, "released"),
        Some(loss @ (Loss::MaxHold { .. } | Loss::Expired { .. } | Loss::Denied { .. })) => {
            tracing::warn!(resource = claim.name(), %loss, "lease lost");
        }
        Some(Loss::Released { .. } | Loss::ShutDown { .. } | Loss::RuntimeEnded { .. }) => {}
    }
}

/// Hands a node's answer to the question for a lock over to that lock.
pub(super) fn handle_acquired(hold: &mut Hold, node: NodeId, reply: &Reply<Acquired>, now: Moment) {
    let raise = match reply {
        Ok(Acquired::Granted(raise)) => *raise,
        Ok(Acquired::Denied(_)) | Err(_) => Raise::Off,
    };
    hold.handle_acquired(node, vote_of(reply), raise, now);
}

#[cfg(test)]
pub(super) mod tests;

#[cfg(all(test, redlock_shuttle))]
pub(super) mod shuttle_tests;
