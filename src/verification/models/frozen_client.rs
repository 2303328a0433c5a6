//! A model of a client whose virtual machine is frozen by its host. The client's clock stops while
//! its lease expires, and only the nodes' clocks can reveal that.
//!
//! The search covers all orderings, in steps of one second: when the client is frozen, and for how
//! long; which nodes reply afterwards; which nodes renewed the lease just before the freeze, and
//! whether their replies are read only after it. Another client acquires the lock as soon as it
//! can.
//!
//! The model guards against this bug: a frozen client does not learn that its lease is over if the
//! nodes' clock rates differ by a thousandth, or if one node does not reply.

use std::sync::Arc;
use std::time::Duration;

use crate::protocol::{
    ClockHistory, ClockJumps, ClockReading, Drift, DriftAllowance, Fence, LeaseState, Quorum,
    Raise, Vote,
};
use crate::types::{Moment, NodeId, Ttl};

const NODES: usize = 3;
const SETS: [u8; 1 << NODES] = [0, 1, 2, 3, 4, 5, 6, 7];
/// In seconds.
const TTL: u64 = 8;
const NODE_TIMEOUT: u64 = 1;
/// Clocks run alike, and are read to a microsecond.
const EXACT: Drift = Drift {
    floor: Duration::from_millis(1),
    ..Drift::NONE
};

#[derive(Clone, Copy, Debug, PartialEq)]
enum Rule {
    Shipped,
    /// A gain concerns no lease of ours.
    OursUntouched,
}

/// One order of events. Sets of nodes are bits.
#[derive(Clone, Copy, Debug)]
struct EventOrder {
    frozen_at: u64,
    lasts: u64,
    answer: u8,
    renewed: u8,
}

fn at(second: u64) -> Moment {
    Moment::from_nanos(0) + Duration::from_secs(100 + second)
}

fn of(set: u8) -> impl Iterator<Item = usize> {
    (0..NODES).filter(move |node| set >> node & 1 == 1)
}

/// Whether both clients hold the lock at once, later than a node timeout after the first has gone
/// on.
fn has_two_holders(rule: Rule, order: EventOrder) -> bool {
    let EventOrder {
        frozen_at,
        lasts,
        answer,
        renewed,
    } = order;
    let quorum = Quorum::majority(NODES);
    let ttl = Ttl::from_millis(TTL * 1000);
    let gains = Arc::new(ClockJumps::new(quorum, Duration::ZERO, ttl.as_duration()));
    let mut clocks: [_; NODES] = std::array::from_fn(|_| ClockHistory::default());
    let mut read = |node: usize, ours: u64, theirs: u64| {
        let reading = ClockReading::at(at(ours), (1000 + theirs) * 1_000_000);
        let gained = clocks[node].handle_reading(reading, DriftAllowance::new(EXACT));
        if rule != Rule::OursUntouched {
            gains.handle_reading(NodeId(node), reading, gained);
        }
    };
    let mut hold = LeaseState::exact(quorum, ttl, Fence::Off, at(0));
    hold.set_clocks(EXACT, &gains);
    for node in 0..NODES {
        read(node, 0, 0);
        hold.handle_acquired(NodeId(node), Vote::Granted, Raise::Off, at(0));
    }
    let mut ends = [TTL; NODES];
    of(renewed).for_each(|node| ends[node] += frozen_at);
    ends.sort_unstable();
    let taken_at = ends[quorum.needed() - 1];
    let goes_on = frozen_at + lasts;
    for now in goes_on..goes_on + 2 * TTL {
        let ours = now - lasts;
        if now == goes_on {
            of(answer).for_each(|node| read(node, ours, now));
        }
        if now == goes_on + NODE_TIMEOUT {
            for node in of(renewed) {
                hold.handle_extended(NodeId(node), at(frozen_at), ttl, Vote::Granted, at(ours));
            }
        }
        if now > goes_on + NODE_TIMEOUT && taken_at <= now && hold.deadline(at(ours)).is_some() {
            return true;
        }
    }
    false
}

#[test]
fn a_client_that_was_frozen_learns_that_its_lease_is_over() {
    // Of fewer nodes it cannot be known that its clock stood still, and not theirs were put ahead.
    let answers = [0b011, 0b101, 0b110, 0b111];
    for rule in [Rule::Shipped, Rule::OursUntouched] {
        let mut found = Vec::new();
        for (frozen_at, answer) in (1..TTL).flat_map(|at| answers.map(|answer| (at, answer))) {
            for (lasts, renewed) in (1..3 * TTL).flat_map(|lasts| SETS.map(move |set| (lasts, set)))
            {
                let order = EventOrder {
                    frozen_at,
                    lasts,
                    answer,
                    renewed,
                };
                found.extend(has_two_holders(rule, order).then_some(order));
            }
        }
        println!(
            "frozen clients, {rule:?}: two holders in {} orders",
            found.len()
        );
        assert_eq!(
            found.is_empty(),
            rule == Rule::Shipped,
            "{:?}",
            found.first()
        );
    }
}
