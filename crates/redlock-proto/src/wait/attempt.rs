//! One attempt of a waiter or a try: its parameters, and the cause of its failure.

use std::time::Duration;

use crate::types::ReaderPrecedence;

/// The parameters of one attempt on all nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Attempt {
    /// The number of the attempt, starting at 1.
    pub number: u32,
    /// The timeout for the nodes' replies in one round.
    pub limit: Duration,
    /// The time for all rounds until a quorum has granted the lock; at least `limit`.
    pub total_limit: Duration,
    /// The semaphore slot that was reported free, if any.
    pub slot: Option<usize>,
    pub precedence: ReaderPrecedence,
    /// Whether denying nodes should report the holder. A queued waiter learns the holder from the
    /// queue node instead.
    pub reports_holder: bool,
    pub role: Role,
}

/// The role in which a waiter makes an attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// The caller has no place in a wait queue to keep: it is not queued, or it is first and makes
    /// a single attempt. The rollback of a failed attempt notifies the next waiter.
    Independent,
    /// The first waiter of a wait queue, which keeps its place if the attempt fails. The rollback
    /// does not notify the next waiter, because the head will try again itself.
    Head,
    /// A later waiter for a read lock or a semaphore, which attempts concurrently with the head.
    /// The rollback of a failed attempt notifies the next waiter.
    Follower,
}

/// The cause of a failed attempt that may be retried.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RetryableFailure {
    /// Others hold the lock.
    Contended {
        /// The index of the resource that is taken, if the nodes reported one.
        taken: Option<usize>,
        /// Whether at least one node did not deny the attempt.
        is_split: bool,
    },
    /// Too few nodes replied. The duration is how long a quarantine will prevent a quorum, or zero.
    Outage(Duration),
    /// Like [`Outage`](Self::Outage), but the nodes have refused this claim, and may grant others.
    Refused(Duration),
    /// The nodes had less than a node timeout to reply, so they may be healthy. The time was
    /// limited by the TTL, by `min_validity` or by the end of the wait.
    CutShort,
}

impl Attempt {
    /// Returns the attempt of a caller that is not in a queue.
    pub fn without_queue(limit: Duration) -> Self {
        Self {
            number: 1,
            limit,
            total_limit: limit,
            slot: None,
            precedence: ReaderPrecedence::New,
            reports_holder: true,
            role: Role::Independent,
        }
    }

    /// Records that only `left` remains of the total limit, which also limits the next round.
    pub fn set_time_left(&mut self, left: Duration) {
        self.total_limit = left;
        self.limit = self.limit.min(left);
    }

    /// Whether the attempt fails early, once a quorum has replied and the remaining nodes are late.
    ///
    /// Only the odd-numbered attempts of a head (first local waiter) fail early. This resolves a
    /// split vote, in which two clients each hold some nodes and block each other while they wait.
    /// Even-numbered attempts wait for all nodes, because a late vote may be needed to outvote a
    /// stale key.
    pub fn fails_early(&self) -> bool {
        self.role == Role::Head && self.number % 2 == 1
    }
}
