//! The inquiry: a try's question to the queue node whether any client waits for a read lock or a
//! semaphore that is marked as wanted.
//!
//! An inquiry is a registration that adds no entry to the queue. With entries, the simultaneous
//! tries of several clients would mistake each other for waiters. A try for an exclusive lock does
//! register, because only one of them can succeed anyway.

use crate::types::{LockValue, QueueReply, RegisterReply};

/// What a try has learned from its inquiry.
#[derive(Debug)]
pub(super) enum Inquiry {
    NotMade,
    /// No client is known to wait, so the try attempts. It does so even if the queue node reports
    /// the lock as held, because that one node may have a stale key.
    Passed {
        /// The semaphore slot that was reported free.
        slot: Option<usize>,
    },
    /// Other clients wait, so the try gives up.
    Refused {
        holder: Option<LockValue>,
    },
}

impl Inquiry {
    pub(super) fn from_reply(answer: RegisterReply) -> Self {
        let is_other_notified = matches!(answer.reply, QueueReply::OtherNotified(_));
        if !is_other_notified && answer.rank.unwrap_or(0) == 0 {
            return Self::Passed { slot: answer.slot };
        }
        // What blocks a reader is a waiting writer, not the readers that hold the lock.
        let holder = answer.holder.filter(|_| !answer.is_held_by_reader);
        Self::Refused { holder }
    }

    /// Returns the holder that the queue node has reported with a refusal.
    pub(super) fn holder(&self) -> Option<LockValue> {
        match self {
            Self::NotMade | Self::Passed { .. } => None,
            Self::Refused { holder } => holder.clone(),
        }
    }
}
