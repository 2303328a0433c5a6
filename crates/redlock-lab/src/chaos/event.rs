//! The events that a client process reports to its parent.
//!
//! The client writes one JSON line to stdout for each event before it continues, so that killing it
//! loses no event. On stdin it reads one line for each write that the store has processed. Closing
//! stdin asks the client to shut down.

use redlock_testing::history;
use serde::{Deserialize, Serialize};

use crate::unavailable_node_report::UnavailableNode;

/// One event of a client, sent as one line of JSON. Times are nanoseconds on the machine's clock
/// (see [`redlock_console::clock`]). Resources are identified by number.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Event {
    /// When the event happened. An event that announces a call to acquire or release a lock is
    /// timed before that call. An event that reports a result is timed after the call.
    pub(crate) at: u64,
    #[serde(flatten)]
    pub(crate) what: EventKind,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "event", rename_all = "snake_case")]
pub(crate) enum EventKind {
    /// The client has tried to connect to every node, and starts its workload.
    Ready,
    /// The client starts to acquire a lock. The event's time is taken before the call.
    Attempt {
        resources: Vec<usize>,
        sharing: Sharing,
    },
    /// The client has acquired the lock.
    Acquired {
        /// The deadline of the lease, according to the guard.
        deadline: u64,
        fencing_token: u64,
        /// The value of the lock's key on the nodes.
        token: String,
        /// The slot that was acquired, if the lock is a semaphore.
        slot: Option<usize>,
    },
    /// The lease has been renewed: the guard reports a later deadline.
    Renewed { deadline: u64 },
    /// The call to acquire the lock has failed.
    Missed {
        why: MissReason,
        failures: Vec<UnavailableNode>,
    },
    /// The lease has expired, but the guard has not signalled a loss yet.
    Over,
    /// The guard has signalled that the lock is lost.
    Lost { why: String },
    /// The client has incremented the shared counter, right after checking that its lease was
    /// valid.
    Counted { read: u64 },
    /// The client writes to the store, after checking that its lease was valid.
    Write,
    /// The client releases the lock. The event's time is taken before the call.
    Released,
    /// The release was not confirmed by a quorum, and continues in the background.
    Unconfirmed { failures: Vec<UnavailableNode> },
    /// The set of nodes that are unavailable to the client has changed.
    Nodes { lost: Vec<UnavailableNode> },
    /// The client has seen the leader change. `term` is `None` if there is no leader.
    Leader { term: Option<u64> },
    /// The client has acquired the [standing lock](super::standing_lock).
    StandingAcquired,
    /// The client has lost the standing lock.
    StandingLost { why: String },
    /// The client has hit an unexpected error, which fails the run.
    Failed { error: String },
}

/// The mode of a lock: whether other clients may hold it at the same time.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Sharing {
    Exclusive,
    Shared,
    /// A semaphore with this many slots, each held by at most one client.
    Slots(usize),
}

impl From<Sharing> for history::Sharing {
    fn from(sharing: Sharing) -> Self {
        match sharing {
            Sharing::Exclusive => Self::Exclusive,
            // A semaphore counts as shared here. A separate check limits its number of holders.
            Sharing::Shared | Sharing::Slots(_) => Self::Shared,
        }
    }
}

/// Why a lock was not acquired.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum MissReason {
    Contended,
    NoQuorum,
    TooLate,
    /// The nodes did not grant a fencing token.
    NoToken,
    Other,
}

/// The first resource number that is used for long holds, in which leases get renewed and lost.
/// Resources with lower numbers are held briefly.
pub(crate) const FIRST_LONG_RESOURCE: usize = 1000;

/// The resource number of the lock that protects the shared counter. A run that increments the
/// counter uses no other resource.
pub(crate) const COUNTER_RESOURCE: usize = 2 * FIRST_LONG_RESOURCE;

/// The resource number of the semaphore.
pub(crate) const SEMAPHORE_RESOURCE: usize = 3 * FIRST_LONG_RESOURCE;

/// The resource number of the leader election.
pub(crate) const ELECTION_RESOURCE: usize = SEMAPHORE_RESOURCE + 1;

/// Returns the lock name for a resource number.
pub(crate) fn resource_name(resource: usize) -> String {
    match resource {
        COUNTER_RESOURCE => "demo:counter".to_owned(),
        SEMAPHORE_RESOURCE => "chaos:slots".to_owned(),
        ELECTION_RESOURCE => "chaos:leader".to_owned(),
        FIRST_LONG_RESOURCE.. => format!("chaos:long-{}", resource - FIRST_LONG_RESOURCE),
        _ => format!("chaos:{resource}"),
    }
}
