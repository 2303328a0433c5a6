//! The [`Connector`] trait, through which the rest of the library opens connections. The simulation
//! implements it to supply its own network.

use std::net::IpAddr;
use std::ops::Range;
use std::time::{Duration, SystemTime};

use futures::future::{BoxFuture, FutureExt as _};

use super::named_peer::NamedPeer;
use crate::error::NodeFailure;
use crate::node::connection::Stream;
use crate::types::Login;

/// A connection that a server has accepted.
pub(crate) enum Accepted {
    Open(OpenedStream),
    /// The TLS handshake is still to be done. It has no timeout of its own.
    #[cfg_attr(
        not(any(test, feature = "tls-no-provider")),
        expect(dead_code, reason = "needs TLS")
    )]
    Tls(BoxFuture<'static, Result<OpenedStream, NodeFailure>>),
}

impl Accepted {
    /// Performs the TLS handshake, if there is one.
    pub(crate) async fn open(self) -> Result<OpenedStream, NodeFailure> {
        match self {
            Self::Open(opened) => Ok(opened),
            Self::Tls(handshake) => handshake.await,
        }
    }
}

impl<S: Stream + 'static> From<S> for Accepted {
    fn from(stream: S) -> Self {
        Self::Open(stream.into())
    }
}

/// A newly opened stream, with its TLS certificates.
pub(crate) struct OpenedStream {
    pub(crate) stream: Box<dyn Stream>,
    /// The certificates on which the transport relies.
    pub(crate) certificates: Vec<Certificate>,
    /// The server, if it was reached through a host name.
    pub(crate) peer: Option<NamedPeer>,
}

impl<S: Stream + 'static> From<S> for OpenedStream {
    fn from(stream: S) -> Self {
        Self {
            stream: Box::new(stream),
            certificates: Vec::new(),
            peer: None,
        }
    }
}

/// A TLS certificate on which the connection to a node relies.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Certificate {
    /// `true` for this client's certificate (`tls_cert_file`), `false` for one of the server's.
    pub is_ours: bool,
    /// The certificate's validity period.
    pub valid: Range<SystemTime>,
}

/// Opens byte streams to one node.
pub(crate) trait Connector: Send + Sync + 'static {
    /// Connects to the node's server.
    fn connect(&self) -> BoxFuture<'_, Result<Accepted, NodeFailure>>;

    /// Fetches any credentials that the connector needs besides those of the node. Called before
    /// each connection attempt.
    fn fetch_own_login(&self) -> BoxFuture<'_, Result<(), NodeFailure>> {
        std::future::ready(Ok(())).boxed()
    }

    /// Passes on the node's latest credentials, so that the connector need not fetch them again.
    fn handle_node_login(&self, _login: &Login) {}

    /// Waits until the most recently connected server is no longer confirmed as the node's master,
    /// and returns the reason. Never completes for a node that is defined by its address.
    fn wait_until_no_longer_master(&self) -> BoxFuture<'_, NodeFailure> {
        std::future::pending().boxed()
    }

    /// Returns host and port of the most recently connected server, if discovery chose that server.
    fn discovered_address(&self) -> Option<String> {
        None
    }

    /// Resolves the node's host name. Returns no addresses if the node has no single host name.
    fn addresses(&self) -> BoxFuture<'_, Vec<IpAddr>> {
        std::future::ready(Vec::new()).boxed()
    }

    /// The failure of a connection attempt that has timed out after `limit`, if it is still waiting
    /// for a DNS lookup.
    fn lookup_timeout(&self, _limit: Duration) -> Option<NodeFailure> {
        None
    }

    /// Returns the dialed address if it could be a load balancer, which may route each connection
    /// to a different server. Returns `None` if the connector knows which server it reaches.
    fn address_to_probe(&self) -> Option<String> {
        None
    }

    /// Notifies the connector that the most recently connected server is a cluster member. Returns
    /// whether that connection can be used.
    fn handle_cluster_member(&self) -> ClusterMemberAction {
        ClusterMemberAction::Refused
    }
}

/// How the server behind a node is determined.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MasterSelection {
    /// The node is the server at its address.
    Direct,
    /// A majority of Sentinels or cluster members names the server. The server may be a promoted
    /// replica, even if its own `INFO` shows no sign of a promotion.
    ByVote,
}

/// How to proceed after connecting to a server that turns out to be a cluster member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ClusterMemberAction {
    /// Use the connection: a majority has confirmed that this member serves our keys.
    UseConnection,
    /// Reconnect: the next connection goes to the member that serves our keys.
    Reconnect,
    /// Fail: this connector does not support clusters.
    Refused,
}
