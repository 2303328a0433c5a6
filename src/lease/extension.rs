//! The holder's operations that change the keys of a held lease: extend, downgrade and leave.

use std::sync::Arc;
use std::time::Duration;

use futures::future::FutureExt as _;

use super::loss_errors::{already_ended_error, extend_error};
use super::shared_lease::SharedLease;
use crate::error::{ExtendError, Released};
use crate::node::{extend, leave_to_expire};
use crate::protocol::Decision;
use crate::types::{Claim, EndedLabel, KeySet, LeaderLabel, LockValue, Token, Ttl};
use crate::wait::NotifyTargets;

impl SharedLease {
    /// Extends our keys to `ttl` from now, on every connected node.
    ///
    /// # Cancel safety
    ///
    /// When the future is dropped, the old deadline remains valid. Some nodes may have extended the
    /// key, which does no harm.
    pub(crate) async fn extend(self: &Arc<Self>, ttl: Ttl) -> Result<(), ExtendError> {
        self.coordinator.nodes.ensure_ready().await;
        let nodes = &self.coordinator.nodes;
        let claim = self.claim();
        let ttl = self.lock_state().state.cap_ttl(ttl, nodes.now());
        let (sent_at, deadline) =
            self.update_state(|hold, now| (now, hold.begin_extension(ttl, now)));
        let deadline = deadline.ok_or_else(|| already_ended_error(nodes, claim))?;
        let command = extend(claim, &self.token, ttl);
        let lease = Arc::downgrade(self);
        let all = nodes.settings.quorum.all_nodes();
        let mut fanout = nodes.send_extension(all, &command, sent_at, move |node, vote| {
            if let Some(lease) = lease.upgrade() {
                lease.handle_vote(node, vote, |hold, now| {
                    hold.handle_extended(node, sent_at, ttl, vote, now);
                });
            }
        });
        let limit = nodes.settings.node_timeout().min(sent_at.until(deadline));
        let decided = fanout.wait_for_decision(limit, |_, _| {}).await;
        // Keep handling the outstanding replies in the background. Without automatic renewal, they
        // are the lease's only chance to count the slower nodes' grants.
        nodes.detach_replies(fanout.pending);
        let left = self
            .now_and_deadline()
            .map(|(now, deadline)| now.until(deadline));
        if decided.is_ok() && left.is_some() {
            return Ok(());
        }
        Err(extend_error(nodes, claim, left, fanout.votes))
    }

    /// Downgrades a write lock to a read lock, without a gap. From now on, all commands of the
    /// lease are a reader's. Each node converts the key at the next extension or renewal that
    /// reaches it, and excludes all other clients until then. So the downgrade does not fail if a
    /// node has not converted the key yet.
    ///
    /// # Cancel safety
    ///
    /// When the future is dropped, the lease is already a read lock. Nodes that were not reached
    /// convert the key at the next renewal.
    pub(crate) async fn downgrade(self: &Arc<Self>) {
        let key = self.claim().first_resource().clone();
        // Change the claim under the lease's mutex, so that the lease cannot end at the same time.
        // Its releases differ for a writer and a reader.
        let state = self.lock_state();
        let _ = self.downgraded.set(Claim::Shared { key: key.clone() });
        drop(state);
        // Send an extension to make the nodes convert the key. Its TTL is the remaining validity,
        // so the deadline stays the same. If a node granted the lock too late to be counted, the
        // extension also gives it another chance to count.
        let extended = self.extend(Ttl::from_duration(self.remaining().max(Ttl::MIN)));
        let _ = self.coordinator.nodes.with_timers(extended).await;
        self.coordinator
            .queues
            .update(|local| local.handle_downgraded(&key));
    }

    /// Ends the lease, but keeps the lock taken until `at_least` after its acquisition. The keys
    /// stay on the nodes and expire at that time.
    ///
    /// # Cancel safety
    ///
    /// When the future is dropped, keys may be removed or expire earlier.
    pub(crate) async fn leave_to_expire(
        &self,
        at_least: Duration,
        exit_code: Option<u8>,
    ) -> Result<(), ExtendError> {
        let nodes = &self.coordinator.nodes;
        let claim = self.claim();
        let (now, deadline) = self
            .now_and_deadline()
            .ok_or_else(|| already_ended_error(nodes, claim))?;
        let rest = now.until(self.lock_state().state.held_since() + at_least);
        if rest.is_zero() {
            return match self.release().await {
                Ok(Released::AlreadyExpired) => Err(already_ended_error(nodes, claim)),
                // An unconfirmed release continues in the background.
                Ok(Released::InTime) | Err(_) => Ok(()),
            };
        }
        // Rounded up to whole milliseconds.
        let rest = Ttl::from_duration(rest + Duration::from_nanos(999_999));
        self.lock_state().state.begin_extension(rest, now);
        if !self.end_by_holder() {
            return Err(already_ended_error(nodes, claim));
        }
        // Wait until any renewal in progress is queued. If it were queued after the command below,
        // which sets the final expiry, it would reset the keys to their full TTL.
        self.coordinator.schedule.wait_for_check();
        let stays = self.ended_token(exit_code);
        let leave = leave_to_expire(claim, &self.token, &stays, rest);
        let mut fanout = nodes.fan_out(nodes.settings.quorum.all_nodes(), |node, link| {
            // Complete the command even if this future is dropped. Otherwise the lock would stay
            // taken for its full TTL.
            let answer = link.mux.send(leave.clone()).shared();
            nodes.node(node).detach_reply(answer.clone());
            answer
        });
        // Wake the next waiter of this process, so that it learns the new expiry time.
        let queues = &self.coordinator.queues;
        let handed_over = queues.update(|local| local.promise_hand_over(claim));
        queues.handle_released(claim, handed_over, &NotifyTargets::NOBODY);
        let limit = nodes.settings.node_timeout();
        let round = fanout.wait_until_won_or_denied(limit, |_, _| {}).await;
        if round.decision() == Decision::Won {
            return Ok(());
        }
        let mut left = Some(nodes.now().until(deadline));
        if round.is_denied() {
            self.record_loss_after_end(fanout.votes.clone());
            // The lock is lost. Release the keys that remain on some nodes, which would otherwise
            // stay taken.
            self.release_keys(
                &stays,
                &queues.notify_targets(claim, claim.all_keys()),
                KeySet::EMPTY,
            );
            left = None;
        }
        Err(extend_error(nodes, claim, left, fanout.votes))
    }

    /// Returns the value that the keys keep after [`leave_to_expire`](Self::leave_to_expire). Its
    /// label records when and how the work ended. If the holder was an elected leader, the new
    /// label also stops it from appearing as the leader.
    fn ended_token(&self, exit_code: Option<u8>) -> Token {
        if self.claim().is_shared() {
            // A reader's entry in the set of readers stays unchanged.
            return self.token.clone();
        }
        let nodes = &self.coordinator.nodes;
        let value = LockValue::new(self.token.as_bytes());
        let owner = value.label().filter(|it| LeaderLabel::parse(it).is_none());
        let ended = EndedLabel {
            at_ms: nodes.env.wall_micros() / 1000,
            exit_code,
            owner: owner.unwrap_or(&nodes.settings.owner),
        };
        self.token.with_label(&ended.to_string())
    }
}
