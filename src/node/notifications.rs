//! Notifications from a node: a lock that this client waits for is free.

use std::sync::Weak;
use std::sync::atomic::{AtomicBool, Ordering};

use futures::future::join;
use redis::{PushInfo, PushKind, Value};
use tracing::warn;

use super::connection::{Question, Shape, failure};
use super::multiplexer::Wire;
use crate::types::{Channel, Claim, KeySet, NodeId, Subscription};

/// Who is told what nodes say about those who wait.
pub(crate) trait Listener: Send + Sync {
    /// The node has sent this client a message.
    fn handle_notified(&self, node: NodeId, message: &str);
    /// A release of ours notified a waiter, so the lock is contended.
    fn handle_wanted(&self, claim: &Claim, keys: KeySet);
}

/// How the nodes notify this client.
pub(crate) struct Notifications {
    pub(crate) channel: Channel,
    pub(super) listener: Weak<dyn Listener>,
    has_warned: AtomicBool,
}

impl Notifications {
    pub(crate) fn new(channel: Channel, listener: Weak<dyn Listener>) -> Self {
        Self {
            channel,
            listener,
            has_warned: AtomicBool::new(false),
        }
    }

    /// Warns that notifications do not work. A client does so once, because the cause is the same on all nodes.
    pub(crate) fn warn_once(&self, node: &str, reason: &str) {
        if !self.has_warned.swap(true, Ordering::Relaxed) {
            warn!(
                node,
                reason,
                "nodes cannot notify waiters, which look by themselves instead; logged once for all nodes"
            );
        }
    }

    /// Publishes on our channel, as a test, and subscribes to it. Logs a warning once per client if that
    /// fails.
    pub(super) async fn listen(&self, connection: &Wire, node: &str) -> Subscription {
        let channel = self.channel.as_str();
        let subscribe = Question::new("SUBSCRIBE", Shape::Subscribed).arg(channel);
        let publish = Question::new("PUBLISH", Shape::Number(0, i64::MAX))
            .arg(channel)
            .arg("");
        // The server receives the two commands in this order, and so sends us no message.
        let (published, subscribed) =
            join(connection.ask(&publish), connection.ask(&subscribe)).await;
        match subscribed.and(published) {
            Ok(_) => Subscription::Active,
            Err(error) => {
                let reason = failure::of_command(error).to_string();
                self.warn_once(node, &reason);
                Subscription::Absent
            }
        }
    }

    /// Hands a message on our channel to the listener.
    pub(super) fn handle_push(&self, node: NodeId, push: &PushInfo) {
        if push.kind == PushKind::Message
            && let [_, Value::BulkString(message)] = push.data.as_slice()
            && let Ok(message) = std::str::from_utf8(message)
            && let Some(listener) = self.listener.upgrade()
        {
            listener.handle_notified(node, message);
        }
    }
}
