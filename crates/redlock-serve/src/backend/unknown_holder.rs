//! Commands that end a lock whose holder is unknown.
//!
//! A lock that was acquired while one node was down shows no quorum of keys while another is. Job
//! queues end their locks with a plain `DEL` or `SET XX PX`, and do not retry after an error. So the
//! command is applied to the only token that the nodes show. The library then completes it on the
//! missing node.

use redlock_quorum::{Holder, Inspection, KeyContent};
use redlock_resp::Reply;

use super::{LockHandle, now};
use crate::error_replies::Refusal;
use crate::transaction::{Change, HeldLock, LockDraft};

impl LockHandle {
    /// Runs commands on the lock that is probably held, if `may_change` accepts it, and applies a
    /// release or a new TTL.
    ///
    /// # Errors
    ///
    /// No quorum has confirmed a change. The change may still take effect.
    pub(super) async fn run_without_known_holder(
        &self,
        may_change: impl Fn(&HeldLock) -> bool,
        run: impl Fn(&mut LockDraft<'_>) -> Result<Reply, Refusal>,
    ) -> Result<Reply, Refusal> {
        let inspecting = self.backend().redlock.inspect(&self.name);
        let seen = self.with_timeout(inspecting).await?;
        let holder = seen.ok().and_then(|seen| only_holder(&seen));
        let held = holder.map(|holder| self.held_lock_from_holder(&holder));
        if let Some(held) = held.filter(may_change) {
            let mut draft = self.new_draft(Some(&held));
            let reply = run(&mut draft);
            // The TTL on one node says nothing about the lock's.
            if !draft.depends_on_ttl()
                && let Ok(reply) = reply
                && let Ok(change @ (Change::Delete | Change::SetTtl(_))) = draft.into_change()
                && self.apply_change(change, Some(&held), now()).await?
            {
                return Ok(reply);
            }
        }
        Err(self.unknown_holder_refusal())
    }
}

/// Returns the holder if a quorum has replied, and all keys that were found are that holder's.
fn only_holder(seen: &Inspection) -> Option<Holder> {
    let replies: Vec<_> = seen.nodes().filter_map(|node| node.content()).collect();
    let mut keys = replies.iter().filter(|key| **key != KeyContent::Nothing);
    let KeyContent::Lock(holder) = keys.next()? else {
        return None;
    };
    let is_only = keys.all(|key| matches!(key, KeyContent::Lock(other) if other.is_still(holder)));
    (is_only && seen.quorum() <= replies.len()).then(|| holder.clone())
}
