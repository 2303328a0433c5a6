//! The acquire loop: waits for a lock by executing the steps that `WaiterState` returns.

mod slow_wait;

use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;
use tracing::{Instrument as _, warn};

use crate::config::Settings;
use crate::error::{LockError, NodeFailure};
use crate::lease::{
    AttemptFailure, Coordinator, LockRequest, SharedLease, TokenLabel, attempt, is_permanent,
    refusal_error, register_lease, resource_to_wait_for,
};
use crate::protocol::{
    RetryableFailure, SleepWatch, Strategy, TryFailure, WaitMode, WaitStep, WaitTerms,
};
use crate::types::Claim;
use crate::wait::Waiter;
use slow_wait::SlowWaitLog;

/// The target of this module's events. Users and the `redlock` command filter by it.
const TARGET: &str = "redlock_quorum::lease::acquire";

/// Waits until the lock is acquired, for at most `max_wait`.
///
/// # Cancel safety
///
/// Cancel safe. When the future is dropped, every node that may hold the key gets a release, and
/// the next waiter continues at once.
pub(crate) async fn lock(
    coordinator: &Arc<Coordinator>,
    request: &LockRequest<'_>,
) -> Result<Arc<SharedLease>, LockError> {
    let mode = if request.retry.strategy == Strategy::Fifo {
        WaitMode::InQueue
    } else {
        WaitMode::Backoff
    };
    let held = wait_and_acquire(coordinator, request, mode, request.max_wait).await;
    held.map_err(|failure| failure.error)
}

/// Awaits `acquiring` in the span of a lock call, and records its duration and outcome.
pub(crate) async fn record_wait(
    coordinator: &Coordinator,
    request: &LockRequest<'_>,
    acquiring: impl Future<Output = Result<Arc<SharedLease>, LockError>>,
) -> Result<Arc<SharedLease>, LockError> {
    let started = coordinator.nodes.now();
    let span = tracing::debug_span!(target: TARGET, "lock", resource = request.claim.name());
    let kind = request.kind.map(Arc::as_ref);
    let mut waited = coordinator.nodes.counters.start_wait_timer(kind);
    let held = acquiring.instrument(span.clone()).await;
    waited.set_outcome(&held);
    let _entered = span.enter();
    tracing::debug!(target: TARGET, elapsed = ?started.until(coordinator.nodes.now()), locked = held.is_ok(), "waited");
    held
}

pub(crate) async fn wait_and_acquire(
    coordinator: &Arc<Coordinator>,
    request: &LockRequest<'_>,
    mode: WaitMode,
    limit: Duration,
) -> Result<Arc<SharedLease>, AttemptFailure> {
    let node_timeout = coordinator.settings().node_timeout();
    let drain = &coordinator.drain;
    let is_once = mode == WaitMode::Once;
    let mut now = coordinator.nodes.now();
    let terms = WaitTerms {
        mode,
        retry: request.retry,
        began: now,
        deadline: now + limit,
        node_timeout,
    };
    let mut waiter = Waiter::new(&coordinator.queues, request.claim, terms);
    let mut slow_log = SlowWaitLog::new(coordinator, request, terms);
    let mut was_held_back = false;
    loop {
        drain.check(request.cutoff)?;
        match waiter.next_step(now) {
            WaitStep::Attempt(how) => match attempt(coordinator, request, how, &mut |_| true).await
            {
                Ok(lease) => {
                    register_lease(&lease, request.hold_options, request.cutoff)?;
                    waiter.handle_acquired();
                    slow_log.handle_acquired();
                    return Ok(lease);
                }
                Err(failure) if is_permanent(&failure.error) => return Err(failure),
                Err(AttemptFailure { error, retry }) => {
                    if matches!(request.label, TokenLabel::Leader(_)) && how.number > 1 {
                        warn_of_failing_candidate(coordinator, &error);
                    }
                    if !is_once {
                        warn_of_quarantine(coordinator, &error, now.until(terms.deadline));
                    }
                    let cause = classify_failure(request.claim, &error, coordinator.settings());
                    if let Err(error) = waiter.handle_failed(how, cause, error) {
                        return Err(AttemptFailure { error, retry });
                    }
                }
            },
            WaitStep::Register(registration) => waiter.register(registration).await,
            WaitStep::Sleep(until, watch) => {
                let sleeping = slow_log.sleep(&mut waiter, until, watch);
                drain.interrupt(request.cutoff, sleeping).await?;
            }
            WaitStep::Pause(pause) => {
                let pausing = slow_log.pause(&waiter, pause);
                drain.interrupt(request.cutoff, pausing).await?;
            }
            WaitStep::HoldBack(until) => {
                if !std::mem::replace(&mut was_held_back, true) {
                    coordinator.record_held_back();
                }
                let sleeping = slow_log.sleep(&mut waiter, until, SleepWatch::Nothing);
                drain.interrupt(request.cutoff, sleeping).await?;
            }
            WaitStep::GiveUp if is_once => {
                return Err(AttemptFailure::without_attempt(
                    coordinator,
                    request.claim,
                    waiter.awaited_resource(),
                    waiter.give_up_reason(),
                    TryFailure::GaveWay,
                ));
            }
            step @ (WaitStep::MakeWay(_) | WaitStep::GiveUp) => {
                let error_at_end = give_up_error(coordinator, request.claim, &waiter);
                drop(waiter);
                if let WaitStep::MakeWay(left) = step {
                    drain.interrupt(request.cutoff, sleep(left)).await?;
                }
                return Err(request.timeout_error(error_at_end(&terms)).into());
            }
            WaitStep::Closed => return Err(LockError::ShutDown.into()),
        }
        now = coordinator.nodes.now();
    }
}

/// Notes why `waiter` has no lock. The result builds the error at the end of the wait, which the waiter
/// need not outlast. Only then is it known whether the nodes have stalled that wait.
fn give_up_error<'a>(
    coordinator: &'a Coordinator,
    claim: &'a Claim,
    waiter: &Waiter<'_>,
) -> impl FnOnce(&WaitTerms) -> LockError + use<'a> {
    let resource = waiter.awaited_resource();
    let known = refusal_error(coordinator, claim, resource, waiter.give_up_reason());
    let knows_cause = waiter.knows_cause();
    let failure_ahead = waiter.failure_ahead();
    move |terms| {
        if knows_cause {
            return known;
        }
        if let Some(LockError::NoQuorum { needed, votes, .. }) = failure_ahead {
            let resource = claim.name().to_owned();
            return LockError::NoQuorum {
                resource,
                needed,
                votes,
            };
        }
        coordinator
            .queues
            .stall_error(claim, terms)
            .unwrap_or(known)
    }
}

/// Classifies a retryable error for the wait state machine.
fn classify_failure(claim: &Claim, error: &LockError, settings: &Settings) -> RetryableFailure {
    if let LockError::Contended { votes, .. } = error {
        return RetryableFailure::Contended {
            taken: resource_to_wait_for(claim, error),
            is_split: votes.denials().count() < votes.iter().count(),
        };
    }
    let node_timeout = settings.node_timeout();
    let is_early =
        |(_, failure)| matches!(failure, &NodeFailure::NoAnswer { after } if after < node_timeout);
    if let LockError::NoQuorum { votes, .. } = error
        && !votes.failures().any(is_early)
    {
        return RetryableFailure::without_quorum(
            settings.quorum,
            votes.failed_nodes(|_| true),
            votes.failed_nodes(NodeFailure::may_depend_on_claim),
            error.quarantine().unwrap_or_default(),
        );
    }
    RetryableFailure::CutShort
}

/// Warns that a leader candidate fails although a quorum of nodes looks healthy, for example because
/// the replies take longer than the node timeout. A candidate waits indefinitely by default, so its
/// caller never sees the error.
fn warn_of_failing_candidate(coordinator: &Coordinator, error: &LockError) {
    let nodes = &coordinator.nodes;
    if !error.is_contended()
        && nodes.settings.quorum.is_met_by(nodes.eligible_nodes())
        && let Some(votes) = error.votes()
        && coordinator.candidate_warning.should_log(nodes.now())
    {
        let advice = votes.advice().join(" ");
        warn!(target: TARGET, %error, "this candidate's attempts are failing ({error}). {advice}");
    }
}

/// Warns that the wait will last until a quarantine ends. Without this warning, a first deployment
/// appears to hang.
///
/// `wait_left` is the remaining time of the wait. If the wait ends before the quarantine does,
/// nothing is logged, because the returned error gives the reason.
fn warn_of_quarantine(coordinator: &Coordinator, error: &LockError, wait_left: Duration) {
    let Some(left) = error.quarantine().filter(|left| *left <= wait_left) else {
        return;
    };
    let now = coordinator.nodes.now();
    if coordinator.quarantine_warning.should_log(now) {
        let Some(votes) = error.votes() else { return };
        let nodes = votes
            .failures()
            .map(|(node, failure)| format!("{node}: {failure}"));
        let nodes = nodes.collect::<Vec<_>>().join("; ");
        let advice = votes.advice().join(" ");
        let seconds = left.as_secs_f64();
        warn!(target: TARGET, %error, "waiting another {seconds:.1} s for nodes in quarantine ({nodes}). {advice}");
    }
}

impl LockRequest<'_> {
    /// Wraps the error of the last attempt in a timeout, unless more time would not have helped.
    pub(crate) fn timeout_error(&self, last: LockError) -> LockError {
        if is_permanent(&last) {
            return last;
        }
        LockError::Timeout {
            max_wait: self.max_wait,
            last: Box::new(last),
        }
    }
}
