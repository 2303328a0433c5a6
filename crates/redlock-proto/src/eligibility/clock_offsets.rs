//! Offsets between the clocks of nodes. Clients store them in each node's record. A client that
//! starts later has no clock history of its own, and uses the stored offsets to detect a clock that
//! has jumped ahead.
//!
//! Example with three nodes and a quorum of two: the record of `a` says that its clock was 100 ms
//! ahead of the clocks of `b` and `c`. If it is now 5.1 s ahead of both, then `a` has jumped ahead
//! by 5 s. If it is still 100 ms ahead of `b`, then `c` was set back, which endangers no lease.
//!
//! The rule assumes that fewer than `n - q + 1` clocks have jumped, for `n` nodes and a quorum of
//! `q`. Equal jumps of that many clocks look as if the other clocks had been set back. Unequal
//! jumps can be missed too: a client that has read only clocks that jumped cannot tell the common
//! part of their jumps from elapsed time.

use std::time::Duration;

use super::clock_history::{ClockReading, DriftAllowance};
use super::intervals::QUARANTINE_MARGIN;
use super::quarantine::NodeView;
use crate::types::{NodeId, saturating_micros};
use crate::{NodeSet, Quorum};

/// The offset of a node's clock from a peer's clock. The node was ahead by at least `least` and at
/// most `most` microseconds, measured at the time `at` on the node's clock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct ClockOffset {
    pub(crate) at: u64,
    pub(crate) least: i64,
    pub(crate) most: i64,
}

impl ClockOffset {
    /// Computes the offset between two clocks that were read at about the same time. The result is
    /// dated to the earlier of the two readings.
    pub(crate) fn between(own: ClockReading, other: ClockReading) -> Self {
        let (own_least, own_most) = own.offset_bounds();
        let (other_least, other_most) = other.offset_bounds();
        let apart = other.sent.until(own.received);
        Self {
            at: own.clock.saturating_sub(saturating_micros(apart)),
            least: saturate_to_i64((own_least - other_most).div_euclid(1000)),
            most: saturate_to_i64((own_most - other_least).div_euclid(1000) + 1),
        }
    }

    /// The time of the measurement on the peer's clock, at the latest.
    fn time_on_peer(self) -> u64 {
        self.at.saturating_add_signed(self.least.saturating_neg())
    }

    /// Dates the offset to `peer_now` if it lies in the future of the peer's clock, which has then
    /// been set back. An offset's age is measured on that clock. Without this, the offset would not
    /// expire until the clock had caught up, and the node would seem to have just jumped ahead for
    /// all that time. A lead within [`QUARANTINE_MARGIN`] may be an error of the readings.
    pub(super) fn clamp_to_peer_clock(&mut self, peer_now: u64) {
        let lead = self.time_on_peer().saturating_sub(peer_now);
        if lead > saturating_micros(QUARANTINE_MARGIN) {
            self.at = self.at.saturating_sub(lead);
        }
    }
}

/// Returns how far the clock of `node` has jumped ahead of the other nodes' clocks since their
/// offsets were recorded, and for how much longer the jump may endanger leases.
///
/// An offset older than `horizon` is ignored. Every client that acquires a lease also records fresh
/// offsets, so an offset that old means that the leases from its time have expired.
pub(crate) fn jump_against_peers(
    node: usize,
    known: &[Option<NodeView>],
    quorum: Quorum,
    rule: DriftAllowance,
    horizon: Duration,
) -> Option<(Duration, Duration)> {
    let own = known[node].as_ref()?;
    let mut ahead = None;
    let mut alike: NodeSet = [NodeId(node)].into_iter().collect();
    for (i, other) in known.iter().enumerate() {
        match other
            .as_ref()
            .filter(|other| other.is_up)
            .and_then(|other| jump_against_peer(own, other, rule, horizon))
        {
            Some((Duration::ZERO, _)) => alike.insert(NodeId(i)),
            gained => ahead = ahead.max(gained),
        }
    }
    ahead.filter(|_| quorum.is_met_without(alike))
}

/// Compares the current offset between two nodes' clocks with the recorded offset. Returns how far
/// `own` has jumped ahead of `other` (zero if both advanced equally), and for how much longer that
/// matters.
///
/// Returns `None` if there is no recent recorded offset, or if `other` has moved ahead. In that
/// case both clocks may have jumped, and `other` further.
fn jump_against_peer(
    own: &NodeView,
    other: &NodeView,
    rule: DriftAllowance,
    horizon: Duration,
) -> Option<(Duration, Duration)> {
    let before = own.record.clock_offsets.get(&other.record.id)?;
    let now = ClockOffset::between(own.reading, other.reading);
    // Measure the age of the recorded offset on the clock of `other`. If the clock of `own` has
    // jumped ahead, it would overstate the age.
    let age = other.reading.clock.saturating_sub(before.time_on_peer());
    let left = horizon.checked_sub(Duration::from_micros(age))?;
    let apart = own.reading.clock.saturating_sub(now.at);
    let allowed = rule.allowed_drift(Duration::from_micros(age.saturating_add(apart)));
    let is_other_ahead = allowed < excess_over(before.least, now.most);
    let gain = excess_over(now.least, before.most);
    let gain = if allowed < gain { gain } else { Duration::ZERO };
    (!is_other_ahead).then_some((gain, left))
}

/// Returns by how much `more` exceeds `than`, both in microseconds, or zero if it does not.
fn excess_over(more: i64, than: i64) -> Duration {
    Duration::from_micros(u64::try_from(more.saturating_sub(than)).unwrap_or(0))
}

fn saturate_to_i64(nanos: i128) -> i64 {
    i64::try_from(nanos).unwrap_or(if nanos < 0 { i64::MIN } else { i64::MAX })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::Moment;

    #[test]
    fn an_offset_beyond_the_range_of_its_fields_keeps_its_sign() {
        let [early, late] = [0, u64::MAX].map(|clock| ClockReading::at(Moment::default(), clock));
        assert_eq!(ClockOffset::between(late, early).least, i64::MAX);
        assert_eq!(ClockOffset::between(early, late).most, i64::MIN);
    }

    /// The offset was measured at 100 s on the node's clock, and at 90 s on the peer's.
    #[test]
    fn an_offset_is_dated_back_only_if_it_leads_the_peers_clock_by_more_than_the_margin() {
        for (peer_now, at) in [(88_000_000, 100_000_000), (87_999_999, 97_999_999)] {
            let mut offset = ClockOffset {
                at: 100_000_000,
                least: 10_000_000,
                most: 10_000_000,
            };
            offset.clamp_to_peer_clock(peer_now);
            assert_eq!(offset.at, at);
        }
    }
}
