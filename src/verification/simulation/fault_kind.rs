//! The kinds of faults that the simulation injects.

use std::time::Duration;

/// A kind of fault and its target. An unnamed `usize` is the index of the server, client or address
/// that the variant's comment mentions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FaultKind {
    /// Traffic between a client and an address is held back, in one direction or in both.
    Cut {
        client: usize,
        address: usize,
        directions: [bool; 2],
    },
    /// Each packet between a client and an address is delayed by up to `longest`.
    Slow {
        client: usize,
        address: usize,
        longest: Duration,
    },
    /// Each packet between a client and any address is delayed by up to `longest`. Replies are
    /// delayed by a further `back`.
    SlowClient {
        client: usize,
        longest: Duration,
        back: Duration,
    },
    /// Requests on a client's existing connections to an address are held back. They are delivered
    /// when the fault is healed, even if the connections are closed by then. New connections work.
    Stall { client: usize, address: usize },
    /// Replies on the newest connection of a client to an address are held back until the fault is
    /// healed. Its requests, and its other connections, are not affected.
    LateReplies { client: usize, address: usize },
    /// The connections of a client to an address are reset. Bytes already sent still arrive.
    Reset { client: usize, address: usize },
    /// The server closes all its connections.
    Disconnect(usize),
    /// The server's process is paused.
    Pause(usize),
    /// The server is killed, and starts again when the fault is healed.
    Crash(usize, Loss),
    /// The server keeps running. When the fault is healed, the server is killed and restarts with
    /// the data that it had when the fault began.
    Restore(usize),
    /// The server has no memory left.
    Full(usize),
    /// The server gets a policy that allows eviction, and evicts all lock keys some seconds later.
    Evict(usize),
    /// A replica attaches to the server.
    Replica(usize),
    /// The server at the address gets a replica. When the fault is healed, the replica is promoted
    /// and takes over the address, without the writes of the last `lag`.
    Failover { address: usize, lag: Duration },
    /// The server denies all users the permission to run this command.
    Revoke(usize, &'static str),
    /// The process of a client is paused, while its machine's clock keeps running.
    Freeze(usize),
    /// Synchronous work blocks the runtime of a client. Its watchdog keeps running.
    Block(usize),
    /// The whole machine of a client is frozen, including its clock.
    StandStill(usize),
    /// The process of a client is killed. The next one starts when the fault is healed.
    Kill(usize),
    /// The address leads to a spare server until the fault is healed.
    Swap(usize),
    /// The server's clock is stepped ahead.
    StepClock(usize, Duration),
    /// The server's clock is set back.
    SetClockBack(usize, Duration),
    /// The keys of all locks are deleted repeatedly, on all servers.
    Delete,
}

/// The data that a server loses in a crash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Loss {
    Nothing,
    LastSecond,
    Everything,
}

impl FaultKind {
    /// Whether a node may forget what clients have announced to it.
    pub(super) fn loses_data(self) -> bool {
        matches!(
            self,
            Self::Crash(_, Loss::LastSecond | Loss::Everything)
                | Self::Restore(_)
                | Self::Swap(_)
                | Self::Failover { .. }
        )
    }

    /// Whether clients are sure to notice the fault only if it lasts for at least
    /// [`WorldSize::observation_window`](super::faults::WorldSize::observation_window).
    pub(super) fn has_to_be_observed(self) -> bool {
        matches!(
            self,
            Self::Evict(_) | Self::Restore(_) | Self::Failover { .. }
        )
    }

    /// The name under which the outcome of a run counts this kind of fault.
    pub(super) fn kind(self) -> &'static str {
        match self {
            Self::Cut { .. } => "cut off",
            Self::Slow { .. } | Self::SlowClient { .. } => "slow",
            Self::Stall { .. } => "connection stalled",
            Self::LateReplies { .. } => "late replies",
            Self::Block(_) => "runtime blocked",
            Self::Reset { .. } => "connection reset",
            Self::Disconnect(_) => "connections closed",
            Self::Pause(_) => "node paused",
            Self::Crash(_, Loss::Nothing) => "killed",
            Self::Crash(_, Loss::LastSecond) => "killed, last second lost",
            Self::Crash(_, Loss::Everything) => "killed, wiped",
            Self::Restore(_) => "backup restored",
            Self::Full(_) => "memory full",
            Self::Evict(_) => "evicts",
            Self::Replica(_) => "replica attached",
            Self::Failover { .. } => "replica promoted",
            Self::Revoke(..) => "permission revoked",
            Self::Freeze(_) => "client paused",
            Self::StandStill(_) => "machine stands still",
            Self::Kill(_) => "client killed",
            Self::Swap(_) => "another server",
            Self::StepClock(..) => "clock stepped",
            Self::SetClockBack(..) => "clock set back",
            Self::Delete => "keys deleted",
        }
    }
}
