//! The kinds of faults that the simulation injects.

use std::time::Duration;

/// A kind of fault and its target. An unnamed `usize` is the index of the server, client or address
/// that the variant's comment mentions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FaultKind {
    /// Traffic between a client and an address is held back, in one direction or in both.
    Partition {
        client: usize,
        address: usize,
        directions: [bool; 2],
    },
    /// Each packet between a client and an address is delayed by up to `longest`.
    SlowRoute {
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
    PauseServer(usize),
    /// The server takes this long for each command.
    SlowServer(usize, Duration),
    /// The process of a client requests this many locks at once, beside its other work.
    Burst(usize, usize),
    /// The server is killed, and starts again when the fault is healed.
    Crash(usize, DataLoss),
    /// The server keeps running. When the fault is healed, the server is killed and restarts with
    /// the data that it had when the fault began.
    RestoreBackup(usize),
    /// The running server loses all its keys.
    Flush(usize),
    /// The server restarts without data, behind a proxy that keeps the clients' connections open.
    RestartBehindProxy(usize),
    /// The server has no memory left.
    OutOfMemory(usize),
    /// The server gets a policy that allows eviction, and evicts all lock keys some seconds later.
    Evict(usize),
    /// A replica attaches to the server.
    AttachReplica(usize),
    /// The server at the address gets a replica. When the fault is healed, the replica is promoted
    /// and takes over the address. It lacks the most recent writes, going back by `lag`.
    Failover { address: usize, lag: Duration },
    /// The server denies all users the permission to run this command.
    RevokeCommand(usize, &'static str),
    /// The process of a client is paused, while its machine's clock keeps running.
    PauseProcess(usize),
    /// Synchronous work blocks the runtime of a client. Its watchdog keeps running.
    BlockRuntime(usize),
    /// The whole machine of a client is frozen, including its clock.
    FreezeMachine(usize),
    /// The process of a client is killed. The next one starts when the fault is healed.
    KillClient(usize),
    /// The address leads to a spare server until the fault is healed.
    SwapServer(usize),
    /// The server's clock is stepped ahead.
    StepClock(usize, Duration),
    /// The server's clock is set back.
    SetClockBack(usize, Duration),
    /// The keys of all locks are deleted repeatedly, on all servers.
    DeleteKeys,
}

/// The data that a server loses in a crash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DataLoss {
    Nothing,
    LastSecond,
    Everything,
}

impl FaultKind {
    /// Whether the fault can make a node lose what clients have written into its node record.
    pub(crate) fn loses_data(self) -> bool {
        matches!(
            self,
            Self::Crash(_, DataLoss::LastSecond | DataLoss::Everything)
                | Self::RestoreBackup(_)
                | Self::Flush(_)
                | Self::RestartBehindProxy(_)
                | Self::SwapServer(_)
                | Self::Failover { .. }
        )
    }

    /// Whether the fault must last for a minimum time before clients are sure to notice it. That
    /// time is
    /// [`WorldSize::observation_window`](super::fault_schedule::WorldSize::observation_window).
    pub(crate) fn needs_observation_window(self) -> bool {
        matches!(
            self,
            Self::Evict(_) | Self::RestoreBackup(_) | Self::Failover { .. }
        )
    }

    /// The name under which the outcome of a run counts this kind of fault.
    pub(crate) fn label(self) -> &'static str {
        match self {
            Self::Partition { .. } => "cut off",
            Self::SlowRoute { .. } | Self::SlowClient { .. } => "slow",
            Self::Stall { .. } => "connection stalled",
            Self::LateReplies { .. } => "late replies",
            Self::BlockRuntime(_) => "runtime blocked",
            Self::Reset { .. } => "connection reset",
            Self::Disconnect(_) => "connections closed",
            Self::PauseServer(_) => "node paused",
            Self::SlowServer(..) => "node slow",
            Self::Burst(..) => "burst of calls",
            Self::Crash(_, DataLoss::Nothing) => "killed",
            Self::Crash(_, DataLoss::LastSecond) => "killed, last second lost",
            Self::Crash(_, DataLoss::Everything) => "killed, wiped",
            Self::RestoreBackup(_) => "backup restored",
            Self::Flush(_) => "flushed",
            Self::RestartBehindProxy(_) => "wiped behind a proxy",
            Self::OutOfMemory(_) => "memory full",
            Self::Evict(_) => "evicts",
            Self::AttachReplica(_) => "replica attached",
            Self::Failover { .. } => "replica promoted",
            Self::RevokeCommand(..) => "permission revoked",
            Self::PauseProcess(_) => "client paused",
            Self::FreezeMachine(_) => "machine stands still",
            Self::KillClient(_) => "client killed",
            Self::SwapServer(_) => "another server",
            Self::StepClock(..) => "clock stepped",
            Self::SetClockBack(..) => "clock set back",
            Self::DeleteKeys => "keys deleted",
        }
    }
}
