//! How far the clocks of nodes are from each other. Clients write it into each node's record, and a client
//! that comes later, and has not followed any clock yet, learns from it which clock has got ahead.
//!
//! An example with three nodes, of which two make a quorum: the record of `a` says that its clock was 100 ms
//! ahead of those of `b` and `c`. Now it is 5.1 s ahead of both, so that `a` has got ahead by 5 s. If it
//! still is 100 ms ahead of `b`, then `c` was set back, which endangers no lease: as many clocks as no quorum
//! can do without do not step alike.

use std::time::Duration;

use super::clock_history::{ClockReading, ClockRule};
use super::quarantine::NodeView;
use crate::protocol::{NodeSet, Quorum};
use crate::types::{NodeId, micros};

/// How far a node's clock was ahead of another node's, in microseconds: at least `least` and at most `most`.
/// Measured at `at` of the node's clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct PeerClock {
    pub(crate) at: u64,
    pub(crate) least: i64,
    pub(crate) most: i64,
}

impl PeerClock {
    /// The distance of two clocks that were read about the same time. Dated to the earlier of the readings.
    pub(crate) fn of(own: ClockReading, other: ClockReading) -> Self {
        let (own_least, own_most) = own.offset();
        let (other_least, other_most) = other.offset();
        let apart = other.sent.until(own.received);
        Self {
            at: own.clock.saturating_sub(micros(apart)),
            least: clamped((own_least - other_most).div_euclid(1000)),
            most: clamped((own_most - other_least).div_euclid(1000) + 1),
        }
    }
}

/// By how much the clock of `node` has got ahead of the others' since clients wrote about it, and for how
/// much longer that may endanger leases. Whoever takes a lease writes, so that leases of before anything
/// written more than `lately` ago are over.
pub(crate) fn ahead(
    node: usize,
    known: &[Option<NodeView>],
    quorum: Quorum,
    rule: ClockRule,
    lately: Duration,
) -> Option<(Duration, Duration)> {
    let own = known[node].as_ref()?;
    let mut ahead = None;
    let mut alike: NodeSet = [NodeId(node)].into_iter().collect();
    for (i, other) in known.iter().enumerate() {
        match other
            .as_ref()
            .filter(|other| other.is_up)
            .and_then(|other| compared(own, other, rule, lately))
        {
            Some((Duration::ZERO, _)) => alike.insert(NodeId(i)),
            gained => ahead = ahead.max(gained),
        }
    }
    ahead.filter(|_| quorum.is_met_without(alike))
}

/// By how much a clock has got ahead of another node's, zero if they have moved alike, and for how much longer
/// that matters. `None` where nobody has compared them lately, or the other one got ahead: it may have stepped
/// further than this one.
fn compared(
    own: &NodeView,
    other: &NodeView,
    rule: ClockRule,
    lately: Duration,
) -> Option<(Duration, Duration)> {
    let before = own.record.clocks.get(&other.record.id)?;
    let now = PeerClock::of(own.reading, other.reading);
    // By the other clock, because one that has got ahead tells too great an age.
    let then = before
        .at
        .saturating_add_signed(before.least.saturating_neg());
    let age = other.reading.clock.saturating_sub(then);
    let left = lately.checked_sub(Duration::from_micros(age))?;
    let apart = own.reading.clock.saturating_sub(now.at);
    let allowed = rule.allowed(Duration::from_micros(age.saturating_add(apart)));
    let is_other_ahead = allowed < exceeds(before.least, now.most);
    let gain = exceeds(now.least, before.most);
    let gain = if allowed < gain { gain } else { Duration::ZERO };
    (!is_other_ahead).then_some((gain, left))
}

/// By how many microseconds `more` is above `than`, if it is.
fn exceeds(more: i64, than: i64) -> Duration {
    Duration::from_micros(u64::try_from(more.saturating_sub(than)).unwrap_or(0))
}

fn clamped(nanos: i128) -> i64 {
    i64::try_from(nanos).unwrap_or(if nanos < 0 { i64::MIN } else { i64::MAX })
}
