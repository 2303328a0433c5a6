//! The holds and waits of the service, as the nodes show them. Times are on this machine's clock.

use std::time::Duration;

/// How an owner token holds its lock.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Mode {
    Exclusive,
    Reader,
    /// A permit of a semaphore.
    Slot,
    /// An exclusive hold that is the term of an elected leader.
    Leader,
}

/// A lock in one mode. The same code usually takes all holds of one access.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Access {
    /// The name of the lock or semaphore, with its key prefix.
    pub(crate) lock: String,
    pub(crate) mode: Mode,
}

/// A period in which one owner token was on a quorum of nodes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ObservedHold {
    pub(crate) instance: usize,
    pub(crate) access: Access,
    /// The number of the slot, if this is a permit.
    pub(crate) slot: Option<usize>,
    pub(crate) from: u64,
    /// When the lock was released. Otherwise when it expires, which may be in the future.
    pub(crate) until: u64,
    pub(crate) is_released: bool,
    /// The TTL of the latest renewal, or else of the acquisition.
    pub(crate) ttl: Duration,
    /// The TTL of the acquisition.
    pub(crate) first_ttl: Duration,
    /// Whether the key seems to be one that its holder leaves to expire, as with
    /// `--hold-at-least`. Nobody has ever released this lock, and a holder has more than doubled the
    /// TTL of a lock of its [group](super::locks::group_of).
    pub(crate) is_left: bool,
    /// Whether the holder has given its token an `ended:` label. The key is then the record of a
    /// finished job.
    pub(crate) is_work_finished: bool,
    /// When a new process replaced the killed holder, whose keys had not expired yet.
    pub(crate) orphaned_at: Option<u64>,
}

impl ObservedHold {
    /// Returns the name of the lock or semaphore.
    pub(crate) fn name(&self) -> &str {
        &self.access.lock
    }

    pub(crate) fn mode(&self) -> Mode {
        self.access.mode
    }

    /// Names what is held, for a message.
    pub(crate) fn label(&self) -> String {
        let name = self.name().escape_debug();
        match self.mode() {
            Mode::Exclusive | Mode::Leader => name.to_string(),
            Mode::Reader => format!("a read lock on {name}"),
            Mode::Slot => format!("a permit of {name}"),
        }
    }

    /// Whether the lock must keep these two holds from overlapping.
    pub(crate) fn conflicts_with(&self, other: &Self) -> bool {
        let are_readers = self.mode() == Mode::Reader && other.mode() == Mode::Reader;
        !are_readers && self.slot == other.slot && self.name() == other.name()
    }

    /// Whether this hold can be the cause of a wait for its lock.
    pub(crate) fn blocks(&self, wait: &ObservedWait) -> bool {
        self.mode() != Mode::Reader || wait.waiter == Waiter::Writer
    }
}

/// A moment at which an instance asked for a lock that was not free.
#[derive(Debug, Clone, Copy)]
pub(crate) struct ObservedWait {
    pub(crate) instance: usize,
    pub(crate) waiter: Waiter,
    pub(crate) at: u64,
}

/// What a command shows of the caller that waits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Waiter {
    /// A caller that needs the key for itself.
    Writer,
    /// A reader or a writer, which share one queue.
    Unknown,
}
