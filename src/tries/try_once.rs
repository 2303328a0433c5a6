//! The steps of a try that send requests to the nodes: asking the dealer, and one attempt.

use std::sync::Arc;

use crate::acquire::wait_and_acquire;
use crate::error::{LockError, NodeFailure, NodeVote};
use crate::lease::{
    AttemptFailure, Coordinator, ImmediateRetry, LockRequest, SharedLease, TokenLabel, attempt,
    register_lease,
};
use crate::protocol::{
    Attempt, DealEnd, TryAttempt, TryFailure, TryRoute, Vote, WaitMode, WaitReason,
};
use crate::types::{Moment, NodeId};
use crate::wait::Deal;

/// Waits until a try for a permit or a read lock may attempt. Cancel safe.
///
/// # Errors
///
/// Others hold the lock, or wait for it.
pub(super) async fn ask_dealer(
    coordinator: &Coordinator,
    request: &LockRequest<'_>,
    deal: &mut Deal<'_>,
    now: Moment,
) -> Result<(), AttemptFailure> {
    let Coordinator { nodes, queues, .. } = coordinator;
    let claim = request.claim;
    coordinator.drain.check(request.cutoff)?;
    let (reason, cause) = match queues.update(|local| local.route_try(claim, now)) {
        TryRoute::Attempt => return Ok(()),
        TryRoute::GiveWay(reason) => (reason, TryFailure::GaveWay),
        // A refusal would hide the outage.
        TryRoute::AskDealer if !nodes.settings.quorum.is_met_by(nodes.eligible_nodes()) => {
            return Ok(());
        }
        TryRoute::AskDealer => {
            let Err(holder) = Box::pin(deal.ask()).await else {
                return Ok(());
            };
            let cause = deal.refusal();
            deal.give_back();
            let reason = WaitReason {
                error: None,
                holder,
                is_held_back: false,
            };
            (reason, cause)
        }
    };
    let resource = claim.first_resource();
    Err(AttemptFailure::without_attempt(
        coordinator,
        claim,
        resource,
        reason,
        cause,
    ))
}

/// Makes one attempt of an acquisition that does not wait.
///
/// # Cancel safety
///
/// Cancel safe, in the same way as [`lock`](crate::acquire::lock).
pub(super) async fn try_once(
    coordinator: &Arc<Coordinator>,
    request: &LockRequest<'_>,
    how: TryAttempt,
    deal: &mut Deal<'_>,
) -> Result<Arc<SharedLease>, AttemptFailure> {
    let is_token_lock = matches!(request.label, TokenLabel::Value(_));
    let parameters = |limit, slot| Attempt {
        slot,
        reports_holder: !is_token_lock,
        ..Attempt::of_try(limit)
    };
    let lease = match how {
        TryAttempt::BehindWaiters(limit) => {
            return wait_and_acquire(coordinator, request, WaitMode::Once, limit).await;
        }
        TryAttempt::Dealt(limit) => {
            let how = parameters(limit, deal.slot());
            let changes_slot = &mut |slots| deal.handle_slot_denied(slots);
            let attempted = attempt(coordinator, request, how, changes_slot).await;
            deal.end(match &attempted {
                Ok(_) => DealEnd::Acquired,
                Err(failure) => classify_failure(failure, deal.dealer()),
            });
            attempted?
        }
        TryAttempt::Direct { limit, slot } => {
            let how = parameters(limit, slot);
            let lease = attempt(coordinator, request, how, &mut |_| true).await?;
            if request.claim.is_shared() {
                deal.end(DealEnd::JoinedReaders);
            }
            lease
        }
    };
    if !is_token_lock {
        register_lease(&lease, request.hold_options, request.cutoff)?;
    }
    Ok(lease)
}

/// Classifies a failed attempt for the state machine of its deal.
#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "no other error says anything about the deal"
)]
fn classify_failure(failure: &AttemptFailure, dealer: Option<NodeId>) -> DealEnd {
    match &failure.error {
        LockError::Contended { votes, .. }
            if !matches!(failure.retry, ImmediateRetry::AfterBackoff { .. }) =>
        {
            let vote = dealer.and_then(|node| votes.iter().nth(node.0));
            DealEnd::Defeated(match vote.map(|(_, vote)| vote) {
                Some(NodeVote::Granted) => Vote::Granted,
                Some(NodeVote::Denied) => Vote::Denied,
                Some(NodeVote::NotAwaited | NodeVote::Unknown(_)) | None => Vote::Unknown,
            })
        }
        LockError::Contended { .. } => DealEnd::SplitVote,
        LockError::NoQuorum { votes, .. } if votes.failures().all(|(_, it)| is_error_reply(it)) => {
            DealEnd::Rejected
        }
        _ => DealEnd::Unused,
    }
}

/// Whether a node has replied with an error, as opposed to being slow or unreachable.
fn is_error_reply(failure: &NodeFailure) -> bool {
    use NodeFailure::{OutOfMemory, Permission, ReadOnly, Refused};

    matches!(
        failure,
        OutOfMemory | Permission { .. } | ReadOnly { .. } | Refused { .. }
    )
}
