//! Token locks: locks that this process does not track or renew. Their keys stay on the nodes until
//! they expire, and any process that has the token can extend or release them.

use std::time::Duration;

use super::Coordinator;
use super::loss_errors::{already_ended_error, extend_error};
use super::release::{send_releases, unconfirmed_error};
use crate::config::LeaseTerms;
use crate::error::{ExtendError, ReleaseError, Released};
use crate::node::{Command, KeyReply, Release, delete_by_value};
use crate::protocol::{Decision, Round, SetStatus};
use crate::types::{Claim, KeySet, LockValue, Token, Ttl};

/// The keys of a token lock, which this or another process may have acquired.
pub(crate) struct TokenKeys<'a> {
    pub(crate) coordinator: &'a Coordinator,
    pub(crate) claim: &'a Claim,
    pub(crate) token: Token,
}

impl TokenKeys<'_> {
    /// Extends the keys on a quorum, so that at least `min_validity` remains when this returns.
    /// `build_command` builds the command, and so determines whether a longer remaining TTL is
    /// shortened.
    ///
    /// Success proves that no other client has held the lock meanwhile: an extension never creates
    /// a key, so a quorum that has the keys now has had them since the acquisition. Nodes that have
    /// loaded older data since the acquisition do not count, because a released key may have
    /// reappeared on them.
    ///
    /// # Cancel safety
    ///
    /// When the future is dropped, some nodes may have extended the keys.
    pub(crate) async fn extend(
        &self,
        terms: LeaseTerms,
        build_command: fn(&Claim, &Token, Ttl) -> Command<KeyReply>,
    ) -> Result<(), ExtendError> {
        let nodes = &self.coordinator.nodes;
        let quorum = nodes.settings.quorum;
        let sent_at = nodes.now();
        let deadline = sent_at + nodes.settings.values.drift.validity(terms.ttl);
        // Exclude the nodes that have loaded older data since the lock was requested. A full token
        // contains the time of that request. If the caller knows only the lock's value, use time 0.
        // That excludes a node if we know of any time at which it loaded older data.
        let taken_ms = LockValue::new(self.token.as_bytes()).requested_at_ms();
        let rolled_back = nodes
            .tracker
            .read(|snapshot| snapshot.nodes_rolled_back_since(taken_ms.unwrap_or(0) * 1000));
        if !quorum.is_met_without(rolled_back) {
            return Err(already_ended_error(nodes, self.claim));
        }
        let targets = quorum.all_nodes().without(rolled_back);
        let command = build_command(self.claim, &self.token, terms.ttl);
        let mut fanout = nodes.send_extension(targets, &command, terms.ttl, sent_at, |_, _| {});
        let limit = sent_at.until(deadline).saturating_sub(terms.min_validity);
        let round = fanout.wait_until_won_or_denied(limit, |_, _| {}).await;
        nodes.detach_replies(fanout.pending);
        let left = nodes.now().until(deadline);
        let left = match round.decision() {
            Decision::Won if left >= terms.min_validity => return Ok(()),
            Decision::Won => Some(left),
            // `left` is the validity to report, and `None` means that the lock is lost. The
            // remaining TTL of the keys is unknown, so report zero unless the loss is certain.
            Decision::Failed | Decision::Pending => (!round.is_denied()).then_some(Duration::ZERO),
        };
        Err(extend_error(nodes, self.claim, left, fanout.votes))
    }

    /// Removes the keys. [`Released::InTime`] means that a quorum still had them.
    ///
    /// # Cancel safety
    ///
    /// When the future is dropped after its first poll, the release continues in the background.
    pub(crate) async fn release(&self) -> Result<Released, ReleaseError> {
        let Coordinator { nodes, queues, .. } = self.coordinator;
        let notifying = queues.notify_targets(self.claim, self.claim.all_keys());
        let mut fanout = send_releases(nodes, KeySet::EMPTY, |node| {
            Some(self.build_release(&self.token, notifying.keys_on_node(node)))
        });
        let round = fanout
            .wait_until_won_or_denied(self.release_timeout(), |_, _| {})
            .await;
        release_outcome(&round).ok_or_else(|| unconfirmed_error(nodes, self.claim, fanout.votes))
    }

    /// Releases a lock by its value alone, when the random part of its token is unknown. Otherwise
    /// like [`release`](Self::release). [`ReleaseError::UnknownToken`] means that no node has
    /// returned the full token, so the release is not retried.
    ///
    /// # Cancel safety
    ///
    /// When the future is dropped, some nodes may have removed the key.
    pub(crate) async fn release_by_value(&self) -> Result<Released, ReleaseError> {
        let Coordinator { nodes, queues, .. } = self.coordinator;
        let notifying = queues.notify_targets(self.claim, self.claim.all_keys());
        let command = delete_by_value(self.claim, &self.token);
        let mut fanout = nodes.send_to(nodes.settings.quorum.all_nodes(), &command);
        let mut removed = Vec::new();
        let round = fanout.wait_until_won_or_denied(self.release_timeout(), |node, reply| {
            if let Ok(Some(token)) = reply {
                removed.push((node, token.clone()));
            }
        });
        let released = release_outcome(&round.await);
        nodes.detach_replies(fanout.pending);
        let Some((_, token)) = removed.first() else {
            return released.ok_or_else(|| ReleaseError::UnknownToken {
                resource: self.claim.name().to_owned(),
                votes: nodes.named_votes(fanout.votes),
            });
        };
        // A node has returned the full token, so use that to release on the remaining nodes.
        // Releases are retried until the node replies, and a retry by value could remove a later
        // lock with the same value.
        for node in nodes.node_ids() {
            let notify = notifying.keys_on_node(node);
            let is_removed = removed.iter().any(|(on, of)| *on == node && of == token);
            if !is_removed || !notify.is_empty() {
                nodes.node(node).release(self.build_release(token, notify));
            }
        }
        released.ok_or_else(|| unconfirmed_error(nodes, self.claim, fanout.votes))
    }

    fn build_release(&self, token: &Token, notify: KeySet) -> Release {
        let nodes = &self.coordinator.nodes;
        let ttl = nodes.settings.max_ttl;
        Release {
            claim: self.claim.clone(),
            token: token.clone(),
            // Assume that the node has already executed the lock's `SET`. On a stalled node this
            // may be wrong: the `SET` then runs after this release, and its key blocks other
            // clients on that node until it expires.
            set_status: SetStatus::Answered,
            notify,
            ttl,
            expires: nodes.now() + ttl.as_duration(),
        }
    }

    /// Returns the timeout for a release. It is generous because the caller cannot usefully retry:
    /// a second release would find nothing to remove.
    fn release_timeout(&self) -> Duration {
        self.coordinator.nodes.silence_timeouts.silent
    }
}

/// Returns the outcome of a release round; `None` if too few nodes replied. Unlike a lease, a token
/// lock has no known deadline. So if a node did not reply, we cannot assume that it still had the
/// keys.
fn release_outcome(round: &Round) -> Option<Released> {
    if round.decision() == Decision::Won {
        return Some(Released::InTime);
    }
    round.is_denied().then_some(Released::AlreadyExpired)
}
