//! Fault injection: the kinds of faults, the kinds of nodes that support them, and how each fault
//! is healed.

pub(super) mod client_container;
mod docker;
mod docker_data;
mod docker_network;
pub(super) mod docker_nodes;
mod docker_selection;
mod error;
mod local_nodes;
mod memory;
mod process;
mod remote_nodes;

use std::fmt;
use std::time::Duration;

pub use client_container::ClientContainer;
pub use docker_nodes::DockerNodes;
pub use error::{NemesisError, Refusal};
pub(super) use memory::SavedMemoryLimits;
pub use process::ClientFault;
pub use remote_nodes::RemoteNodes;
pub(super) use remote_nodes::{resolve_url, url_via_proxy};

use super::error::ClusterError;
use super::links::{Clients, Link};
use super::resp::Reply;
use super::server::Data;

/// The default port of a Redis server.
const DEFAULT_PORT: u16 = 6379;
/// Timeout of one command to a Docker node or a remote node.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(2);

/// A fault of one node. [`Nodes::apply`] injects the fault, and [`Nodes::heal`] undoes it unless it
/// is [momentary](FaultDuration::Momentary).
///
/// | nemesis | local | docker | by URL | undone by |
/// |---|---|---|---|---|
/// | [`Kill`](Self::Kill) | SIGKILL | `docker kill` | | starting it again |
/// | [`Restart`](Self::Restart) | SIGKILL, and an immediate start | `docker kill`, and an immediate start | | |
/// | [`Pause`](Self::Pause) | SIGSTOP | `docker pause` | | resuming it |
/// | [`Cut`](Self::Cut) | by [`Linked`](super::Linked) | by `Linked` | by `Linked` | reconnecting it |
/// | [`Link`](Self::Link) | by `Linked` | by `Linked` | by `Linked` | making the link healthy again |
/// | [`ClockStep`](Self::ClockStep) | [adjustable clocks](super::LocalClusterBuilder::adjustable_clocks) | | | |
/// | [`ClockRate`](Self::ClockRate) | adjustable clocks | | | restoring the normal rate. The accumulated offset remains |
/// | [`MemoryFull`](Self::MemoryFull) | `CONFIG SET maxmemory`, except on Kvrocks | `CONFIG SET maxmemory` | | restoring the previous limit |
/// | [`FlushAll`](Self::FlushAll) | yes | yes | | |
/// | [`ScriptFlush`](Self::ScriptFlush) | yes | yes | | |
///
/// An empty cell under "local", "docker" or "by URL" means that such nodes refuse the fault, with a
/// [`Refusal`] that says why.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum Nemesis {
    /// The node's process is killed.
    Kill {
        /// Whether the node still has its data when it is started again.
        data: Data,
    },
    /// The node's process is killed and started again at once.
    Restart {
        /// Whether the node still has its data after the restart.
        data: Data,
    },
    /// The node's process is suspended. Connections stay open but get no replies, and pending
    /// commands are executed when the node resumes.
    Pause,
    /// The node is cut off from the network, and does not notice.
    Cut,
    /// The link between some clients and the node is degraded.
    Link {
        /// The clients whose links are affected.
        from: Clients,
        /// The condition of the link.
        link: Link,
    },
    /// The node's wall clock is stepped, and not set back.
    ClockStep {
        /// Direction and size of the step.
        step: ClockStep,
    },
    /// The node's wall clock runs too fast or too slow.
    ClockRate {
        /// The rate error in parts per million: 100,000 is 10 % too fast, and a negative number is
        /// too slow.
        ppm: i32,
    },
    /// The node refuses every write for lack of memory.
    MemoryFull,
    /// The node loses all keys without a restart.
    FlushAll,
    /// The node loses its loaded scripts.
    ScriptFlush,
}

/// A step of a wall clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClockStep {
    /// The clock jumps forward by this duration, so keys expire early.
    Forward(Duration),
    /// The clock jumps backward by this duration, so keys expire late.
    Backward(Duration),
}

/// Whether a nemesis is momentary, or lasts until it is healed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FaultDuration {
    /// The nemesis is over as soon as it has happened; there is nothing to heal.
    Momentary,
    /// The nemesis lasts until it is healed.
    Lasting,
}

/// A set of nodes, numbered from 0, into which faults can be injected.
///
/// Each node can have one lasting nemesis (fault) at a time, and a new one replaces the previous
/// one. Do not heal a fault that has been replaced. For example, if you pause a node and then kill
/// it, healing the pause is an error.
///
/// All methods block, and with Docker they can take up to two seconds. In async code that must not
/// be delayed, call them through `spawn_blocking`.
pub trait Nodes: Send + Sync {
    /// The number of nodes.
    fn count(&self) -> usize;

    /// The URL with which clients connect to one node.
    ///
    /// # Panics
    ///
    /// If the node index is out of range.
    fn node_url(&self, node: usize) -> String;

    /// Checks whether these nodes support `nemesis`, without contacting them.
    ///
    /// # Errors
    ///
    /// The reason why the nemesis cannot be applied.
    fn check(&self, nemesis: &Nemesis) -> Result<(), Refusal>;

    /// Applies `nemesis` to a node, and returns when it has taken effect.
    ///
    /// # Errors
    ///
    /// [`NemesisError::Refused`] if [`check`](Self::check) rejects the fault, and
    /// [`NemesisError::Failed`] if injecting it fails.
    fn apply(&self, node: usize, nemesis: &Nemesis) -> Result<(), NemesisError>;

    /// Undoes `nemesis`, and returns when the node works again. Does nothing for a momentary
    /// nemesis.
    ///
    /// # Errors
    ///
    /// The same errors as [`apply`](Self::apply).
    fn heal(&self, node: usize, nemesis: &Nemesis) -> Result<(), NemesisError>;

    /// Sends one command to a node and returns its reply, which may be an error reply.
    ///
    /// # Errors
    ///
    /// The same errors as [`LocalCluster::command`](super::LocalCluster::command).
    fn ask(&self, node: usize, arguments: &[&str]) -> Result<Reply, ClusterError>;
}

impl<N: Nodes + ?Sized> Nodes for Box<N> {
    fn count(&self) -> usize {
        (**self).count()
    }

    fn node_url(&self, node: usize) -> String {
        (**self).node_url(node)
    }

    fn check(&self, nemesis: &Nemesis) -> Result<(), Refusal> {
        (**self).check(nemesis)
    }

    fn apply(&self, node: usize, nemesis: &Nemesis) -> Result<(), NemesisError> {
        (**self).apply(node, nemesis)
    }

    fn heal(&self, node: usize, nemesis: &Nemesis) -> Result<(), NemesisError> {
        (**self).heal(node, nemesis)
    }

    fn ask(&self, node: usize, arguments: &[&str]) -> Result<Reply, ClusterError> {
        (**self).ask(node, arguments)
    }
}

/// Runs [`Nodes::check`] before a fault is applied or healed, and wraps a refusal in a
/// [`NemesisError`].
fn ensure_supported(
    nodes: &impl Nodes,
    node: usize,
    nemesis: &Nemesis,
) -> Result<(), NemesisError> {
    nodes
        .check(nemesis)
        .map_err(|reason| NemesisError::Refused {
            node,
            nemesis: nemesis.to_string(),
            reason,
        })
}

/// Sends a command to a node, and treats an error reply as a failure.
fn send_checked(nodes: &impl Nodes, node: usize, arguments: &[&str]) -> Result<(), ClusterError> {
    if let Reply::Error(text) = nodes.ask(node, arguments)? {
        return Err(ClusterError::Refused {
            node,
            command: arguments.join(" "),
            text,
        });
    }
    Ok(())
}

impl Nemesis {
    /// Whether the nemesis is momentary, or lasts until it is healed.
    #[must_use]
    pub fn span(&self) -> FaultDuration {
        match self {
            Self::Kill { .. }
            | Self::Pause
            | Self::Cut
            | Self::Link { .. }
            | Self::ClockRate { .. }
            | Self::MemoryFull => FaultDuration::Lasting,
            Self::Restart { .. } | Self::ClockStep { .. } | Self::FlushAll | Self::ScriptFlush => {
                FaultDuration::Momentary
            }
        }
    }
}

impl fmt::Display for Nemesis {
    /// Formats the nemesis as a phrase that describes the node: `killed`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Kill { data: Data::Kept } => f.write_str("killed"),
            Self::Kill { data: Data::Lost } => f.write_str("killed, its data lost"),
            Self::Restart { data: Data::Kept } => f.write_str("restarted"),
            Self::Restart { data: Data::Lost } => f.write_str("restarted without its data"),
            Self::Pause => f.write_str("paused"),
            Self::Cut => f.write_str("cut off"),
            Self::Link {
                from: Clients::All,
                link,
            } => write!(f, "{link} for all clients"),
            Self::Link {
                from: Clients::One(client),
                link,
            } => write!(f, "{link} for client {client}"),
            Self::ClockStep {
                step: ClockStep::Forward(by),
            } => write!(f, "clock stepped forward by {by:?}"),
            Self::ClockStep {
                step: ClockStep::Backward(by),
            } => write!(f, "clock stepped back by {by:?}"),
            Self::ClockRate { ppm } if *ppm < 0 => {
                write!(f, "clock slow by {} ppm", ppm.unsigned_abs())
            }
            Self::ClockRate { ppm } => write!(f, "clock fast by {ppm} ppm"),
            Self::MemoryFull => f.write_str("out of memory"),
            Self::FlushAll => f.write_str("flushed"),
            Self::ScriptFlush => f.write_str("scripts flushed"),
        }
    }
}
