//! A model of a client whose virtual machine is frozen by its host. The client's clock stops while
//! its lease expires, and only the nodes' clocks can reveal that.
//!
//! The search tries every combination of the following, in steps of one second:
//!
//! - when the client is frozen, and for how long;
//! - which nodes reply afterwards;
//! - which nodes renewed the lease just before the freeze;
//! - whether the client reads those renewal replies only after the freeze.
//!
//! Another client acquires the lock as soon as it can.
//!
//! The model guards against this bug: a frozen client does not learn that its lease is over if the
//! nodes' clock rates differ by a thousandth, or if one node does not reply.

use std::sync::Arc;
use std::time::Duration;

use crate::types::{Moment, NodeId, Ttl};
use crate::{
    ClockReading, Drift, EligibilitySettings, EligibilityState, FenceProposal, LeaseState, Quorum,
    RaiseOutcome, Vote,
};

const NODES: usize = 3;
const ALL_NODE_SETS: [u8; 1 << NODES] = [0, 1, 2, 3, 4, 5, 6, 7];
/// The TTL of the lease, in seconds.
const TTL: u64 = 8;
/// The node timeout, in seconds.
const NODE_TIMEOUT: u64 = 1;
/// The drift allowance for clocks that run at the same rate and are read with microsecond
/// precision.
const MINIMAL_DRIFT: Drift = Drift {
    floor: Duration::from_millis(1),
    ..Drift::NONE
};

#[derive(Clone, Copy, Debug, PartialEq)]
enum Rule {
    Shipped,
    /// Wrong: a clock jump does not shorten the client's own leases.
    OwnLeaseNotShortened,
}

/// One ordering of events. Times are in seconds, and sets of nodes are bit sets.
#[derive(Clone, Copy, Debug)]
struct EventOrder {
    frozen_at: u64,
    frozen_for: u64,
    /// The nodes whose clocks the client reads when it resumes.
    replying: u8,
    /// The nodes that renewed the lease just before the freeze.
    renewed: u8,
}

fn moment_at(second: u64) -> Moment {
    Moment::from_nanos(0) + Duration::from_secs(100 + second)
}

fn nodes_in(set: u8) -> impl Iterator<Item = usize> {
    (0..NODES).filter(move |node| set >> node & 1 == 1)
}

/// Whether both clients hold the lock at the same time, more than one node timeout after the frozen
/// client has resumed.
fn has_two_holders(rule: Rule, order: EventOrder) -> bool {
    let EventOrder {
        frozen_at,
        frozen_for: lasts,
        replying: answer,
        renewed,
    } = order;
    let quorum = Quorum::majority(NODES);
    let ttl = Ttl::from_millis(TTL * 1000);
    let settings = EligibilitySettings {
        drift: MINIMAL_DRIFT,
        ..EligibilitySettings::usual(quorum, ttl)
    };
    let mut machine = EligibilityState::new(settings, moment_at(0));
    let mut read = |lease: &mut LeaseState, node: usize, client_time: u64, node_time: u64| {
        let reading = ClockReading::at(moment_at(client_time), (1000 + node_time) * 1_000_000);
        let _ = machine.handle_clock_reading(NodeId(node), reading);
        if rule != Rule::OwnLeaseNotShortened {
            lease.handle_clock_jumps(Arc::clone(machine.snapshot().clock_jumps()));
        }
    };
    let mut lease =
        LeaseState::exact(quorum, ttl, FenceProposal::Off, moment_at(0)).with_drift(MINIMAL_DRIFT);
    for node in 0..NODES {
        read(&mut lease, node, 0, 0);
        lease.handle_acquire_reply(
            NodeId(node),
            Vote::Granted,
            RaiseOutcome::NoToken,
            moment_at(0),
        );
    }
    let mut expiries = [TTL; NODES];
    nodes_in(renewed).for_each(|node| expiries[node] += frozen_at);
    expiries.sort_unstable();
    let taken_at = expiries[quorum.smallest_quorum_size() - 1];
    let resumes_at = frozen_at + lasts;
    for now in resumes_at..resumes_at + 2 * TTL {
        let client_time = now - lasts;
        if now == resumes_at {
            nodes_in(answer).for_each(|node| read(&mut lease, node, client_time, now));
        }
        if now == resumes_at + NODE_TIMEOUT {
            for node in nodes_in(renewed) {
                lease.handle_extended(
                    NodeId(node),
                    moment_at(frozen_at),
                    ttl,
                    Vote::Granted,
                    moment_at(client_time),
                );
            }
        }
        if now > resumes_at + NODE_TIMEOUT
            && taken_at <= now
            && lease.deadline(moment_at(client_time)).is_some()
        {
            return true;
        }
    }
    false
}

#[test]
fn shortening_the_lease_of_a_frozen_client_prevents_two_holders() {
    // At least two nodes must reply. With fewer replies, the client cannot tell a pause of its own
    // clock from a forward jump of a node's clock.
    let answers = [0b011, 0b101, 0b110, 0b111];
    for rule in [Rule::Shipped, Rule::OwnLeaseNotShortened] {
        let mut found = Vec::new();
        for (frozen_at, answer) in (1..TTL).flat_map(|at| answers.map(|answer| (at, answer))) {
            for (lasts, renewed) in
                (1..3 * TTL).flat_map(|lasts| ALL_NODE_SETS.map(move |set| (lasts, set)))
            {
                let order = EventOrder {
                    frozen_at,
                    frozen_for: lasts,
                    replying: answer,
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
