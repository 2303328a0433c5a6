//! Notifications from a node: a lock that this client waits for is free.

use std::convert::Infallible;
use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::join;
use redis::{PushInfo, PushKind, Value};
use tracing::warn;

use super::bytes::Traffic;
use super::bytes::{Question, Shape};
use super::connection::Link;
use super::wire::Wire;
use super::{NodeConfig, failure};
use crate::error::NodeFailure;
use crate::types::{Claim, KeySet, Subscription, internal_key};

/// The first pause before a client tries again to subscribe.
const SUBSCRIBE_FIRST: Duration = Duration::from_secs(2);
/// The longest one. A server counts each refusal, and operators may forbid notifications for good.
const SUBSCRIBE_LAST: Duration = Duration::from_secs(60);

/// What the names of channels begin with.
const WAKE: &str = "wake:";

/// The receiver of a node's notifications and connection events.
pub(crate) trait Listener: Traffic {
    /// The node notified this client: the lock of this key was free there.
    fn handle_notified(&self, key: &str);
    /// A release of ours notified a waiter, so the lock is contended.
    fn handle_wanted(&self, claim: &Claim, keys: KeySet);
    /// A usable connection has been made.
    fn handle_up(&self);
    /// The connection is gone.
    fn handle_down(&self, failure: &NodeFailure);
    /// The client is gone and closes its connection.
    fn handle_finished(&self);
    /// The number of unanswered releases is now `releases`.
    fn handle_pending(&self, releases: usize);
    /// Whether the client holds a lock, or waits for one.
    fn is_busy(&self) -> bool;
}

/// The channel on which a client is notified, the same on all nodes. Its name ends with the owner label, for
/// people who look at a queue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Channel(Arc<str>);

impl Channel {
    pub(crate) fn new(random: u128, owner: &str) -> Self {
        Self(internal_key(&format!("{WAKE}{random:032x}:{owner}")).into())
    }

    /// The owner label in a channel's name; `None` if the name has none.
    pub(super) fn owner_of(name: &str) -> Option<&str> {
        let (_, owner) = name.strip_prefix(&internal_key(WAKE))?.split_once(':')?;
        // What another client wrote must not control a terminal.
        Some(owner).filter(|owner| !owner.chars().any(char::is_control))
    }

    pub(crate) fn as_str(&self) -> &str {
        &self.0
    }
}

/// How one node notifies this client.
#[derive(Clone)]
pub(crate) struct Notifications {
    pub(crate) channel: Channel,
    pub(crate) listener: Arc<dyn Listener>,
    pub(crate) notify_warning: NotifyWarning,
}

/// The warning that notifications do not work. A client logs it once, because the cause is the same on all
/// nodes.
#[derive(Clone, Default)]
pub(crate) struct NotifyWarning(Arc<AtomicBool>);

impl NotifyWarning {
    pub(crate) fn warn_once(&self, node: &str, reason: &str) {
        if !self.0.swap(true, Ordering::Relaxed) {
            warn!(
                node,
                reason,
                "nodes cannot notify waiters, which look by themselves instead; logged once for all nodes"
            );
        }
    }
}

impl Notifications {
    /// Subscribes to our channel and publishes on it, as a test. Logs a warning once per client if that
    /// fails.
    pub(super) async fn listen(&self, connection: &Wire, node: &str) -> Subscription {
        let channel = self.channel.as_str();
        let subscribe = Question::new("SUBSCRIBE", Shape::Subscribed).arg(channel);
        let publish = Question::new("PUBLISH", Shape::Number(0, i64::MAX))
            .arg(channel)
            .arg("");
        // The server receives the two commands in this order.
        let (subscribed, heard) = join(connection.ask(&subscribe), connection.ask(&publish)).await;
        match subscribed.and(heard) {
            Ok(_) => Subscription::Active,
            Err(error) => {
                let reason = failure::of_command(error).to_string();
                self.notify_warning.warn_once(node, &reason);
                Subscription::Absent
            }
        }
    }

    /// Hands the messages on our channel to the listener.
    pub(super) fn subscriber(&self) -> impl Fn(PushInfo) + Send + 'static {
        let listener = Arc::clone(&self.listener);
        move |push| {
            if push.kind == PushKind::Message
                && let [_, Value::BulkString(key)] = push.data.as_slice()
                && let Ok(key) = std::str::from_utf8(key)
                // The empty message is our own test from the handshake.
                && !key.is_empty()
            {
                listener.handle_notified(key);
            }
        }
    }
}

/// Subscribes again and again where that failed: a permission may be given, and memory that was full may have
/// room again. Never returns.
pub(super) async fn keep_subscribing(link: Link, config: &NodeConfig) -> Infallible {
    let mut pause = SUBSCRIBE_FIRST;
    while link.can_subscribe() && link.subscription() == Subscription::Absent {
        tokio::time::sleep(pause).await;
        link.subscribe(&config.notifications, &config.name).await;
        pause = SUBSCRIBE_LAST.min(pause * 2);
    }
    pending().await
}
