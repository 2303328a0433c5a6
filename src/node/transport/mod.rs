//! How the server of a node is found, and logged in to: by its address, over TLS, by the vote of sentinels or of the members
//! of a cluster. All of that is behind a [`Connector`]. Nothing here knows of locks.

mod cluster;
mod connector;
mod dns;
mod hash_tag;
mod login;
mod master_discovery;
mod sentinel;
mod tcp;
#[cfg(feature = "tls")]
mod tls;

pub(crate) use cluster::AtAddress;
pub use connector::Certificate;
pub(crate) use connector::{Connector, Management, MemberOfCluster, Opened};
pub(crate) use hash_tag::{TAG, TaggedStream};
pub(crate) use login::Ask;
pub(super) use login::{CLIENT, log_in};
pub(crate) use master_discovery::{Majority, Server};
pub(crate) use sentinel::Sentinels;
pub(crate) use tcp::{Tcp, Transport};
#[cfg(feature = "tls")]
pub(crate) use tls::TlsClient;
