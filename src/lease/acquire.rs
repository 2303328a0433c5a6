//! The acquire loop: waits for a lock by executing the steps that `protocol/wait/state.rs` returns.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use tracing::{Instrument as _, warn};

use super::attempt::{LockRequest, attempt};
use super::denials::{to_wait_for, with_holder};
use super::shared::HeldLease;
use super::{Coordinator, renewer};
use crate::error::{LockError, NodeFailure, NodeVote};
use crate::protocol::{Failure, Manner, RoundFailure, Step, Strategy, WaitTerms};
use crate::types::{Claim, Moment};
use crate::wait::Waiter;

/// Waits until the lock is acquired, for at most `max_wait`.
///
/// # Cancel safety
///
/// Cancel safe. When the future is dropped, every node that may hold the key gets a release, and
/// the next waiter continues at once.
pub(crate) async fn lock(
    coordinator: &Arc<Coordinator>,
    request: &LockRequest<'_>,
) -> Result<Arc<HeldLease>, LockError> {
    let started = coordinator.nodes.now();
    let span = tracing::debug_span!("lock", resource = request.claim.name());
    let manner = if request.max_wait.is_zero() {
        Manner::Once
    } else if request.retry.strategy == Strategy::Fifo {
        Manner::InQueue
    } else {
        Manner::Pauses
    };
    let mut waited = coordinator.nodes.counts.start_wait();
    // Pin the future first, because it is too large to move cheaply.
    let mut held = pin!(wait(coordinator, request, manner, started))
        .instrument(span.clone())
        .await;
    if manner == Manner::Once {
        held = held.map_err(|error| {
            if is_final(&error) {
                error
            } else {
                request.timeout(error)
            }
        });
    }
    waited.handle_ended(&held);
    let _entered = span.enter();
    tracing::debug!(elapsed = ?started.until(coordinator.nodes.now()), locked = held.is_ok(), "waited");
    held
}

/// Makes a single attempt, which takes at most `node_timeout`. Waiters have priority: if others are
/// waiting for the lock, it is reported as taken.
///
/// # Cancel safety
///
/// Cancel safe, in the same way as [`lock`].
pub(crate) async fn try_lock(
    coordinator: &Arc<Coordinator>,
    request: &LockRequest<'_>,
) -> Result<Arc<HeldLease>, LockError> {
    wait(coordinator, request, Manner::Once, coordinator.nodes.now()).await
}

async fn wait(
    coordinator: &Arc<Coordinator>,
    request: &LockRequest<'_>,
    manner: Manner,
    mut now: Moment,
) -> Result<Arc<HeldLease>, LockError> {
    let node_timeout = coordinator.settings().node_timeout();
    let is_once = manner == Manner::Once;
    let terms = WaitTerms {
        manner,
        retry: request.retry,
        give_up: now
            + if is_once {
                node_timeout
            } else {
                request.max_wait
            },
        node_timeout,
    };
    let mut waiter = Waiter::new(&coordinator.queues, request.claim, terms);
    loop {
        match waiter.next(now) {
            Step::Attempt(how) => match attempt(coordinator, request, how).await {
                Ok(lease) => {
                    renewer::keep(&lease, request.keep)?;
                    waiter.handle_acquired();
                    return Ok(lease);
                }
                Err(error) if is_final(&error) => return Err(error),
                Err(error) => {
                    if !is_once {
                        warn_of_quarantine(coordinator, &error, now.until(terms.give_up));
                    }
                    waiter.handle_failed(
                        how,
                        failure(request.claim, &error, node_timeout),
                        error,
                    )?;
                }
            },
            Step::Register(registration) => waiter.register(registration).await,
            Step::Sleep(until, watch) => waiter.sleep(until, watch).await,
            Step::Pause(pause) => tokio::time::sleep(pause).await,
            Step::GiveUp if is_once => return Err(reason(coordinator, request.claim, &waiter)),
            Step::GiveUp => {
                return Err(request.timeout(reason(coordinator, request.claim, &waiter)));
            }
            Step::Closed => return Err(LockError::ShutDown),
        }
        now = coordinator.nodes.now();
    }
}

/// Builds the error that explains why `waiter` did not get the lock.
fn reason(coordinator: &Coordinator, claim: &Claim, waiter: &Waiter<'_>) -> LockError {
    let nodes = &coordinator.nodes;
    let (error, holder) = waiter.reason();
    // No attempt has failed if another waiter of this process holds the lock, or if only the queue
    // node reported it as held. Report plain contention in that case.
    let error = error.unwrap_or_else(|| {
        let nobody_asked = vec![NodeVote::NotAwaited; nodes.settings.quorum.nodes()];
        nodes.failed(claim, RoundFailure::Contended, nobody_asked, Vec::new())
    });
    with_holder(coordinator, error, waiter.resource(), holder)
}

/// Classifies a retryable error for the wait state machine.
fn failure(claim: &Claim, error: &LockError, node_timeout: Duration) -> Failure {
    if let LockError::Contended { votes, .. } = error {
        return Failure::Contended {
            taken: to_wait_for(claim, error),
            is_split: votes.denials().count() < votes.iter().count(),
        };
    }
    let is_early =
        |(_, failure)| matches!(failure, &NodeFailure::NoAnswer { after } if after < node_timeout);
    if let LockError::NoQuorum { votes, .. } = error
        && !votes.failures().any(is_early)
    {
        return Failure::Outage(error.quarantine().unwrap_or_default());
    }
    Failure::CutShort
}

/// Warns that the wait will last until a quarantine ends. Without this warning, a first deployment
/// appears to hang.
///
/// `rest` is the remaining time of the wait. If the wait ends before the quarantine does, nothing
/// is logged, because the returned error gives the reason.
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

impl LockRequest<'_> {
    fn timeout(&self, last: LockError) -> LockError {
        LockError::Timeout {
            max_wait: self.max_wait,
            last: Box::new(last),
        }
    }
}

/// Whether `error` is permanent, so that retrying is pointless.
fn is_final(error: &LockError) -> bool {
    !matches!(
        error,
        LockError::Contended { .. } | LockError::NoQuorum { .. } | LockError::TooLate { .. }
    )
}
