//! The vote filter, which decides whether a node's vote counts: [`VoteFilter::grant_refusal`] for
//! grants of new locks, and [`VoteFilter::renewal_vote_counts`] for renewals.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use super::fanout::{AsVote, Reply, vote_of};
use crate::config::Settings;
use crate::eligibility::EligibilityTracker;
use crate::error::NodeFailure;
use crate::node::{AcquireOutcome, AcquireReply, Link, PendingReply};
use crate::protocol::{Eligibility, GrantDelay, MembershipRefusal, Quarantine, Vote, VotePurpose};
use crate::types::{Moment, NodeId, QuarantineCause};

pub(crate) struct VoteFilter {
    tracker: Arc<EligibilityTracker>,
    node_timeout: Duration,
    /// The longest allowed delay before a lease starts, under the default settings.
    default_max_delay: Duration,
}

impl VoteFilter {
    pub(crate) fn new(settings: &Settings, tracker: Arc<EligibilityTracker>) -> Self {
        Self {
            tracker,
            node_timeout: settings.node_timeout(),
            default_max_delay: settings.values.drift.validity(settings.ttl),
        }
    }

    /// The reason why a node's grant does not count at `now`; `None` if the grant counts. After a
    /// jump of the node's clock, a grant counts only after a delay. It is refused unless that delay
    /// ends before `latest_start`.
    pub(crate) fn grant_refusal(
        &self,
        node: NodeId,
        now: Moment,
        latest_start: Moment,
    ) -> Option<NodeFailure> {
        self.tracker
            .with_eligibility(node, VotePurpose::Grant, |eligibility| {
                eligibility_refusal(eligibility, now)
            })
            .or_else(|| self.clock_refusal(node, now, latest_start))
    }

    /// The latest time at which a lease may start if it is requested at `now` with the default
    /// settings.
    pub(crate) fn default_latest_start(&self, now: Moment) -> Moment {
        now + self.default_max_delay
    }

    /// Like [`grant_refusal`](Self::grant_refusal), for a lease with the default settings.
    pub(crate) fn default_grant_refusal(&self, node: NodeId, now: Moment) -> Option<NodeFailure> {
        self.grant_refusal(node, now, self.default_latest_start(now))
    }

    /// Refuses the node's grant if the node's clock has jumped, and the resulting delay would last
    /// until `latest_start` or later. Returns the reason; `None` if the grant counts in time.
    fn clock_refusal(
        &self,
        node: NodeId,
        now: Moment,
        latest_start: Moment,
    ) -> Option<NodeFailure> {
        let GrantDelay {
            counts_from,
            ends_at: over,
        } = self
            .tracker
            .clock_guard
            .clock_jumps
            .grant_delay(node, now)?;
        (latest_start <= counts_from).then(|| NodeFailure::Quarantined {
            left: now.until(over),
            cause: QuarantineCause::Stepped,
        })
    }

    /// Like [`grant_refusal`](Self::grant_refusal), for a grant that is requested on `link`.
    /// Eligibility is checked for one specific server process. The grant is also refused if `link`
    /// leads to a different process, for example after a restart.
    pub(crate) fn refusal_on_link(
        &self,
        node: NodeId,
        link: &Link,
        now: Moment,
        latest_start: Moment,
    ) -> Option<NodeFailure> {
        if self
            .tracker
            .reply_counts_as_vote(node, link.run_id(), VotePurpose::Grant, now)
        {
            return self.clock_refusal(node, now, latest_start);
        }
        let refusal = self.grant_refusal(node, now, latest_start);
        Some(refusal.unwrap_or(NodeFailure::NotObserved))
    }

    /// Whether the node's vote counts for a renewal that was sent on `link` at `sent_at`.
    pub(crate) fn renewal_vote_counts(&self, node: NodeId, link: &Link, sent_at: Moment) -> bool {
        self.tracker
            .reply_counts_as_vote(node, link.run_id(), VotePurpose::Renewal, sent_at)
    }

    /// When the node lost data, for example in a restart; `None` unless it is or was in quarantine
    /// for such a loss. Keys that were set before that time may be missing.
    pub(crate) fn state_lost_at(&self, node: NodeId) -> Option<Moment> {
        self.tracker
            .with_eligibility(node, VotePurpose::Grant, |eligibility| {
                eligibility
                    .quarantine
                    .map(|quarantine| quarantine.state_lost_at)
            })
    }

    /// Filters the reply to an extension or a restore that was sent on `link` at `sent_at`. A grant
    /// that does not count is replaced by the reason why.
    pub(crate) fn filter_renewal<A: AsVote>(
        &self,
        node: NodeId,
        link: &Link,
        sent_at: Moment,
        reply: Reply<A>,
    ) -> Reply<A> {
        match vote_of(&reply) {
            Vote::Granted if !self.renewal_vote_counts(node, link, sent_at) => Err(self
                .default_grant_refusal(node, sent_at)
                .unwrap_or(NodeFailure::NotObserved)),
            Vote::Granted | Vote::Denied | Vote::Unknown => reply,
        }
    }
}

/// A node's pending reply to an acquire command. A grant counts only if the node's clock, read
/// right after the grant, shows no jump that endangers leases.
pub(crate) struct PendingAcquire {
    pub(crate) reply: PendingReply<AcquireReply>,
    pub(crate) filter: Arc<VoteFilter>,
    pub(crate) node: NodeId,
    /// The latest time at which the lease may start.
    pub(crate) latest_start: Moment,
}

impl Future for PendingAcquire {
    type Output = Reply<AcquireOutcome>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let reply = ready!(Pin::new(&mut self.reply).poll(cx));
        Poll::Ready(reply.and_then(|answered| self.handle_reply(answered)))
    }
}

impl PendingAcquire {
    /// Checks the node's clock reading that came with a grant for a jump. A reading that took
    /// longer than the node timeout is rejected, because it is so imprecise that it could hide a
    /// jump.
    fn handle_reply(
        &self,
        AcquireReply { acquired, clock }: AcquireReply,
    ) -> Reply<AcquireOutcome> {
        let Some(reading) = clock else {
            return Ok(acquired);
        };
        if let AcquireOutcome::Denied(_) = acquired {
            return Ok(acquired);
        }
        let reading = reading?;
        let after = self.filter.node_timeout;
        if reading.round_trip() > after {
            return Err(NodeFailure::NoAnswer { after });
        }
        let refusal = self
            .filter
            .clock_refusal(self.node, reading.received, self.latest_start);
        refusal.map_or(Ok(acquired), Err)
    }
}

/// The reason why a node with this eligibility cannot grant at `now`; `None` if it can.
fn eligibility_refusal(eligibility: &Eligibility, now: Moment) -> Option<NodeFailure> {
    if eligibility.counts_during.contains(&now) {
        return None;
    }
    Some(match eligibility.refusal {
        Some(MembershipRefusal::ChangeNotDone) => NodeFailure::NodesNotYetInUse,
        Some(MembershipRefusal::Retired) => NodeFailure::NodesGivenUp,
        Some(MembershipRefusal::Conflict) => NodeFailure::NodesInDispute,
        Some(MembershipRefusal::SubsetOfOlder) => NodeFailure::NodesLeftOut,
        None => match eligibility.quarantine {
            Some(Quarantine { until, cause, .. }) if now < until => NodeFailure::Quarantined {
                left: now.until(until),
                cause,
            },
            Some(_) | None => NodeFailure::NotObserved,
        },
    })
}

#[cfg(all(test, unix))]
mod tests;
