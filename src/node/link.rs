//! A live connection to a node, and what is known of the server at its other end.

use std::convert::Infallible;
use std::future::pending;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use super::facts::NodeFacts;
use super::multiplexer::Wire;
use super::transport::Certificate;
use super::{NodeConfig, record_codec};
use crate::error::NodeFailure;
use crate::protocol::Record;
use crate::types::{Epoch, Subscription};

/// The first pause before a client tries again to subscribe.
const SUBSCRIBE_FIRST: Duration = Duration::from_secs(2);
/// The longest one. A server counts each refusal, and operators may forbid notifications for good.
const SUBSCRIBE_LAST: Duration = Duration::from_secs(60);

/// A live connection. The server executes commands of one link in the order in which they were sent.
pub(crate) struct Link {
    pub(crate) wire: Wire,
    pub(crate) epoch: Epoch,
    pub(super) facts: Arc<NodeFacts>,
    /// Host and port of the server, where sentinels have chosen it.
    pub(crate) chosen: Option<String>,
    pub(crate) certificates: Vec<Certificate>,
    /// Whether the node could notify us, if it permitted that.
    pub(crate) can_subscribe: bool,
    pub(super) is_subscribed: AtomicBool,
}

impl Link {
    /// The id of the server process at the other end.
    pub(crate) fn run_id(&self) -> &str {
        self.facts.run_id()
    }

    /// Whether the node can notify us.
    pub(crate) fn subscription(&self) -> Subscription {
        if self.is_subscribed.load(Ordering::Relaxed) {
            Subscription::Active
        } else {
            Subscription::Absent
        }
    }

    /// Subscribes again and again where that failed: a permission may be given, and memory that was full may have
    /// room again.
    pub(super) async fn keep_subscribing(&self, config: &NodeConfig) -> Infallible {
        let mut pause = SUBSCRIBE_FIRST;
        while self.can_subscribe && self.subscription() == Subscription::Absent {
            tokio::time::sleep(pause).await;
            let subscription = config.notifications.listen(&self.wire, &config.name).await;
            self.is_subscribed
                .store(subscription == Subscription::Active, Ordering::Relaxed);
            pause = SUBSCRIBE_LAST.min(pause * 2);
        }
        pending().await
    }

    /// Removes what clients have announced to the node.
    pub(crate) async fn forget_clients(self: Arc<Self>) -> Result<(), NodeFailure> {
        record_codec::change(&self.wire, Record::without_clients).await
    }
}
