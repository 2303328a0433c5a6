//! Renewals: when a lease that is kept alive is renewed, and by which nodes. Renewals go in cycles, each of
//! which ends when a quorum has renewed.

use std::time::Duration;

use crate::protocol::{NodeSet, ORDINARY_TTL, Quorum, Vote};
use crate::types::{Moment, NodeId, Ttl};

/// The part of the TTL after which a lease is renewed. A third leaves two more chances before the deadline.
const PERIOD_PART: u32 = 3;
/// The pause before nodes that have not renewed are asked again, as a part of the TTL and with an upper
/// bound. A node that is back is then found soon, and a node that is still unreachable costs only the check.
const PAUSE_PART: u32 = 20;
const PAUSE_MAX: Duration = Duration::from_millis(500);
/// Renewals are due at multiples of this time, or of an eighth of the period if that is less. Renewals that
/// are due together are sent together, in one command for many locks. Renewing early by up to 16 ms does no
/// harm.
const GRID_MAX: Duration = Duration::from_millis(16);
const GRID_PART: u32 = 8;

/// The renewals of one lease.
#[derive(Clone, Debug)]
#[cfg_attr(test, derive(PartialEq, Eq, Hash))]
pub(crate) struct Renewal {
    ttl: Ttl,
    cycle: Cycle,
    /// When the current cycle began. Answers to commands that were sent earlier do not count in this cycle.
    since: Moment,
    /// When nodes were last asked in this cycle.
    asked: Moment,
    /// The answers of the nodes in the current cycle.
    renewed: NodeSet,
    denied: NodeSet,
    /// Nodes that were asked, in this cycle or before, and have not answered. They are not asked again, so an
    /// unresponsive node has at most one renewal of a lease to answer.
    in_flight: NodeSet,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[cfg_attr(test, derive(Hash))]
enum Cycle {
    Asking,
    /// A quorum has renewed, or the lease is new. The next cycle begins then.
    RestingUntil(Moment),
}

impl Renewal {
    /// The renewals of a lease of `ttl` that counts from `acquired`. `spread`, from 0 to 1, places the first
    /// renewal within the second half of the first period, so that leases that are acquired together are not
    /// renewed together.
    pub(crate) fn new(ttl: Ttl, acquired: Moment, spread: f64) -> Self {
        let half = period(ttl) / 2;
        let mut this = Self {
            ttl,
            cycle: Cycle::Asking,
            since: acquired,
            asked: acquired,
            renewed: NodeSet::EMPTY,
            denied: NodeSet::EMPTY,
            in_flight: NodeSet::EMPTY,
        };
        this.rest(acquired + half + half.mul_f64(spread.clamp(0.0, 1.0)));
        this
    }

    /// When `node` was asked, if it has not answered yet. An unresponsive node may have been asked earlier
    /// than that.
    pub(crate) fn unanswered_since(&self, node: NodeId) -> Option<Moment> {
        self.in_flight.contains(node).then_some(self.since)
    }

    /// Returns those of the `live` nodes that the caller asks now. The others are asked when they are back.
    pub(crate) fn ask(&mut self, live: NodeSet, now: Moment) -> NodeSet {
        match self.cycle {
            Cycle::RestingUntil(until) if now < until => return NodeSet::EMPTY,
            Cycle::RestingUntil(_) => {
                self.cycle = Cycle::Asking;
                self.since = now;
                self.renewed = NodeSet::EMPTY;
                self.denied = NodeSet::EMPTY;
            }
            Cycle::Asking => {}
        }
        self.asked = now;
        let asked = live
            .without(self.renewed)
            .without(self.denied)
            .without(self.in_flight);
        self.in_flight = self.in_flight.union(asked);
        asked
    }

    /// Returns those of the `live` nodes that the caller asks now over another connection, because they have not answered
    /// over theirs.
    pub(crate) fn ask_again(&mut self, live: NodeSet, now: Moment) -> NodeSet {
        self.ask(NodeSet::EMPTY, now);
        match self.cycle {
            Cycle::RestingUntil(_) => NodeSet::EMPTY,
            Cycle::Asking => live.without(self.renewed).without(self.denied),
        }
    }

    /// Handles the answer of `node` to a renewal that was queued after `sent_at`. Returns the nodes that lack
    /// our key and on which the key may be set again, because a quorum has just shown that the lease is
    /// alive. Each node is returned once in a cycle.
    pub(crate) fn handle_answer(
        &mut self,
        node: NodeId,
        sent_at: Moment,
        vote: Vote,
        quorum: Quorum,
    ) -> NodeSet {
        self.in_flight.remove(node);
        if sent_at < self.since {
            return NodeSet::EMPTY;
        }
        match vote {
            Vote::Granted => self.renewed.insert(node),
            Vote::Denied => self.denied.insert(node),
            Vote::Unknown => {}
        }
        match (self.cycle, vote) {
            (Cycle::Asking, _) if quorum.is_met_by(self.renewed) => {
                self.rest(self.since + period(self.ttl));
                self.denied
            }
            (Cycle::RestingUntil(_), Vote::Denied) => [node].into_iter().collect(),
            (Cycle::Asking, _) | (Cycle::RestingUntil(_), Vote::Granted | Vote::Unknown) => {
                NodeSet::EMPTY
            }
        }
    }

    /// When to check the lease again, as far as renewals are concerned.
    pub(crate) fn next_look(&self) -> Moment {
        match self.cycle {
            Cycle::RestingUntil(until) => until,
            Cycle::Asking => self.asked + (self.ttl.as_duration() / PAUSE_PART).min(PAUSE_MAX),
        }
    }

    /// Whether half of the TTL has passed since the last renewal, although a third is the rule.
    pub(crate) fn is_late(&self, now: Moment) -> bool {
        let due = match self.cycle {
            Cycle::RestingUntil(until) => until,
            Cycle::Asking => self.since,
        };
        due + period(self.ttl) / 2 < now
    }

    fn rest(&mut self, until: Moment) {
        let grid = (period(self.ttl) / GRID_PART).min(GRID_MAX);
        // At least one grid step lies between two cycles, so that a lease is not due again as soon as it is
        // renewed.
        self.cycle = Cycle::RestingUntil(until.align_down(grid).max(self.since + grid));
    }
}

/// The time between two renewals. A node that lost its data has the key of a connected holder again before it
/// votes for others, however long the lease is.
fn period(ttl: Ttl) -> Duration {
    ttl.as_duration().min(ORDINARY_TTL) / PERIOD_PART
}

/// A fraction from 0 to 1 for a lease number. Multiples of the golden ratio modulo 1 are spread evenly for
/// any number of leases, so renewals do not crowd.
pub(crate) fn spread(number: u64) -> f64 {
    const GOLDEN: u64 = 0x9E37_79B9_7F4A_7C15;
    #[expect(
        clippy::cast_precision_loss,
        reason = "a spread needs no more than 53 bits"
    )]
    let parts = number.wrapping_mul(GOLDEN) as f64;
    parts / 2_f64.powi(64)
}

#[cfg(test)]
mod tests;
