//! How the server of a node is found, and logged in to: by its address, over TLS, by the vote of sentinels or of the members
//! of a cluster. All of that is behind a [`Connector`]. Nothing here knows of locks.

mod address;
mod cluster;
mod connector;
mod login;
mod majority;
mod sentinel;
mod tag;
mod tcp;
#[cfg(feature = "tls")]
mod tls;

pub(crate) use cluster::AtAddress;
pub use connector::Certificate;
pub(crate) use connector::{Connector, Management, MemberOfCluster, Opened};
pub(crate) use login::Ask;
pub(super) use login::{CLIENT, log_in};
pub(crate) use majority::{Majority, Server};
pub(crate) use sentinel::Sentinels;
pub(crate) use tag::{TAG, TaggedStream};
pub(crate) use tcp::{Tcp, Transport};
#[cfg(feature = "tls")]
pub(crate) use tls::TlsClient;
