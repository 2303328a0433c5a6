//! The name check, which detects that the host name of a live connection leads to another server.
//!
//! A stale DNS answer can lead to an unrelated server that has taken over the node's former
//! address. That connection works, so nothing else would ever end it.

use std::future::pending;

use super::NodeContext;
use super::balancer_probe::read_record_id;
use super::connection::Pipeline;
use super::dial::Dialer;
use super::established_connection::Link;
use super::server_facts::{self, ConfigAccess, NodeFacts};
use super::transport::{NamedPeer, Tcp};
use crate::error::NodeFailure;
use crate::types::Login;

/// The timeout for identifying the server at a new address, as a multiple of the connect timeout.
/// No caller waits for the result.
const IDENTIFY_FACTOR: u32 = 4;

/// The server at a new address of the name, compared with the connected one.
enum Identified {
    SameServer,
    /// Another master that clients have used, with the id of its record.
    AnotherMaster(String),
}

impl Dialer {
    /// Waits until the host name of `link` leads to another master that the client should follow,
    /// and returns that as a failure.
    ///
    /// A new address alone is no reason to reconnect: a name may rotate among the addresses of one
    /// server, or point to no server at all. A temporary connection finds out which is the case.
    pub(super) async fn wait_until_name_moves(
        &self,
        link: &Link,
        peer: Option<NamedPeer>,
    ) -> NodeFailure {
        let Some(mut peer) = peer else {
            return pending().await;
        };
        let limit = self.config.connect_timeout.saturating_mul(IDENTIFY_FACTOR);
        loop {
            for address in peer.wait_for_other_addresses().await {
                let call = (self.config.login)();
                let Ok(login) = self.provider_timeout.run(&self.config, call).await else {
                    break;
                };
                let connector = peer.connector_at(address);
                let identifying = self.identify(link, &connector, &login);
                match tokio::time::timeout(limit, identifying).await {
                    Ok(Some(Identified::SameServer)) => {
                        peer.add_address(address);
                        break;
                    }
                    Ok(Some(Identified::AnotherMaster(id))) => {
                        let NodeContext {
                            tracker, node, env, ..
                        } = &*self.config;
                        if !tracker.confirm_moved_name(*node, &id, env.now()) {
                            continue;
                        }
                        let detail = format!(
                            "its host name now leads to another server, at {address}; reconnecting"
                        );
                        return NodeFailure::ConnectionLost { detail };
                    }
                    Ok(None) | Err(_) => {}
                }
            }
        }
    }

    /// Compares the server behind `connector` with that of `link`. Returns `None` if the former is
    /// unreachable, could not vote, or is a master that no client has used.
    async fn identify(&self, link: &Link, connector: &Tcp, login: &Login) -> Option<Identified> {
        let dialed = self.negotiate_protocol(connector, login).await.ok()?;
        let mut pipeline = Pipeline::default();
        server_facts::add_requests(&mut pipeline, ConfigAccess::Refused);
        let replies = dialed.connection.request_all(pipeline).await.ok()?;
        let facts = NodeFacts::parse(replies).ok()?;
        facts.check_can_vote().ok()?;
        let id = read_record_id(&dialed.connection).await?;
        let is_same = match (link.facts.identity(), facts.identity()) {
            (Some(ours), Some(theirs)) => ours.process == theirs.process,
            // Without an identity, only the record tells two servers apart.
            (None, _) | (_, None) => {
                let context = &self.config;
                (context.tracker).read(|known| id.as_deref() == Some(known.record_id(context.node)))
            }
        };
        Some(if is_same {
            Identified::SameServer
        } else {
            Identified::AnotherMaster(id?)
        })
    }
}
