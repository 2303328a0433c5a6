//! Ending a lease while its keys stay on the nodes until a chosen time. `LeaveState` makes the
//! decisions.

use std::pin::pin;
use std::time::Duration;

use futures::future::{FutureExt as _, Shared};
use tokio::time::sleep;

use super::loss_errors::{already_ended_error, extend_error};
use super::restores::Retries;
use super::shared_lease::SharedLease;
use crate::error::{ExtendError, NodeVote, Released};
use crate::group::{Fanout, NodeGroup, vote_of};
use crate::node::{Command, KeyReply, PendingReply, leave_to_expire};
use crate::protocol::{LeaveOutcome, LeaveState, LeaveStep, NodeSet, Vote};
use crate::types::{EndedLabel, KeySet, LeaderLabel, LockValue, Moment, Token, Ttl};
use crate::wait::NotifyTargets;

/// What the keys of a lock that is left stand for.
#[derive(Clone, Copy)]
pub(crate) enum LeftFor {
    /// Work that has been done. Each key can prevent a repetition, so it stays even without a quorum.
    FinishedWork { exit_code: Option<u8> },
    /// Work that begins only if a quorum keeps the keys. Otherwise they are released, because one of
    /// them would make other clients skip the work too.
    ClaimedWork,
}

impl SharedLease {
    /// Ends the lease, but keeps the lock taken until `at_least` after its acquisition. The keys
    /// stay on the nodes and expire at that time.
    ///
    /// # Cancel safety
    ///
    /// When the future is dropped, keys may be removed or expire earlier.
    pub(crate) async fn leave_to_expire(
        &self,
        at_least: Duration,
        purpose: LeftFor,
    ) -> Result<(), ExtendError> {
        let nodes = &self.coordinator.nodes;
        let claim = self.claim();
        let (now, deadline) = self
            .now_and_deadline()
            .ok_or_else(|| already_ended_error(nodes, claim))?;
        let expiry = self.lock_inner().state.held_since() + at_least;
        if expiry <= now {
            return match self.release().await {
                Ok(Released::AlreadyExpired) => Err(already_ended_error(nodes, claim)),
                // An unconfirmed release continues in the background.
                Ok(Released::InTime) | Err(_) => Ok(()),
            };
        }
        let rest = Ttl::from_duration(now.until(expiry));
        self.lock_inner().state.begin_extension(rest, now);
        if !self.end_by_holder() {
            return Err(already_ended_error(nodes, claim));
        }
        // Wait until any renewal in progress is queued. If it were queued after the command that
        // sets the final expiry, it would reset the keys to their full TTL.
        self.coordinator.schedule.wait_for_check();
        let settings = &nodes.settings;
        let state = LeaveState::new(
            settings.quorum,
            expiry,
            deadline,
            settings.node_timeout(),
            now,
        );
        let ended = self.ended_token(match purpose {
            LeftFor::FinishedWork { exit_code } => exit_code,
            LeftFor::ClaimedWork => None,
        });
        let round = self.coordinator.restores.begin_round(claim, &ended, expiry);
        let (outcome, fanout) = self.set_final_expiry(state, &ended, now).await;
        match outcome {
            LeaveOutcome::Kept => {
                let retries = Retries::UntilRivalsRollBack;
                round.restore_where_denied(nodes, fanout, &ended, retries, |_| {});
                Ok(())
            }
            LeaveOutcome::Elapsed => {
                self.release_remaining_keys(&self.token);
                Ok(())
            }
            LeaveOutcome::Lost => {
                self.record_loss_after_end(fanout.votes.clone());
                self.release_remaining_keys(&ended);
                Err(extend_error(nodes, claim, None, fanout.votes))
            }
            LeaveOutcome::Unconfirmed => {
                if let LeftFor::ClaimedWork = purpose {
                    self.release_remaining_keys(&ended);
                }
                let left = nodes.now().until(deadline);
                Err(extend_error(nodes, claim, Some(left), fanout.votes))
            }
        }
    }

    /// Executes the steps of `state`. Returns the outcome, and each node's last vote or pending
    /// reply.
    async fn set_final_expiry(
        &self,
        mut state: LeaveState,
        ended: &Token,
        began: Moment,
    ) -> (LeaveOutcome, Fanout<Shared<PendingReply<KeyReply>>>) {
        let nodes = &self.coordinator.nodes;
        let mut fanout = Fanout::new(nodes.settings.quorum);
        let mut is_first_send = true;
        let mut now = began;
        loop {
            match state.next_step(now) {
                LeaveStep::Send(targets, ttl) => {
                    let command = leave_to_expire(self.claim(), &self.token, ended, ttl);
                    send_to_targets(nodes, targets, &command, &mut fanout, &mut state, now);
                    if std::mem::take(&mut is_first_send) {
                        self.wake_next_waiter();
                    }
                }
                LeaveStep::Wait(_) if nodes.has_runtime_ended() => {
                    return (LeaveOutcome::Unconfirmed, fanout);
                }
                LeaveStep::Wait(until) => {
                    let mut timer = pin!(sleep(now.until(until)));
                    match fanout.next_reply(Some(timer.as_mut())).await {
                        Some((node, reply)) => state.handle_vote(node, vote_of(&reply)),
                        None => timer.await,
                    }
                    // Count all replies that have arrived before the time is checked again.
                    while let Some((node, reply)) = fanout.next_reply(None).await {
                        state.handle_vote(node, vote_of(&reply));
                    }
                    now = nodes.now();
                }
                LeaveStep::Done(outcome) => {
                    if outcome == LeaveOutcome::Unconfirmed {
                        fanout.handle_timeout(began.until(now));
                    }
                    return (outcome, fanout);
                }
            }
        }
    }

    /// Wakes the next waiter of this process, so that it learns the new expiry time.
    fn wake_next_waiter(&self) {
        let queues = &self.coordinator.queues;
        let handed_over = queues.update(|local| local.promise_hand_over(self.claim()));
        queues.handle_released(self.claim(), handed_over, &NotifyTargets::NOBODY);
    }

    /// Releases the keys that have `value`, which would otherwise stay taken on some nodes.
    fn release_remaining_keys(&self, value: &Token) {
        let claim = self.claim();
        let notifying = self
            .coordinator
            .queues
            .notify_targets(claim, claim.all_keys());
        self.release_keys(value, &notifying, KeySet::EMPTY);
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

/// Sends `command` to each of the `targets` that is connected, and adds its reply to `fanout`.
fn send_to_targets(
    nodes: &NodeGroup,
    targets: NodeSet,
    command: &Command<KeyReply>,
    fanout: &mut Fanout<Shared<PendingReply<KeyReply>>>,
    state: &mut LeaveState,
    now: Moment,
) {
    for id in targets.iter() {
        let node = nodes.node(id);
        fanout.votes[id.0] = match node.open_link() {
            Ok(link) => {
                if let Some(timeout) = state.stall_timeout(now) {
                    link.mux.limit_stall_timeout(timeout);
                }
                // Complete the command even if the caller's future is dropped. Otherwise the lock
                // would stay taken for its full TTL.
                let reply = link.mux.send(command.clone()).shared();
                node.detach_reply(reply.clone());
                fanout.pending.push((id, reply));
                NodeVote::NotAwaited
            }
            Err(failure) => {
                state.handle_vote(id, Vote::Unknown);
                NodeVote::Unknown(failure)
            }
        };
    }
}
