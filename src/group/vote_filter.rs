//! The vote filter, which decides whether a node's vote counts: [`VoteFilter::refusal`] for grants
//! of new locks, and [`VoteFilter::counts_renewal`] for renewals.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use super::fanout::{Ballot, Reply, vote_of};
use crate::config::Settings;
use crate::eligibility::Roster;
use crate::error::NodeFailure;
use crate::node::{AcquireReply, Acquired, Link, Pending};
use crate::protocol::{Delay, ListRefusal, Purpose, Quarantine, Standing, Vote};
use crate::types::{Moment, NodeId, QuarantineCause};

pub(crate) struct VoteFilter {
    roster: Arc<Roster>,
    node_timeout: Duration,
    /// How long the start of a lease with the default settings may be delayed.
    usual_delay: Duration,
}

impl VoteFilter {
    pub(crate) fn new(settings: &Settings, roster: Arc<Roster>) -> Self {
        Self {
            roster,
            node_timeout: settings.node_timeout(),
            usual_delay: settings.values.drift.validity(settings.ttl),
        }
    }

    /// The reason why a node's grant does not count at `now`, for a lease that has to start before
    /// `latest_start`; `None` if the grant counts.
    pub(crate) fn refusal(
        &self,
        node: NodeId,
        now: Moment,
        latest_start: Moment,
    ) -> Option<NodeFailure> {
        self.roster
            .with_standing(node, Purpose::Grant, |standing| forgets(standing, now))
            .or_else(|| self.clock_refusal(node, now, latest_start))
    }

    /// The latest start of a lease with the default settings that is requested at `now`.
    pub(crate) fn usual_start(&self, now: Moment) -> Moment {
        now + self.usual_delay
    }

    /// Like [`refusal`](Self::refusal), for a lease with the default settings.
    pub(crate) fn usual_refusal(&self, node: NodeId, now: Moment) -> Option<NodeFailure> {
        self.refusal(node, now, self.usual_start(now))
    }

    /// The reason why the clock guard rejects a grant of the node at `now`: a clock jump delays the
    /// grant until `latest_start` or later. `None` if the grant counts in time.
    fn clock_refusal(
        &self,
        node: NodeId,
        now: Moment,
        latest_start: Moment,
    ) -> Option<NodeFailure> {
        let Delay { counts_from, over } = self.roster.clocks.gains.delay(node, now)?;
        (latest_start <= counts_from).then(|| NodeFailure::Quarantined {
            left: now.until(over),
            cause: QuarantineCause::Stepped,
        })
    }

    /// Like [`refusal`](Self::refusal), for a grant that is requested on `link`. The grant counts
    /// only if `link` leads to the server process that was observed.
    pub(crate) fn refusal_over(
        &self,
        node: NodeId,
        link: &Link,
        now: Moment,
        latest_start: Moment,
    ) -> Option<NodeFailure> {
        if self.roster.counts(node, link.run_id(), Purpose::Grant, now) {
            return self.clock_refusal(node, now, latest_start);
        }
        let refusal = self.refusal(node, now, latest_start);
        Some(refusal.unwrap_or(NodeFailure::NotObserved))
    }

    /// Whether the node's vote counts for a renewal that was sent on `link` at `sent_at`.
    pub(crate) fn counts_renewal(&self, node: NodeId, link: &Link, sent_at: Moment) -> bool {
        self.roster
            .counts(node, link.run_id(), Purpose::Renewal, sent_at)
    }

    /// The time of the node's state loss, if it is or was in quarantine for one. Keys that were set
    /// before that time may be missing.
    pub(crate) fn forgot(&self, node: NodeId) -> Option<Moment> {
        self.roster.with_standing(node, Purpose::Grant, |standing| {
            standing.quarantine.map(|quarantine| quarantine.forgot)
        })
    }

    /// Filters the reply to an extension or a restore that was sent on `link` at `sent_at`. A grant
    /// that does not count is replaced by the reason why.
    pub(crate) fn renewed<A: Ballot>(
        &self,
        node: NodeId,
        link: &Link,
        sent_at: Moment,
        reply: Reply<A>,
    ) -> Reply<A> {
        match vote_of(&reply) {
            Vote::Granted if !self.counts_renewal(node, link, sent_at) => Err(self
                .usual_refusal(node, sent_at)
                .unwrap_or(NodeFailure::NotObserved)),
            Vote::Granted | Vote::Denied | Vote::Unknown => reply,
        }
    }
}

/// A node's pending reply to an acquire command. A grant counts only if the node's clock, read
/// right after the grant, shows no jump that endangers leases.
pub(crate) struct Acquiring {
    pub(crate) answer: Pending<AcquireReply>,
    pub(crate) filter: Arc<VoteFilter>,
    pub(crate) node: NodeId,
    /// The latest time at which the lease may start.
    pub(crate) latest_start: Moment,
}

impl Future for Acquiring {
    type Output = Reply<Acquired>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let reply = ready!(Pin::new(&mut self.answer).poll(cx));
        Poll::Ready(reply.and_then(|answered| self.handle_answer(answered)))
    }
}

impl Acquiring {
    /// Applies the clock guard to a grant. A clock reading that took longer than the node timeout
    /// is rejected, because it could hide a jump.
    fn handle_answer(&self, AcquireReply { acquired, clock }: AcquireReply) -> Reply<Acquired> {
        let Some(reading) = clock else {
            return Ok(acquired);
        };
        if let Acquired::Denied(_) = acquired {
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
fn forgets(standing: &Standing, now: Moment) -> Option<NodeFailure> {
    if standing.counts.contains(&now) {
        return None;
    }
    Some(match standing.bar {
        Some(ListRefusal::TooEarly) => NodeFailure::NodesNotYetInUse,
        Some(ListRefusal::TooLate) => NodeFailure::NodesGivenUp,
        Some(ListRefusal::InDispute) => NodeFailure::NodesInDispute,
        Some(ListRefusal::OnlyAPart) => NodeFailure::NodesLeftOut,
        None => match standing.quarantine {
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
