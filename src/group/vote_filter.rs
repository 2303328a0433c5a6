//! Whether a node's vote counts: [`VoteFilter::refusal`] for new locks, [`VoteFilter::counts_renewal`] for
//! others.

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
    /// How much later a lease with the default settings may begin.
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

    /// Why a node's grant does not count at `now`, for a lease that has to begin before `latest_start`;
    /// `None` if it counts.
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

    /// When a lease with the default settings has to begin that is asked for now.
    pub(crate) fn usual_start(&self, now: Moment) -> Moment {
        now + self.usual_delay
    }

    /// As [`refusal`](Self::refusal), for a lease with the default settings.
    pub(crate) fn usual_refusal(&self, node: NodeId, now: Moment) -> Option<NodeFailure> {
        self.refusal(node, now, self.usual_start(now))
    }

    /// Why a grant of the node at `now` does not count because of its clock, for a lease that has to begin before
    /// `latest_start`.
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

    /// As [`refusal`](Self::refusal), for a grant that is requested over `link`.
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

    /// Whether a renewal counts that was sent over `link` at `sent_at`.
    pub(crate) fn counts_renewal(&self, node: NodeId, link: &Link, sent_at: Moment) -> bool {
        self.roster
            .counts(node, link.run_id(), Purpose::Renewal, sent_at)
    }

    /// Before when the node has forgotten what was set, if it is or was in quarantine for that.
    pub(crate) fn forgot(&self, node: NodeId) -> Option<Moment> {
        self.roster.with_standing(node, Purpose::Grant, |standing| {
            standing.quarantine.map(|quarantine| quarantine.forgot)
        })
    }

    /// The answer to an extension or a restore that was sent over `link` at `sent_at`, or why it does not count.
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

/// The pending answer of a node to an acquire. A grant counts only if the node's clock, read right after,
/// shows no gain that endangers leases.
pub(crate) struct Acquiring {
    pub(crate) answer: Pending<AcquireReply>,
    pub(crate) filter: Arc<VoteFilter>,
    pub(crate) node: NodeId,
    /// When the lease has to begin.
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
    /// A reading of the clock that took longer than the node timeout could hide a gain.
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

/// Why a grant at `now` does not count by what the nodes remember.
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
