//! Waits for a lock: in the wait queue, or by trying again after pauses.

use std::sync::Arc;
use std::time::Duration;

use tracing::{Instrument as _, warn};

use super::attempt::{Limits, LockRequest, try_slots};
use super::denials::{to_wait_for, with_holder};
use super::held::HeldLease;
use super::intent::{INTENT_MARGIN, Intent};
use super::{Coordinator, keeper};
use crate::error::{LockError, NodeFailure};
use crate::protocol::{Pause, Step, Strategy};
use crate::queues::{HeldBy, Position, Waiter};
use crate::types::sync::Mutex;
use crate::types::{KeySet, Moment, Notifies, Precedence, Ticket};

/// Waits until the lock is acquired, for at most `max_wait`.
///
/// # Cancel safety
///
/// Cancel safe. When the future is dropped, every node that may hold the key is asked to remove it, and
/// the next waiter continues at once.
pub(crate) async fn lock(
    coordinator: &Arc<Coordinator>,
    request: &LockRequest<'_>,
) -> Result<Arc<HeldLease>, LockError> {
    let started = coordinator.nodes.now();
    let give_up = started + request.max_wait;
    let span = tracing::debug_span!("lock", resource = request.claim.name());
    let wait = async {
        let mut waited = coordinator.counts.start_wait();
        let held = if request.max_wait.is_zero() {
            match try_lock(coordinator, request).await {
                Err(error) if !is_final(&error) => Err(request.timeout(error)),
                tried => tried,
            }
        } else if request.retry.strategy == Strategy::Fifo {
            lock_in_queue(coordinator, request, give_up).await
        } else {
            lock_by_retrying(coordinator, request, give_up).await
        };
        waited.handle_ended(&held);
        tracing::debug!(elapsed = ?started.until(coordinator.nodes.now()), locked = held.is_ok(), "waited");
        held
    };
    wait.instrument(span).await
}

/// Makes one attempt, of at most `node_timeout`. Others who wait come first: the lock is then taken.
///
/// # Cancel safety
///
/// As [`lock`].
pub(crate) async fn try_lock(
    coordinator: &Arc<Coordinator>,
    request: &LockRequest<'_>,
) -> Result<Arc<HeldLease>, LockError> {
    if let Some(at) = coordinator.queues.contended(request.claim) {
        return try_in_line(coordinator, request, at).await;
    }
    let node_timeout = coordinator.nodes.settings.node_timeout();
    try_all_nodes(coordinator, request, node_timeout, None).await
}

/// The only attempt of a caller that does not wait.
async fn try_all_nodes(
    coordinator: &Arc<Coordinator>,
    request: &LockRequest<'_>,
    limit: Duration,
    free: Option<usize>,
) -> Result<Arc<HeldLease>, LockError> {
    let tried = try_once(coordinator, request, limit, Notifies::Next, 1, free).await;
    if let Err(error @ LockError::Contended { .. }) = &tried {
        let taken = to_wait_for(request.claim, error).unwrap_or(0);
        let resource = &request.claim.resources()[taken];
        coordinator.queues.handle_refused(resource);
    }
    tried
}

/// As [`try_lock`], for a lock that others were seen to want: asks the queue node first
/// whether they wait. Without this, a client that tries again and again gets past all of them.
async fn try_in_line(
    coordinator: &Arc<Coordinator>,
    request: &LockRequest<'_>,
    at: usize,
) -> Result<Arc<HeldLease>, LockError> {
    let claim = request.claim;
    let give_up = coordinator.nodes.now() + coordinator.nodes.settings.node_timeout();
    let waiter = Waiter::join(&coordinator.queues, claim, at, request.retry, true);
    let is_refused = match waiter.position(coordinator.nodes.now()) {
        Position::Behind => true,
        // It was let in at this very moment. Those who came before take the slot.
        Position::Beside(slot) => {
            coordinator.queues.hand_over(&claim.resources()[at], slot);
            true
        }
        Position::Closed => return Err(LockError::ShutDown),
        Position::Head(_) => {
            // A node that hangs must not use up the time for the attempt.
            let limit = coordinator.queues.late_after();
            match waiter.register(claim, Notifies::Next, limit).await {
                HeldBy::Expected => true,
                // The key alone says little: its owner may be gone, and may have left it on that node alone.
                HeldBy::Readers | HeldBy::Owner => waiter.is_behind_others(),
                HeldBy::Unknown => false,
            }
        }
    };
    if is_refused {
        return Err(with_holder(
            coordinator,
            waiter.reason(claim),
            &claim.resources()[at],
            waiter.holder(),
        ));
    }
    let free = waiter.handle_attempt();
    let limit = coordinator.nodes.now().until(give_up);
    let held = try_all_nodes(coordinator, request, limit, free).await?;
    waiter.handle_acquired(claim);
    Ok(held)
}

/// Makes attempt number `number`, of at most `limit`. `rollback` is `Nobody` if the caller goes on waiting: then
/// `to_notify` says whom a failure notifies. At a semaphore the attempt begins with the slot `free` and goes on to
/// others that the nodes say are free.
///
/// # Cancel safety
///
/// When the future is dropped, every node that may hold the key is asked to remove it.
async fn try_once(
    coordinator: &Arc<Coordinator>,
    request: &LockRequest<'_>,
    limit: Duration,
    rollback: Notifies,
    number: u32,
    free: Option<usize>,
) -> Result<Arc<HeldLease>, LockError> {
    let &LockRequest {
        claim, terms, keep, ..
    } = request;
    // An answer after this limit is useless: less than `min_validity` of the lease would be left.
    let limit = limit.min(terms.ttl.as_duration().saturating_sub(terms.min_validity));
    let span = tracing::debug_span!("attempt", resource = claim.name(), attempt = number);
    let started = coordinator.nodes.now();
    // Two waiters that each have the keys of some nodes are in each other's way until late nodes have
    // answered. Every other attempt therefore ends sooner. The rest waits for all, because a key that
    // nobody releases may need a late vote.
    let is_hasty = rollback == Notifies::Nobody && number % 2 == 1;
    let limits = Limits {
        in_all: limit,
        contended: if is_hasty {
            coordinator.queues.late_after()
        } else {
            Duration::MAX
        },
    };
    let attempt = async {
        let won = try_slots(coordinator, request, limits, rollback, free).await;
        let held = won.and_then(|lease| keeper::keep(&lease, keep).map(|()| lease));
        match &held {
            Ok(_) => {
                tracing::debug!(elapsed = ?started.until(coordinator.nodes.now()), "acquired");
            }
            Err(error) => {
                tracing::debug!(elapsed = ?started.until(coordinator.nodes.now()), %error, "attempt failed");
            }
        }
        held
    };
    attempt.instrument(span).await
}

/// Waits in the wait queue.
async fn lock_in_queue(
    coordinator: &Arc<Coordinator>,
    request: &LockRequest<'_>,
    give_up: Moment,
) -> Result<Arc<HeldLease>, LockError> {
    let claim = request.claim;
    let mut refused = None;
    // Readers need not wait for each other. Those who come after somebody who waits go behind them.
    if claim.is_shared() && !coordinator.queues.is_waited_for(claim.first()) {
        let left = coordinator.nodes.now().until(give_up);
        let limit = coordinator.nodes.settings.node_timeout().min(left);
        match try_once(coordinator, request, limit, Notifies::Next, 1, None).await {
            Ok(held) => return Ok(held),
            Err(error) if is_final(&error) => return Err(error),
            Err(error) => refused = Some((error, limit)),
        }
    }
    let is_wanted = refused.is_some();
    let waiter = Waiter::join(&coordinator.queues, claim, 0, request.retry, is_wanted);
    if let Some((error, limit)) = refused {
        waiter.handle_reason(claim, error, limit);
    }
    let wait = Wait {
        coordinator,
        request,
        give_up,
        at: 0,
        waiter,
        had_turn: KeySet::EMPTY,
        place: None,
        kept: None,
        kept_until: Moment::NEVER,
        intent: None,
        attempts: 0,
        unmet: None,
    };
    wait.run().await
}

/// Alternates attempts and pauses, without a wait queue.
async fn lock_by_retrying(
    coordinator: &Arc<Coordinator>,
    request: &LockRequest<'_>,
    give_up: Moment,
) -> Result<Arc<HeldLease>, LockError> {
    let node_timeout = coordinator.nodes.settings.node_timeout();
    let mut attempts = 1_u32;
    let mut last = None;
    let mut intent = None;
    loop {
        // An attempt ends with the wait.
        let limit = node_timeout.min(coordinator.nodes.now().until(give_up));
        let error =
            match try_once(coordinator, request, limit, Notifies::Next, attempts, None).await {
                Ok(held) => return Ok(held),
                Err(error) if is_final(&error) => return Err(error),
                Err(error) => match last.take() {
                    // The end of the wait cut the attempt short: its error says nothing about the nodes.
                    Some(earlier) if limit < node_timeout => earlier,
                    Some(_) | None => error,
                },
            };
        let pause = match request.retry.pause(attempts, coordinator.nodes.random()) {
            Pause::For(pause) => pause,
            Pause::GiveUp => return Err(error),
        };
        let left = coordinator.nodes.now().until(give_up);
        warn_of_quarantine(coordinator, &error, left);
        if pause >= left {
            // Nothing but the end of the wait comes after this pause.
            tokio::time::sleep(left).await;
            return Err(request.timeout(error));
        }
        if let LockError::Contended { .. } = error {
            intent
                .get_or_insert_with(|| Intent::new(&coordinator.nodes, request.claim))
                .announce(request.claim.all(), pause + INTENT_MARGIN);
        } else {
            intent = None;
        }
        tokio::time::sleep(pause).await;
        attempts = attempts.saturating_add(1);
        last = Some(error);
    }
}

/// Logs a warning that a wait lasts until a quarantine ends. Without it a first deployment looks hung. Logs
/// nothing when the wait, of which `rest` is left, ends before the quarantine, because the error then contains
/// the reason.
fn warn_of_quarantine(coordinator: &Coordinator, error: &LockError, rest: Duration) {
    let Some(left) = error.quarantine().filter(|left| *left <= rest) else {
        return;
    };
    let now = coordinator.nodes.now();
    if coordinator.quarantine_warning.is_due(now) {
        let Some(votes) = error.votes() else { return };
        let nodes = votes
            .failures()
            .map(|(node, failure)| format!("{node}: {failure}"));
        let nodes = nodes.collect::<Vec<_>>().join("; ");
        let advice = votes.advice().join(" ");
        let seconds = left.as_secs_f64();
        warn!(%error, "waiting another {seconds:.1} s for nodes in quarantine ({nodes}). {advice}");
    }
}

/// One wait in the wait queues of this process. With several resources, it waits for one of them at a time, in
/// the order of the claim, and holds nothing meanwhile.
struct Wait<'a> {
    coordinator: &'a Arc<Coordinator>,
    request: &'a LockRequest<'a>,
    give_up: Moment,
    /// The resource that is waited for, by its position in the claim.
    at: usize,
    /// While readers have the lock. Dropped before the waiter, whose successor may be a reader.
    intent: Option<Intent<'a>>,
    waiter: Waiter<'a>,
    /// The resources in whose queues it has been our turn.
    had_turn: KeySet,
    /// Our place in the queue of the first of them. We come back to it when it has been our turn in all.
    place: Option<Place>,
    /// In the queue of the last of them. It stays free for us, because nobody else is notified while a client
    /// is expected.
    kept: Option<Waiter<'a>>,
    kept_until: Moment,
    attempts: u32,
    /// Why our TTL, `min_validity` or the rest of the wait was too short, if the last attempt failed because
    /// of that.
    unmet: Option<LockError>,
}

/// A place in the queue of a resource on its queue node.
struct Place {
    at: usize,
    ticket: Option<Ticket>,
}

impl<'a> Wait<'a> {
    /// Does what the position in the queue asks for, until the lock is held or the wait is over.
    async fn run(mut self) -> Result<Arc<HeldLease>, LockError> {
        loop {
            let now = self.coordinator.nodes.now();
            let left = now.until(self.give_up);
            if left.is_zero() {
                return Err(self.timeout());
            }
            if now >= self.kept_until {
                self.keep_none();
            }
            let held = match self.waiter.position(now) {
                Position::Closed => return Err(LockError::ShutDown),
                Position::Behind => {
                    // The head of our queue may be a reader, and would wait for us.
                    self.intent = None;
                    self.sleep(self.give_up).await;
                    None
                }
                Position::Beside(slot) => self.attempt_beside(slot, left).await?,
                Position::Head(Step::Sleep(until)) => {
                    self.sleep(until).await;
                    None
                }
                Position::Head(Step::Register(notifies)) => {
                    self.register(notifies, left).await;
                    None
                }
                Position::Head(Step::Attempt) => self.attempt(left).await?,
            };
            if let Some(held) = held {
                let waiters = self.kept.iter().chain([&self.waiter]);
                waiters.for_each(|waiter| waiter.handle_acquired(self.request.claim));
                return Ok(held);
            }
        }
    }

    async fn sleep(&self, until: Moment) {
        let until = until.min(self.give_up).min(self.kept_until);
        self.waiter.changed(until).await;
    }

    fn keep_none(&mut self) {
        self.kept = None;
        self.kept_until = Moment::NEVER;
    }

    fn timeout(&mut self) -> LockError {
        let reason = self.unmet.take();
        let reason = reason.unwrap_or_else(|| self.waiter.reason(self.request.claim));
        let resource = &self.request.claim.resources()[self.at];
        let holder = self.waiter.holder();
        self.request
            .timeout(with_holder(self.coordinator, reason, resource, holder))
    }

    /// Asks the queue node, and keeps readers out if they have the lock.
    async fn register(&mut self, notifies: Notifies, left: Duration) {
        let claim = self.request.claim;
        // Until we look again at the latest.
        let lasts = self.request.retry.look_again + INTENT_MARGIN;
        let is_first = self.attempts == 0 && self.waiter.ticket().is_none();
        // Others may have wanted the lock a moment ago, and the queue node may hang since.
        let limit = if is_first {
            left.min(self.coordinator.queues.late_after())
        } else {
            left
        };
        let held_by = self.waiter.register(claim, notifies, limit).await;
        if is_first {
            self.waiter.attempt_without_answer();
        }
        match held_by {
            HeldBy::Readers => {
                let at = [self.at].into_iter().collect();
                let nodes = &self.coordinator.nodes;
                self.intent
                    .get_or_insert_with(|| Intent::new(nodes, claim))
                    .announce(at, lasts);
            }
            // It may last, and what we have met readers of is free for others meanwhile.
            HeldBy::Owner => self.intent = None,
            HeldBy::Expected | HeldBy::Unknown => {}
        }
    }

    /// Waits at the end of the queue of this resource from now on. Returns the waiter from before.
    fn join(&mut self, at: usize, is_wanted: bool) -> Waiter<'a> {
        let queues = &self.coordinator.queues;
        let request = self.request;
        let waiter = Waiter::join(queues, request.claim, at, request.retry, is_wanted);
        self.at = at;
        std::mem::replace(&mut self.waiter, waiter)
    }

    /// The attempt of a head. Returns `None` if the wait goes on.
    async fn attempt(&mut self, left: Duration) -> Result<Option<Arc<HeldLease>>, LockError> {
        let claim = self.request.claim;
        if self.waiter.passes_on(claim) {
            return Ok(None);
        }
        self.had_turn.insert(self.at);
        if let Some(wanted) = self.coordinator.queues.wanted(claim, self.had_turn) {
            // Others use this resource meanwhile.
            let place = Place {
                at: self.at,
                ticket: self.waiter.ticket(),
            };
            self.place.get_or_insert(place);
            drop(self.join(wanted, true));
            return Ok(None);
        }
        if let Some(place) = self.place.take() {
            let nodes = &self.coordinator.nodes;
            self.kept = Some(self.join(place.at, true));
            self.kept_until = nodes.now() + nodes.settings.node_timeout();
            self.waiter.come_back(place.ticket);
            return Ok(None);
        }
        self.attempts = self.attempts.saturating_add(1);
        let free = self.waiter.handle_attempt();
        let request = LockRequest {
            precedence: self.waiter.precedence(),
            names_holder: false,
            ..*self.request
        };
        let node_timeout = self.coordinator.nodes.settings.node_timeout();
        let limit = node_timeout.min(left);
        // After a refusal the rollback notifies nobody: this waiter tries again, and notifies others if it leaves the
        // queue.
        let attempted = try_once(
            self.coordinator,
            &request,
            limit,
            Notifies::Nobody,
            self.attempts,
            free,
        )
        .await;
        match attempted {
            Ok(held) => return Ok(Some(held)),
            Err(error) if is_final(&error) => return Err(error),
            Err(error) if is_cut_short(&error, node_timeout) => {
                self.handle_cut_short(error, limit).await?;
            }
            Err(error) => self.handle_failed(error, limit),
        }
        Ok(None)
    }

    /// One attempt beside the head, at this slot of a semaphore or at any. Returns `None` if the wait goes on.
    async fn attempt_beside(
        &mut self,
        slot: Option<usize>,
        left: Duration,
    ) -> Result<Option<Arc<HeldLease>>, LockError> {
        let request = LockRequest {
            precedence: Precedence::Due,
            names_holder: false,
            ..*self.request
        };
        let limit = self.coordinator.nodes.settings.node_timeout().min(left);
        let attempted = try_once(self.coordinator, &request, limit, Notifies::Next, 1, slot).await;
        match attempted {
            Ok(held) => Ok(Some(held)),
            Err(error) if is_final(&error) => Err(error),
            Err(_) => {
                self.waiter.handle_lost_beside();
                Ok(None)
            }
        }
    }

    /// Our own settings left the nodes too little time. Other waiters may allow them enough: the next head
    /// continues at once, and we come back to the end of the queue after a pause.
    async fn handle_cut_short(
        &mut self,
        error: LockError,
        limit: Duration,
    ) -> Result<(), LockError> {
        let nodes = &self.coordinator.nodes;
        let pause = match self.request.retry.pause(self.attempts, nodes.random()) {
            Pause::For(pause) => pause,
            Pause::GiveUp => return Err(error),
        };
        // An attempt that the end of the wait cut short says nothing about the nodes.
        let is_shortened = limit < nodes.settings.node_timeout();
        let earlier = self.unmet.take();
        let earlier = earlier.or_else(|| self.waiter.last_of(self.request.claim));
        self.unmet = earlier.filter(|_| is_shortened).or(Some(error));
        self.keep_none();
        self.waiter.leave();
        tokio::time::sleep(pause.min(nodes.now().until(self.give_up))).await;
        drop(self.join(self.at, false));
        Ok(())
    }

    /// Others hold the lock, or the nodes did not answer.
    fn handle_failed(&mut self, error: LockError, limit: Duration) {
        let claim = self.request.claim;
        self.unmet = None;
        if !matches!(error, LockError::Contended { .. }) {
            self.intent = None;
        }
        let rest = self.coordinator.nodes.now().until(self.give_up);
        warn_of_quarantine(self.coordinator, &error, rest);
        let taken = to_wait_for(claim, &error);
        let Some(taken) = taken.filter(|taken| *taken != self.at) else {
            return self.waiter.handle_failed(claim, error, limit);
        };
        // Whoever waits there may have met our keys on nodes that did not deny, and would sleep beside a free
        // lock.
        let queues = &self.coordinator.queues;
        let resource = &claim.resources()[taken];
        let votes = error.votes();
        if votes.is_some_and(|all| all.denials().count() < all.iter().count()) {
            queues.hand_over(resource, None);
        }
        queues.handle_refused(resource);
        // All in the same order, so that nobody keeps what another one waits for. The next head of the queue
        // that we leave repeats the attempt, because this resource may be free.
        let first = queues.wanted(claim, KeySet::EMPTY).unwrap_or(taken);
        self.keep_none();
        self.place = None;
        self.had_turn = KeySet::EMPTY;
        drop(self.join(first, true));
        self.unmet = Some(error);
    }
}

/// When the client last logged that a waiter waits for a quarantine to end. Limits the log because a thousand
/// waiters may wait for the same quarantine.
#[derive(Default)]
pub(super) struct QuarantineWarning(Mutex<Option<Moment>>);

impl QuarantineWarning {
    const EVERY: Duration = Duration::from_secs(60);

    /// True for one caller in every [`EVERY`](Self::EVERY).
    fn is_due(&self, now: Moment) -> bool {
        let mut last = self.0.lock();
        let is_due = last.is_none_or(|last| last.until(now) >= Self::EVERY);
        if is_due {
            *last = Some(now);
        }
        is_due
    }
}

impl LockRequest<'_> {
    fn timeout(&self, last: LockError) -> LockError {
        LockError::Timeout {
            max_wait: self.max_wait,
            last: Box::new(last),
        }
    }
}

/// Whether the attempt failed because its own TTL, `min_validity` or the rest of its wait allowed the nodes
/// less than a node timeout. The nodes may be healthy, and other waiters may get the lock.
fn is_cut_short(error: &LockError, node_timeout: Duration) -> bool {
    let is_early =
        |failure| matches!(failure, &NodeFailure::NoAnswer { after } if after < node_timeout);
    if let LockError::NoQuorum { votes, .. } = error {
        return votes.failures().any(|(_, failure)| is_early(failure));
    }
    matches!(error, LockError::TooLate { .. })
}

/// Whether further attempts are useless.
fn is_final(error: &LockError) -> bool {
    !matches!(
        error,
        LockError::Contended { .. } | LockError::NoQuorum { .. } | LockError::TooLate { .. }
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A thousand waits for one quarantine logged a thousand lines.
    #[test]
    fn a_quarantine_is_told_by_one_of_those_who_wait() {
        let told = QuarantineWarning::default();
        let at = |seconds: u64| Moment::from_nanos(seconds * 1_000_000_000);
        let lines = |second| (0..1000).filter(|_| told.is_due(at(second))).count();
        assert_eq!([0, 59, 60, 119, 120].map(lines), [1, 0, 1, 0, 1]);
    }
}
