//! The inputs and outputs of the [eligibility state machine](super::state).

use std::sync::Arc;
use std::time::Duration;

use super::node_record::NodeRecord;
use super::probe::{ProbePlan, ProbeResult};
use super::server::{ProcessId, ServerReport};
use crate::types::{Epoch, NodeId};

/// The name of one connection, or of an attempt to make one. A client can have two connections to a
/// node at the same time, and they can lead to different server processes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ConnectionId {
    pub node: NodeId,
    pub epoch: Epoch,
}

/// Something that has happened on a connection.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Event {
    /// An attempt to connect has begun. The first action is due once the client has logged in.
    Connecting,
    /// The result of [`Action::Observe`]. `random` becomes the node's id if it needs a new one.
    Observed { report: ServerReport, random: u64 },
    /// The result of [`Action::WriteRecord`]: the node has stored this record.
    RecordWritten(Arc<NodeRecord>),
    /// The result of [`Action::WriteRecord`] if another client has changed the record first.
    WriteConflict,
    /// The server has refused a command of an observation. The field is the server's process, if
    /// the replies showed it.
    ObservationFailed(Option<ProcessId>),
    /// The result of [`Action::Probe`].
    Probed(ProbeResult),
    /// The time of [`Action::Wait`] has passed. During [`Action::Probe`], the connect timeout has
    /// passed.
    Timer,
    /// The connection is lost, or the attempt to make it has failed.
    Disconnected,
    /// The client has closed the connection, because it does not need it any more.
    Closed,
}

/// What the task of a connection does next.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Action {
    /// Read the node's facts, record and clock.
    Observe,
    /// Replace the record that was just read, unless another client has changed it since.
    WriteRecord(Arc<NodeRecord>),
    /// Complete the handshake, and find out whether the node's address leads to several masters.
    Probe(ProbePlan),
    /// Wait for this time, or until [`Effects::observe_all`]. The connection is ready for locks.
    Wait(Duration),
    /// Close the connection.
    Close(CloseReason),
}

/// The reason why a connection must not be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum CloseReason {
    /// The same server process already votes as this other node.
    Duplicate(NodeId),
    /// The connection has stayed open across a restart, as a proxy allows. Votes are tied to the
    /// process that the handshake found.
    ProcessChanged,
    /// The server may evict keys, and the settings do not allow that.
    MayEvict,
    /// The server has no identity, so it may lose writes unnoticed, and the settings do not allow
    /// that.
    MayLoseWrites,
    /// A cluster is moving our keys to another master.
    Migrating,
    /// The node's address leads to several masters.
    SeveralMasters,
    /// The host names of the nodes lead to other servers, so all connections end.
    NamesMoved,
    /// Other clients have won every race to update the record.
    RecordContended,
    /// The connection has already ended.
    Ended,
}

/// The consequences of an event for the client as a whole. The caller publishes the new snapshot
/// before it acts on them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[must_use]
pub struct Effects {
    /// Wake the tasks of all connections, because their [`Action::Wait`] has ended early.
    pub observe_all: bool,
    /// Check all leases, because their deadlines may have moved.
    pub recheck_leases: bool,
    /// Warn that the node's clock has jumped ahead of ours by this much.
    pub warn_of_clock_jump: Option<Duration>,
    /// Warn that other clients use the node with a different node list or quorum.
    pub warn_of_other_clients: bool,
    /// Warn that the node's host name does not lead to the server that the client keeps using.
    pub warn_of_moved_name: bool,
}
