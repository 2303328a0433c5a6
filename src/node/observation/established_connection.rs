//! A link: a connection to a node after its handshake, with what is known about the server.

use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use super::server_facts::NodeFacts;
use super::stored_record;
use crate::error::NodeFailure;
use crate::node::NodeContext;
use crate::node::commands::command::Command;
use crate::node::commands::inspect::{FoundKey, KeySnapshot, ValueRead, truncate_value};
use crate::node::lock_multiplexer::Multiplexer;
use crate::node::transport::Certificate;
use crate::protocol::{NodeRecord, ProcessId};
use crate::types::{Epoch, Subscription};

/// The initial backoff before a failed subscription is retried.
const SUBSCRIBE_BACKOFF_MIN: Duration = Duration::from_secs(2);
/// The maximum backoff between subscription retries. A server counts each refusal, and operators
/// may forbid notifications permanently.
const SUBSCRIBE_BACKOFF_MAX: Duration = Duration::from_mins(1);

/// A live connection to a node. The server executes the commands of one link in the order in which
/// they were sent.
pub(crate) struct Link {
    pub(crate) mux: Multiplexer,
    pub(crate) epoch: Epoch,
    pub(in crate::node) process: ProcessId,
    pub(in crate::node) facts: Arc<NodeFacts>,
    /// The host and port of the server, if it was found by discovery.
    pub(crate) discovered_address: Option<String>,
    pub(crate) certificates: Vec<Certificate>,
    /// Whether this connection supports notifications, provided that the server permits the
    /// subscription.
    pub(crate) can_subscribe: bool,
    pub(in crate::node) is_subscribed: AtomicBool,
    /// Whether values are read with `GETRANGE` instead of `GET`.
    pub(in crate::node) uses_getrange: AtomicBool,
}

impl Link {
    /// The server process behind this connection.
    pub(crate) fn process(&self) -> &ProcessId {
        &self.process
    }

    /// Whether this connection is currently subscribed to notifications.
    pub(crate) fn subscription(&self) -> Subscription {
        if self.is_subscribed.load(Ordering::Relaxed) {
            Subscription::Active
        } else {
            Subscription::Absent
        }
    }

    /// Whether the server is out of memory, so that it refuses new keys.
    pub(crate) fn is_full(&self) -> bool {
        self.mux.status().is_full()
    }

    /// Retries a failed subscription with backoff: a missing permission may be granted later, and
    /// full memory may be freed. Never returns.
    pub(in crate::node) async fn retry_subscription(&self, context: &NodeContext) -> ! {
        let mut pause = SUBSCRIBE_BACKOFF_MIN;
        while self.can_subscribe && self.subscription() == Subscription::Absent {
            tokio::time::sleep(pause).await;
            let subscription = context
                .notifications
                .subscribe(&self.mux, &context.name)
                .await;
            self.is_subscribed
                .store(subscription == Subscription::Active, Ordering::Relaxed);
            pause = SUBSCRIBE_BACKOFF_MAX.min(pause * 2);
        }
        pending().await
    }

    /// Sends the inspection that `command` builds, and downloads as little of the value as our user
    /// is permitted to. The result is truncated either way, so that the values of all nodes can be
    /// compared.
    pub(crate) async fn inspect(
        &self,
        command: impl Fn(ValueRead) -> Command<KeySnapshot>,
    ) -> Result<KeySnapshot, NodeFailure> {
        if self.uses_getrange.load(Ordering::Relaxed) {
            let found = self.mux.send(command(ValueRead::Truncated)).await;
            if !matches!(found, Err(NodeFailure::Permission { .. })) {
                return found;
            }
        }
        let mut found = self.mux.send(command(ValueRead::Whole)).await?;
        // The key is readable, so a refusal above means that `GETRANGE` has been revoked.
        self.uses_getrange.store(false, Ordering::Relaxed);
        if let FoundKey::Plain(value) = &mut found.key {
            *value = truncate_value(value);
        }
        Ok(found)
    }

    /// Removes the clients' announcements from the node's record.
    pub(crate) async fn forget_clients(self: Arc<Self>) -> Result<(), NodeFailure> {
        stored_record::update_record(&self.mux, NodeRecord::without_announcements).await
    }
}
