//! What the rest of the library sees of this room. A simulation provides its own network here.

use std::net::IpAddr;
use std::ops::Range;
use std::time::SystemTime;

use futures::future::{BoxFuture, FutureExt as _};

use crate::error::NodeFailure;
use crate::node::connection::Stream;

/// A stream that was opened.
pub(crate) struct Opened {
    pub(crate) stream: Box<dyn Stream>,
    /// The certificates on which the transport relies.
    pub(crate) certificates: Vec<Certificate>,
}

impl<S: Stream + 'static> From<S> for Opened {
    fn from(stream: S) -> Self {
        Self {
            stream: Box::new(stream),
            certificates: Vec::new(),
        }
    }
}

/// A TLS certificate on which the connection to a node relies.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Certificate {
    /// Whether it is that of this client (`tls_cert_file`), and not one of the server's.
    pub is_ours: bool,
    /// From when to when it is valid.
    pub valid: Range<SystemTime>,
}

/// Opens byte streams to one node.
pub(crate) trait Connector: Send + Sync + 'static {
    fn connect(&self) -> BoxFuture<'_, Result<Opened, NodeFailure>>;

    /// Returns the reason once the server that was connected to last is not the node any more. Never returns
    /// for a node that is defined by its address.
    fn superseded(&self) -> BoxFuture<'_, NodeFailure> {
        std::future::pending().boxed()
    }

    /// Host and port of the server that was connected to last, where somebody else has chosen it.
    fn chosen(&self) -> Option<String> {
        None
    }

    /// The addresses to which the node's host name leads now; none for a node that no single name leads to.
    fn addresses(&self) -> BoxFuture<'_, Vec<IpAddr>> {
        std::future::ready(Vec::new()).boxed()
    }

    /// The address that is dialed, if it may lead each connection to another server, as that of a
    /// load balancer does. `None` if the connector knows which server it reaches.
    fn probed_address(&self) -> Option<String> {
        None
    }

    /// The server that was connected to last is a member of a cluster.
    fn handle_member(&self) -> MemberOfCluster {
        MemberOfCluster::Refused
    }
}

/// How it is decided which server a node is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Management {
    /// The node is the server at its address.
    Direct,
    /// A majority names the server, which may have been a replica even if it does not say so.
    ByVote,
}

/// What a member of a cluster is to a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum MemberOfCluster {
    /// The member serves our keys, as a majority says.
    IsNode,
    /// The next connection leads to the member that does.
    LeadsToNode,
    /// The node cannot be a cluster.
    Refused,
}
