//! Commands and replies between clients and nodes about the wait queue of a lock.

use std::sync::Arc;
use std::time::Duration;

use super::{Claim, FoundValue, internal_key};

/// Position of a client in the wait queue of a lock: the time at which the client registered, given by the
/// node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Ticket(Arc<str>);

impl Ticket {
    pub(crate) fn new(ticket: &str) -> Self {
        Self(ticket.into())
    }

    pub(crate) fn as_str(&self) -> &str {
        &self.0
    }
}

/// Whether a reader gets past writers that wait. Other claims do not heed it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Precedence {
    /// No: the reader is new.
    New,
    /// Yes: its turn has come, and the writers came later.
    Due,
    /// Yes: the reader has the lock, and sets its key again on a node that has lost it.
    Back,
}

/// A node's reply to a client that registers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum QueueReply {
    /// The lock is free on this node, and no waiter comes before the client.
    Ours,
    /// The lock is free on this node, but the client registered as [`Notifies::Nobody`].
    Free,
    /// The lock is free, and another client was notified. It is expected to take the lock within this time.
    Expected(Duration),
    /// Another client holds the lock for this long, unless the lock is renewed or released.
    Others(Duration),
    /// Another client holds the lock with a key that does not expire.
    Endless,
}

/// Whom a node notifies when a client releases a lock, or registers for it, and the lock is free on that node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Notifies {
    /// The first waiter that is subscribed, which may be the client that has just registered.
    Next,
    /// Nobody. After a release, because the client has a waiter of its own for the lock. After a registration, because
    /// the lock was free on the node before, and the client's attempt failed all the same.
    Nobody,
}

/// For whom a lock counts as free.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ForWhom {
    /// Only if nobody has the lock.
    Owner,
    /// Also while others read.
    Reader,
}

impl ForWhom {
    pub(crate) fn of(claim: &Claim) -> Self {
        if claim.is_shared() {
            Self::Reader
        } else {
            Self::Owner
        }
    }
}

/// A node's answer to a client that has registered.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Registered {
    pub(crate) reply: QueueReply,
    pub(crate) ticket: Ticket,
    /// Of a semaphore a slot that is free, or is the first to expire.
    pub(crate) slot: Option<usize>,
    /// The client's rank: how many clients wait before it, up to 30; `None` if the lock is free.
    pub(crate) ahead: Option<usize>,
    /// Who holds the lock; `None` if nobody does, and for a semaphore.
    pub(crate) holder: Option<FoundValue>,
    /// Whether that is a reader.
    pub(crate) is_read: bool,
}

/// Whether this client receives notifications on a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Subscription {
    Active,
    /// The node speaks only RESP2, our user may not subscribe or publish, or the node's memory was full.
    /// Waiters then go by timers.
    Absent,
}

/// What the names of channels begin with.
const WAKE: &str = "wake:";

/// The channel on which a client is notified, the same on all nodes. Its name ends with the owner label, for
/// people who look at a queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Channel(Arc<str>);

impl Channel {
    pub(crate) fn new(random: u128, owner: &str) -> Self {
        Self(internal_key(&format!("{WAKE}{random:032x}:{owner}")).into())
    }

    /// The owner label in a channel's name; `None` if the name has none.
    pub(crate) fn owner_of(name: &str) -> Option<&str> {
        let (_, owner) = name.strip_prefix(&internal_key(WAKE))?.split_once(':')?;
        // What another client wrote must not control a terminal.
        Some(owner).filter(|owner| !owner.chars().any(char::is_control))
    }

    pub(crate) fn as_str(&self) -> &str {
        &self.0
    }
}
