//! What the nodes say that deny an attempt: who holds which of several resources, and which slots of a
//! semaphore are free.

use std::borrow::Borrow;

use super::Coordinator;
use crate::error::{LockError, NodeFailure, NodeVote, Taken};
use crate::group::Nodes;
use crate::node::{Denial, TakenKey};
use crate::protocol::{Quorum, RoundFailure};
use crate::types::{Claim, FoundValue, KeySet, LeaderLabel, Resource};

/// Why an attempt has failed, and what to do next.
pub(super) struct AttemptFailure {
    pub(super) error: LockError,
    pub(super) again: Again,
}

/// Whether another attempt at once helps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Again {
    No,
    /// This slot of the semaphore is free.
    WithSlot(usize),
    /// The term of a candidate for leader was not new, and the next one will be.
    WithNewTerm,
    /// The quorum was missed because connections were lost, and they are being re-established.
    AfterReconnect,
}

impl From<LockError> for AttemptFailure {
    fn from(error: LockError) -> Self {
        let is_lost = |(_, failure)| matches!(failure, &NodeFailure::ConnectionLost { .. });
        let again = if let LockError::NoQuorum { votes, .. } = &error
            && votes.failures().any(is_lost)
        {
            Again::AfterReconnect
        } else {
            Again::No
        };
        Self { error, again }
    }
}

impl Borrow<LockError> for AttemptFailure {
    fn borrow(&self) -> &LockError {
        &self.error
    }
}

/// An owner of a resource, and how many of the nodes that denied an attempt name it.
struct Owner<'a> {
    key: usize,
    value: &'a FoundValue,
    nodes: usize,
}

fn owners(denials: &[Denial]) -> Vec<Owner<'_>> {
    let mut owners: Vec<Owner<'_>> = Vec::new();
    for denial in denials {
        let Denial::Taken(taken) = denial else {
            continue;
        };
        for TakenKey { key, value } in taken {
            let known = owners
                .iter_mut()
                .find(|owner| owner.key == *key && owner.value == value);
            match known {
                Some(owner) => owner.nodes += 1,
                None => owners.push(Owner {
                    key: *key,
                    value,
                    nodes: 1,
                }),
            }
        }
    }
    owners
}

/// Whether several owners of one resource are named by equally many nodes: one node may have the key of somebody
/// who is gone.
pub(super) fn owners_disagree(denials: &[Denial]) -> bool {
    let owners = owners(denials);
    let named = owners.iter().map(|owner| (owner.nodes, owner.key));
    let most = named.clone().max();
    named.filter(|named| Some(*named) == most).count() > 1
}

/// Why an attempt has failed. `denials` is what the nodes say that denied it.
pub(super) fn failure(
    coordinator: &Coordinator,
    claim: &Claim,
    denials: &[Denial],
    failure: RoundFailure,
    votes: Vec<NodeVote>,
) -> AttemptFailure {
    let nodes = &coordinator.nodes;
    let taken = taken(claim, denials, |value| is_ours(coordinator, value));
    let error = nodes.failed(claim, failure, votes, taken);
    let free = denials.iter().filter_map(|denial| match denial {
        Denial::SlotTaken { free } => Some(*free),
        Denial::Taken(_) => None,
    });
    let free: Vec<KeySet> = free.collect();
    if free.iter().all(|free| free.is_empty()) {
        return error.into();
    }
    let permits = claim.as_slot().map_or(0, |slot| slot.of.slots().len());
    let slot = best_slot(
        &free,
        nodes.settings.quorum,
        permits,
        any_slot(nodes, permits),
    );
    AttemptFailure {
        error,
        again: slot.map_or(Again::No, Again::WithSlot),
    }
}

/// The resources that are taken, in the order of the claim; the owner with most nodes comes first.
fn taken(claim: &Claim, denials: &[Denial], is_ours: impl Fn(&FoundValue) -> bool) -> Vec<Taken> {
    let mut owners = owners(denials);
    owners.sort_by_key(|owner| (owner.key, std::cmp::Reverse(owner.nodes)));
    if claim.keys().len() == 1 {
        // One node alone may still have the key of somebody who is gone.
        owners.truncate(1);
    }
    let taken = owners.iter().filter_map(|owner| {
        Some(Taken {
            resource: claim.resources().get(owner.key)?.name().to_owned(),
            owner: owner.value.owner(),
            nodes: owner.nodes,
            is_this_client: is_ours(owner.value),
        })
    });
    taken.collect()
}

/// Adds the holder of a resource to the error of an earlier attempt, unless that names others.
pub(super) fn with_holder(
    coordinator: &Coordinator,
    mut error: LockError,
    resource: &Resource,
    holder: Option<FoundValue>,
) -> LockError {
    if let LockError::Contended { taken, .. } = &mut error
        && let Some(holder) = holder
        && taken.iter().all(|taken| taken.resource == resource.name())
    {
        *taken = vec![Taken {
            resource: resource.name().to_owned(),
            owner: holder.owner(),
            nodes: 1,
            is_this_client: is_ours(coordinator, &holder),
        }];
    }
    error
}

/// Whether this client holds a lock with this value.
fn is_ours(coordinator: &Coordinator, value: &FoundValue) -> bool {
    let owner = &*coordinator.nodes.settings.owner;
    // The label first, because searching all leases takes longer.
    value
        .label()
        .is_some_and(|label| label == owner || LeaderLabel::parse(label).is_some())
        && coordinator.holds(value)
}

/// Any of a semaphore's slots.
pub(super) fn any_slot(nodes: &Nodes, slots: usize) -> usize {
    usize::try_from(nodes.random() % slots as u64).unwrap_or(0)
}

/// The position of the resource for which a waiter waits after this error: of those that are taken, the first
/// that most nodes denied.
pub(crate) fn to_wait_for(claim: &Claim, error: &LockError) -> Option<usize> {
    let LockError::Contended { taken, .. } = error else {
        return None;
    };
    let denied = claim.resources().iter().enumerate().map(|(i, key)| {
        let taken = taken.iter().filter(|taken| taken.resource == key.name());
        (i, taken.map(|taken| taken.nodes).sum::<usize>())
    });
    // `max_by_key` would return the last of equals.
    denied
        .rev()
        .filter(|(_, nodes)| *nodes > 0)
        .max_by_key(|(_, nodes)| *nodes)
        .map(|(i, _)| i)
}

/// An attempt has failed like this, and its caller goes on waiting. Returns the keys for which the rollback notifies
/// others all the same.
///
/// With several resources, all but the one for which the caller waits now: attempts of others may have met our
/// keys, and nobody else notifies those that wait for them. No two waiters notify each other in a loop, because
/// each notifies only for resources that fewer nodes denied, or that come later, than the one for which it waits.
pub(super) fn to_notify(claim: &Claim, failure: &AttemptFailure) -> KeySet {
    let goes_elsewhere = matches!(failure.again, Again::WithSlot(_));
    // Other waiters may reach more nodes, and our keys may have denied their attempts. Two clients do not
    // notify each other in a loop, because we pause before the next attempt.
    let may_help_others = !matches!(failure.error, LockError::Contended { .. });
    if goes_elsewhere || may_help_others {
        return claim.all();
    }
    if claim.keys().len() == 1 {
        return KeySet::EMPTY;
    }
    claim
        .all()
        .without(to_wait_for(claim, &failure.error).into_iter().collect())
}

/// The slot of a semaphore that is free on most of the nodes that denied one, if a quorum may be left for it;
/// of several such slots the first that follows `start`.
fn best_slot(free: &[KeySet], quorum: Quorum, slots: usize, start: usize) -> Option<usize> {
    // `max_by_key` would return the last of equals.
    let in_order = (0..slots).rev().map(|i| (start + i) % slots);
    in_order
        .map(|slot| (slot, free.iter().filter(|free| free.contains(slot)).count()))
        .filter(|(_, nodes)| *nodes > 0 && free.len() - nodes <= quorum.spare())
        .max_by_key(|(_, nodes)| *nodes)
        .map(|(slot, _)| slot)
}

#[cfg(test)]
mod tests;
