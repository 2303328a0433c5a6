//! A node's pending reply to an acquire command, which becomes a vote only after a check of the
//! node's clock.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use super::fanout::Reply;
use crate::eligibility::EligibilityTracker;
use crate::error::NodeFailure;
use crate::node::{AcquireOutcome, AcquireReply, PendingReply};
use crate::types::{Moment, NodeId};

/// A node's pending reply to an acquire command. A grant counts only if the node's clock, read
/// right after the grant, shows no jump that endangers leases.
pub(crate) struct PendingAcquire {
    pub(crate) reply: PendingReply<AcquireReply>,
    pub(crate) tracker: Arc<EligibilityTracker>,
    pub(crate) node: NodeId,
    /// The latest time at which the lease may start.
    pub(crate) latest_start: Moment,
}

impl Future for PendingAcquire {
    type Output = Reply<AcquireOutcome>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let reply = ready!(Pin::new(&mut self.reply).poll(cx));
        Poll::Ready(reply.and_then(|reply| self.check_clock(reply)))
    }
}

impl PendingAcquire {
    /// Replaces a grant that does not count by the reason. The connection's driver has passed the
    /// clock reading to the tracker before it delivered the reply.
    fn check_clock(&self, AcquireReply { acquired, clock }: AcquireReply) -> Reply<AcquireOutcome> {
        let (AcquireOutcome::Granted(_), Some(reading)) = (&acquired, clock) else {
            return Ok(acquired);
        };
        let reading = reading?;
        let refusal = self
            .tracker
            .read(|snapshot| snapshot.refusal_after_reading(self.node, reading, self.latest_start));
        refusal
            .map(NodeFailure::from_refusal)
            .map_or(Ok(acquired), Err)
    }
}

#[cfg(all(test, unix))]
mod tests;
