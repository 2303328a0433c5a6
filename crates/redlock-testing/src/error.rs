//! The error type of test clusters.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::cluster::MAX_NODES;
use super::server::NodeState;

/// Why a [`LocalCluster`](super::LocalCluster) could not be started, changed or queried.
///
/// [`NoAnswer`](Self::NoAnswer) and [`Unreachable`](Self::Unreachable) are the expected symptoms of
/// an injected fault. All other variants are problems of the test setup, and say nothing about the
/// code under test.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ClusterError {
    /// No server executable was found. Install one, or set `REDIS_SERVER`.
    #[error(
        "no Redis server found: {looked_for}. Install one with `apt-get install redis-server` (Debian, Ubuntu), \
         `dnf install redis` or `dnf install valkey` (Fedora), `brew install redis` (macOS), or `make setup` in a \
         checkout of redlock-quorum; or set REDIS_SERVER to the path of a redis-server or valkey-server"
    )]
    ServerNotFound {
        /// A description of where the executable was searched for.
        looked_for: String,
    },

    /// The number of nodes is zero or exceeds [`MAX_NODES`]. Choose a number within that range.
    #[error("a local cluster has 1 to {MAX_NODES} nodes, not {asked}")]
    NodeCount {
        /// The requested number of nodes.
        asked: usize,
    },

    /// A directive is not exactly one line of redis.conf. Pass one directive at a time.
    #[error(
        "the directive {key:?} is not one line of redis.conf: its name must not be empty or \
         contain whitespace, and its value must not contain a line break"
    )]
    InvalidDirective {
        /// The directive's name.
        key: String,
    },

    /// The chosen port, or every port that the cluster may use, is taken. Stop the program that
    /// listens there.
    #[error(
        "no free port on 127.0.0.1 between {first} and {last}: stop the programs that listen there"
    )]
    NoFreePort {
        /// First port of the range.
        first: u16,
        /// Last port of the range.
        last: u16,
    },

    /// The servers did not form a Redis Cluster in time.
    #[error(
        "the servers did not form a Redis Cluster within {limit:?}; the last reply of node {node} \
         was: {answer}"
    )]
    NotFormed {
        /// The first node that is not ready.
        node: usize,
        /// The node's last reply about the state of the cluster.
        answer: String,
        /// The timeout that expired.
        limit: Duration,
    },

    /// A server exited, or did not respond, during startup. The end of its log shows why; most
    /// often a directive is wrong or unknown to this server version.
    #[error("node {node} did not start on port {port}: {reason}; the end of its log:\n{log}")]
    StartFailed {
        /// Index of the node.
        node: usize,
        /// The node's port.
        port: u16,
        /// How the startup failed.
        reason: String,
        /// The last lines of the server's log.
        log: String,
    },

    /// A node accepted the connection but did not reply in time, because it is paused or hung.
    #[error(
        "node {node} on port {port} did not answer within {limit:?}: resume it if it is paused"
    )]
    NoAnswer {
        /// Index of the node.
        node: usize,
        /// The node's port.
        port: u16,
        /// The timeout that expired.
        limit: Duration,
    },

    /// A node refused or closed the connection, because it is stopped or was stopped meanwhile.
    #[error("node {node} on port {port} cannot be reached: {source}; restart it if it is stopped")]
    Unreachable {
        /// Index of the node.
        node: usize,
        /// The node's port.
        port: u16,
        /// The connection's IO error.
        source: io::Error,
    },

    /// A node's reply is not valid in the Redis protocol, or exceeds a limit of this crate's small
    /// parser.
    #[error(
        "node {node} on port {port} sent a reply that cannot be parsed: {source}; use a Redis \
         client for this command"
    )]
    BadReply {
        /// Index of the node.
        node: usize,
        /// The node's port.
        port: u16,
        /// What is wrong with the reply.
        source: io::Error,
    },

    /// The node's state does not allow the action. Restart the node first.
    #[error("node {node} is {state}, so it cannot be {action}: restart it first")]
    WrongState {
        /// Index of the node.
        node: usize,
        /// The node's state.
        state: NodeState,
        /// The requested action.
        action: &'static str,
    },

    /// The server refused a command that a fault needs. Allow the command in the server's ACL.
    #[error("node {node} refused {command}: {text}")]
    Refused {
        /// Index of the node.
        node: usize,
        /// The command that was refused.
        command: String,
        /// The server's error.
        text: String,
    },

    /// A URL or host name cannot be used. The URL itself is not shown, because it may contain a
    /// password.
    #[error("the URL of a node cannot be used: {reason}")]
    Address {
        /// What is wrong with the URL.
        reason: String,
    },

    /// The servers' clocks cannot be made adjustable. That needs Linux, a C compiler (`apt-get
    /// install gcc libc6-dev`), and a server that loads a library from `LD_PRELOAD`. Provide what is
    /// missing, or start the cluster without adjustable clocks.
    #[error("the servers' clocks cannot be made adjustable: {reason}")]
    ClocksNotAdjustable {
        /// Why the clocks cannot be made adjustable.
        reason: String,
    },

    /// A docker command failed.
    #[error("`{command}` failed: {detail}")]
    Docker {
        /// The command that failed.
        command: String,
        /// Docker's error message.
        detail: String,
    },

    /// The operating system refused an action. Check permissions, process limits and disk space.
    #[error("could not {action} {}: {source}", path.display())]
    System {
        /// The action that was tried.
        action: &'static str,
        /// The file, directory or program that the action was applied to.
        path: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
}

/// Returns a function for `map_err` that wraps an IO error in [`ClusterError::System`].
pub(super) fn system_error(
    action: &'static str,
    path: &Path,
) -> impl FnOnce(io::Error) -> ClusterError {
    let path = path.to_path_buf();
    move |source| ClusterError::System {
        action,
        path,
        source,
    }
}
