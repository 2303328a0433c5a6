//! The kinds of faults that the simulation injects.

use std::time::Duration;

/// What goes wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FaultKind {
    /// Bytes between a client and an address wait; in one direction or in both.
    Cut {
        client: usize,
        address: usize,
        directions: [bool; 2],
    },
    /// Every piece between a client and an address takes up to this long.
    Slow {
        client: usize,
        address: usize,
        longest: Duration,
    },
    /// The same between a client and all addresses. The way back takes longer by `back`.
    SlowClient {
        client: usize,
        longest: Duration,
        back: Duration,
    },
    /// What a client says on its present connections to an address is held back, and delivered when
    /// the fault is healed, even if they are closed by then. New connections work.
    Stall { client: usize, address: usize },
    /// Replies on the newest connection of a client to an address are held back until the fault is
    /// healed. Its requests, and its other connections, are not affected.
    LateReplies { client: usize, address: usize },
    /// The connections of a client to an address are reset. What it has sent arrives all the same.
    Reset { client: usize, address: usize },
    /// The server closes all its connections.
    Disconnect(usize),
    /// The server stands still.
    Pause(usize),
    /// The server is killed, and starts again when the fault is healed.
    Crash(usize, Loss),
    /// The server runs on, is then killed, and starts with what it had when the fault began.
    Restore(usize),
    /// The server has no memory left.
    Full(usize),
    /// The server may evict, and some seconds later evicts all locks.
    Evict(usize),
    /// The server has a replica.
    Replica(usize),
    /// The address leads to a replica, which is promoted when the fault is healed and lacks the
    /// last writes.
    Failover { address: usize, lag: Duration },
    /// The clients may not run this command.
    Revoke(usize, &'static str),
    /// The process of a client stands still.
    Freeze(usize),
    /// Synchronous work blocks the runtime of a client. Its watchdog goes on.
    Block(usize),
    /// The machine of a client stands still, and its clock with it.
    StandStill(usize),
    /// The process of a client is killed. The next one starts when the fault is healed.
    Kill(usize),
    /// The address leads to a spare server, and back when the fault is healed.
    Swap(usize),
    /// The server's clock is stepped ahead.
    StepClock(usize, Duration),
    /// The server's clock is set back.
    SetClockBack(usize, Duration),
    /// Somebody deletes the keys of all locks, again and again.
    Delete,
}

/// What a crash loses.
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

    /// Whether clients notice it only if it lasts for as long as
    /// [`WorldSize::observed`](super::faults::WorldSize).
    pub(super) fn has_to_be_observed(self) -> bool {
        matches!(
            self,
            Self::Evict(_) | Self::Restore(_) | Self::Failover { .. }
        )
    }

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
