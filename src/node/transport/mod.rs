//! Transports: finding a node's server, connecting to it over TCP, TLS or a Unix socket, and
//! logging in.
//!
//! A server is found by its address, or by a majority of Sentinels or cluster members. A
//! [`Connector`] hides the difference. This module knows nothing about locks.

mod cluster;
mod connector;
mod dns;
mod hash_tag;
mod login;
mod master_discovery;
mod named_peer;
mod sentinel;
mod sentinel_roster;
mod tcp;
#[cfg(feature = "tls-no-provider")]
mod tls;
#[cfg(unix)]
mod unix_socket;
mod voter_login;

pub(crate) use cluster::DirectOrCluster;
pub use connector::Certificate;
pub(crate) use connector::{
    Accepted, ClusterMemberAction, Connector, MasterSelection, OpenedStream,
};
pub(crate) use hash_tag::{TAG, TaggedStream};
pub(crate) use login::AsyncSupplier;
pub(super) use login::{CLIENT_NAME_PREFIX, log_in, login_failure};
pub(crate) use master_discovery::{MasterDiscovery, Server};
pub(crate) use named_peer::NamedPeer;
pub(crate) use sentinel::Sentinels;
pub(crate) use tcp::{Tcp, Transport};
#[cfg(feature = "tls-no-provider")]
pub(crate) use tls::TlsClient;
#[cfg(unix)]
pub(crate) use unix_socket::UnixSocket;
