//! The errors that tell a holder why its lock is lost, or was not extended.

use std::time::Duration;

use super::Coordinator;
use crate::error::{ExtendError, Loss, NodeFailure, NodeVote};
use crate::group::Nodes;
use crate::protocol::{End, Hold, Vote};
use crate::types::{Claim, Moment, NodeId};

/// Says why a lock is lost; `None` if it was released. The keeper was to check it at `check_at`.
pub(super) fn loss(
    coordinator: &Coordinator,
    claim: &Claim,
    hold: &Hold,
    end: End,
    check_at: Moment,
) -> Option<Loss> {
    if end == End::Released {
        return None;
    }
    let nodes = &coordinator.nodes;
    let now = nodes.now();
    let resource = claim.name().to_owned();
    let votes = nodes.ids().map(|node| vote(coordinator, node, hold, now));
    let votes = nodes.votes(votes.collect());
    Some(match end {
        End::Released => return None,
        End::ShutDown => Loss::ShutDown { resource },
        End::RuntimeEnded => Loss::RuntimeEnded { resource },
        End::MaxHold => Loss::MaxHold {
            resource,
            max_hold: hold.max_hold(),
        },
        End::Expired => {
            // Otherwise the keeper would have looked at the lease, and asked the nodes.
            let stood_still = check_at.until(now);
            let is_cause = hold.is_renewed() && hold.ttl().as_duration() / 3 < stood_still;
            let votes = votes.after_standstill(is_cause.then_some(stood_still));
            Loss::Expired { resource, votes }
        }
        End::Denied => {
            let denied = hold.round().denied.iter();
            let forgetful = denied.filter(|node| nodes.is_quarantined(*node, now));
            Loss::Denied {
                resource,
                votes,
                quarantined: forgetful
                    .map(|node| nodes.node(node).name().to_string())
                    .collect(),
            }
        }
    })
}

/// The last known state of our keys on a node, as a vote.
fn vote(coordinator: &Coordinator, node: NodeId, hold: &Hold, now: Moment) -> NodeVote {
    match hold.known_of(node, now) {
        Vote::Granted => return NodeVote::Granted,
        Vote::Denied => return NodeVote::Denied,
        Vote::Unknown if !hold.is_renewed() => return NodeVote::NotAwaited,
        Vote::Unknown => {}
    }
    let last_failure = coordinator.not_renewed.lock()[node.0].clone();
    let failure = match (
        coordinator.nodes.node(node).link(),
        hold.unanswered_since(node),
        last_failure,
    ) {
        // The watchdog's failure is newer than what a blocked runtime knows of its connection.
        (Ok(_), Some(asked), Some((failed, failure))) if asked <= failed => Some(failure),
        (Ok(_), Some(asked), _) => Some(NodeFailure::NoAnswer {
            after: asked.until(now),
        }),
        (Ok(_), None, last_failure) => last_failure.map(|(_, failure)| failure),
        (Err(failure), ..) => Some(failure),
    };
    // Without a failure the node was not asked: this process may have been stopped.
    failure.map_or(NodeVote::NotAwaited, NodeVote::Unknown)
}

/// The error of an extension that has failed. `left` is how long the lease still lasts; `None` if it is lost.
pub(super) fn not_extended(
    nodes: &Nodes,
    claim: &Claim,
    left: Option<Duration>,
    votes: Vec<NodeVote>,
) -> ExtendError {
    let resource = claim.name().to_owned();
    let votes = nodes.votes(votes);
    match left {
        Some(left) => ExtendError::NoQuorum {
            resource,
            left,
            votes,
        },
        None => ExtendError::Lost { resource, votes },
    }
}

/// The same for a lock that had ended before anybody was asked to extend it.
pub(super) fn over(nodes: &Nodes, claim: &Claim) -> ExtendError {
    let nobody_asked = vec![NodeVote::NotAwaited; nodes.settings.quorum.nodes()];
    not_extended(nodes, claim, None, nobody_asked)
}
