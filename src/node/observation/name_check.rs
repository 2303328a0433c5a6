//! The IO of the name check, which detects that the host name of a live connection leads to another
//! server. The eligibility state machine decides when to resolve the name, and when to follow it.
//!
//! A stale DNS answer can lead to an unrelated server that has taken over the node's former
//! address. That connection works, so nothing else would ever end it.

use std::future::pending;
use std::net::IpAddr;

use super::established_connection::Link;
use super::server_facts::{self, ConfigAccess, NodeFacts};
use super::stored_record::{self, StoredRecord};
use crate::error::NodeFailure;
use crate::node::connection::{Pipeline, parse_wall_micros, read_time};
use crate::node::dial::Dialer;
use crate::node::transport::{NamedPeer, Tcp};
use crate::protocol::{NameAction, NameEvent, UsedServer};
use crate::types::Login;

/// The timeout for identifying the server at a new address, as a multiple of the connect timeout.
/// No caller waits for the result.
const IDENTIFY_FACTOR: u32 = 4;

impl Dialer {
    /// Waits until the host name of `link` leads to another master that this connection should
    /// follow, and returns that as a failure.
    pub(in crate::node) async fn wait_until_name_moves(
        &self,
        link: &Link,
        peer: Option<NamedPeer>,
    ) -> NodeFailure {
        let Some(mut peer) = peer else {
            return pending().await;
        };
        let tracker = &self.context.tracker;
        let id = self.context.connection_id(link.epoch);
        let mut answer = Vec::new();
        loop {
            let event = match tracker.name_action(id) {
                NameAction::Resolve(after) => {
                    tokio::time::sleep(after).await;
                    answer = peer.resolve().await;
                    if answer.is_empty() {
                        NameEvent::LookupFailed
                    } else if peer.is_among(&answer) {
                        NameEvent::SameServer
                    } else {
                        NameEvent::OtherAddresses
                    }
                }
                NameAction::Identify => self.identify_first(link, &mut peer, &answer).await,
                NameAction::Follow => break,
            };
            tracker.handle_name_event(id, event);
        }
        let addresses: Vec<_> = answer.iter().map(ToString::to_string).collect();
        let address = addresses.join(" or ");
        let detail =
            format!("its host name now leads to another server, at {address}; reconnecting");
        NodeFailure::ConnectionLost { detail }
    }

    /// Identifies the first server at `addresses` that is the connected one or a used master.
    ///
    /// A new address alone is no reason to reconnect: a name may rotate among the addresses of one
    /// server, or point to no server at all. A temporary connection finds out which is the case.
    async fn identify_first(
        &self,
        link: &Link,
        peer: &mut NamedPeer,
        addresses: &[IpAddr],
    ) -> NameEvent {
        let limit = self.context.connect_timeout.saturating_mul(IDENTIFY_FACTOR);
        for &address in addresses {
            let call = (self.context.login)();
            let Ok(login) = self.provider_timeout.run(&self.context, call).await else {
                break;
            };
            let connector = peer.connector_at(address);
            let identifying = self.identify(link, &connector, &login);
            if let Ok(Some(event)) = tokio::time::timeout(limit, identifying).await {
                if event == NameEvent::SameServer {
                    peer.add_address(address);
                }
                return event;
            }
        }
        NameEvent::NoUsedServer
    }

    /// Compares the server behind `connector` with that of `link`. Returns `None` if the former is
    /// unreachable, could not vote, or is a master that no client has used.
    async fn identify(&self, link: &Link, connector: &Tcp, login: &Login) -> Option<NameEvent> {
        let dialed = self.negotiate_protocol(connector, login).await.ok()?;
        let mut pipeline = Pipeline::default();
        server_facts::add_requests(&mut pipeline, ConfigAccess::Refused);
        pipeline
            .push(&stored_record::read_request())
            .push(&read_time());
        let mut replies = dialed.mux.request_all(pipeline).await.ok()?;
        let clock = parse_wall_micros(&replies.pop()?).ok()?;
        let stored = StoredRecord::parse(&replies.pop()?).ok()?;
        let facts = NodeFacts::parse(replies).ok()?;
        facts.check_can_vote().ok()?;
        let used = stored.record.map(|record| UsedServer::new(&record, clock));
        let is_same = match (link.facts.identity(), facts.identity()) {
            (Some(ours), Some(theirs)) => ours.process == theirs.process,
            // Without an identity, only the record tells two servers apart.
            (None, _) | (_, None) => {
                let context = &self.context;
                let id = &used.as_ref()?.id;
                (context.tracker).read(|known| id == known.record_id(context.node))
            }
        };
        if is_same {
            Some(NameEvent::SameServer)
        } else {
            used.map(NameEvent::UsedServer)
        }
    }
}
