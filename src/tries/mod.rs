//! The IO side of a *try*: an acquisition that does not wait for a holder. The loop here executes the
//! steps that `TryState` returns.

mod admission;
mod holder_query;
mod occupancy;
mod try_once;

use std::sync::Arc;

use tokio::time::sleep;

use crate::error::LockError;
use crate::lease::{
    AttemptFailure, Coordinator, LockRequest, SharedLease, refusal_error, resource_to_wait_for,
};
use crate::protocol::{TryKind, TryState, TryStep, WaitReason};
use crate::types::{Claim, LockValue, Resource};
use crate::wait::Deal;

use admission::TryAdmission;
use holder_query::{query_holder, share_query};
use try_once::{ask_dealer, try_once};

/// Acquires the lock if it is free. Fails with `Contended` only if the lock has a holder, or waiters
/// have priority.
///
/// # Cancel safety
///
/// Cancel safe. When the future is dropped, every node that may hold the key gets a release.
pub(crate) async fn try_acquire(
    coordinator: &Arc<Coordinator>,
    request: &LockRequest<'_>,
    kind: TryKind,
) -> Result<Arc<SharedLease>, LockError> {
    let Coordinator {
        nodes,
        drain,
        queues,
        ..
    } = &**coordinator;
    let claim = request.claim;
    drain.check(request.cutoff)?;
    let mut now = nodes.now();
    let mut state = TryState::new(kind, claim, nodes.settings.node_timeout(), now);
    let mut admission = TryAdmission::new(coordinator, now);
    let mut deal = Deal::new(queues, claim);
    let find_contended = || queues.update(|local| local.find_contended(claim));
    let mut step = match find_contended() {
        Some(_) => state.start_contended(now),
        None => state.start(now),
    };
    loop {
        step = match step {
            TryStep::AskDealer => {
                let asked = ask_dealer(coordinator, request, &mut deal, now).await;
                now = nodes.now();
                match asked {
                    Ok(()) => state.handle_dealt(now),
                    Err(failure) => handle_failure(coordinator, &mut state, failure)?,
                }
            }
            TryStep::AwaitAdmission(deadline) => {
                let acquiring = admission.acquire(request, deadline, &mut now, || deal.give_back());
                let admitted = acquiring.await?;
                state.handle_admitted(admitted, now)
            }
            TryStep::Attempt(how) => match try_once(coordinator, request, how, &mut deal).await {
                Ok(lease) => return Ok(lease),
                Err(failure) => handle_failure(coordinator, &mut state, failure)?,
            },
            TryStep::QueryHolder => {
                let denied = state.error().and_then(|it| resource_to_wait_for(claim, it));
                let occupancy = query_holder(coordinator, claim, denied).await;
                state.handle_occupancy(occupancy, nodes.now(), nodes.random_u64())
            }
            TryStep::ShareQuery(began) => {
                let resource = find_contended().unwrap_or(claim.first_resource());
                let (occupancy, holder) = share_query(coordinator, resource, began).await;
                now = nodes.now();
                let step = state.handle_occupancy(occupancy, now, nodes.random_u64());
                if step == TryStep::Refused {
                    return Err(refusal(coordinator, claim, state, resource, holder));
                }
                step
            }
            TryStep::Pause(pause) => {
                admission.give_back();
                drain.interrupt(request.cutoff, sleep(pause)).await?;
                now = nodes.now();
                state.start(now)
            }
            TryStep::Refused => {
                let resource = claim.first_resource();
                return Err(refusal(coordinator, claim, state, resource, None));
            }
            TryStep::GiveUp => {
                let error = state
                    .into_error()
                    .expect("only a failure leaves a try undecided");
                return Err(error.into_undecided());
            }
        };
    }
}

/// Passes a failure to `state`, unless it is permanent.
fn handle_failure(
    coordinator: &Coordinator,
    state: &mut TryState<LockError>,
    failure: AttemptFailure,
) -> Result<TryStep, LockError> {
    let nodes = &coordinator.nodes;
    let Some(cause) = failure.retryable_cause() else {
        return Err(failure.error);
    };
    Ok(state.handle_failed(cause, failure.error, nodes.now(), nodes.random_u64()))
}

/// Builds the `Contended` of a refused try. `holder` is the owner of `resource`, if a query has
/// just found it.
fn refusal(
    coordinator: &Coordinator,
    claim: &Claim,
    state: TryState<LockError>,
    resource: &Resource,
    holder: Option<LockValue>,
) -> LockError {
    let reason = WaitReason {
        error: state.into_error().filter(LockError::is_contended),
        holder,
        is_held_back: false,
    };
    refusal_error(coordinator, claim, resource, reason)
}
