//! Pub/sub notifications, by which a node tells a waiting client that a lock is free.

use std::sync::Weak;
use std::sync::atomic::{AtomicBool, Ordering};

use futures::future::join;
use redis::{PushInfo, PushKind, Value};
use tracing::warn;

use super::connection::{ReplyShape, Request, classify_errors};
use super::lock_multiplexer::Multiplexer;
use crate::types::{Channel, Claim, KeySet, NodeId, Subscription};

/// The receiver of the nodes' events about waiters.
pub(crate) trait Listener: Send + Sync {
    /// Handles a notification that `node` has sent to this client.
    fn handle_notified(&self, node: NodeId, message: &str);
    /// Handles the news that one of our releases has notified a waiter, so the lock is contended.
    fn handle_wanted(&self, claim: &Claim, keys: KeySet);
}

/// The client's notification channel, and the listener that receives its messages.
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

    /// Warns that notifications do not work. Logs only once per client, because the cause is
    /// usually the same on all nodes.
    pub(crate) fn warn_once(&self, node: &str, reason: &str) {
        if !self.has_warned.swap(true, Ordering::Relaxed) {
            warn!(
                node,
                reason,
                "nodes cannot notify waiters, which look by themselves instead; logged once for all nodes"
            );
        }
    }

    /// Subscribes to our channel, after a test message has checked that we may publish on it. Logs
    /// a warning once per client if either command fails.
    pub(super) async fn subscribe(&self, mux: &Multiplexer, node: &str) -> Subscription {
        let channel = self.channel.as_str();
        let subscribe = Request::new("SUBSCRIBE", ReplyShape::Subscribed).arg(channel);
        let publish = Request::new("PUBLISH", ReplyShape::Number(0, i64::MAX))
            .arg(channel)
            .arg("");
        // The server receives `PUBLISH` before `SUBSCRIBE`, so the test message is not delivered to
        // us.
        let (published, subscribed) = join(mux.request(&publish), mux.request(&subscribe)).await;
        match subscribed.and(published) {
            Ok(_) => Subscription::Active,
            Err(error) => {
                let reason = classify_errors::from_command_error(error).to_string();
                self.warn_once(node, &reason);
                Subscription::Absent
            }
        }
    }

    /// Forwards a message on our channel to the listener.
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
