//! Which lists a client announces, and which it takes for those of others.

use super::*;
use crate::eligibility::{AnnouncedSettings, ClockGuard};
use crate::protocol::{ClockReading, Drift, Observation, Quorum, QuorumSize, RestartGuard};
use crate::types::{Eviction, NewNodes, Ttl};

/// A client that has not met its three nodes.
pub(in crate::eligibility) fn client_of_three(max_ttl: Ttl, now: Moment) -> EligibilityTracker {
    let quorum = Quorum::new(3, QuorumSize::Majority).unwrap();
    let terms = AnnouncedSettings {
        retention: 0,
        is_read_only: false,
        new_nodes: NewNodes::Free,
    };
    let guard = RestartGuard {
        guarding: GuardMode::On,
        clock_drift_factor: Drift::USUAL.factor,
        eviction: Eviction::Refused,
        max_ttl,
        all_nodes_local: true,
    };
    let clocks = ClockGuard::new(GuardMode::On, Drift::USUAL, guard.max_ttl, quorum, || ());
    let names = ["a", "b", "c"].map(Into::into).to_vec();
    EligibilityTracker::new(names, quorum, terms, guard, now, clocks)
}

/// Observes the node, which has lost its record unless that has this id.
fn observe(roster: &EligibilityTracker, node: usize, id: &str) {
    let reading = ClockReading::at(Moment::default(), 0);
    let known = roster.node_views().swap_remove(node);
    let old = known.as_ref().map(|known| &*known.record);
    let old = old.filter(|record| record.id == id);
    let look = Observation {
        new_id: id.to_owned(),
        ..roster.announcement(NodeId(node), old, reading)
    };
    let seen = NodeView::new(
        NodeRecord::after_observation(old, &look),
        reading,
        look.membership.clone(),
    );
    roster.handle_observed(NodeId(node), seen, &look);
}

/// All nodes are flushed. The client announces `2 of b c x` to the first, and then meets `y` and `z`. The bug: it told
/// the first node that it had left `2 of c x y`, and `2 of b c x` looked like the list of another client.
#[test]
fn a_node_learns_that_the_list_is_left_which_it_was_told() {
    let roster = client_of_three(Ttl::default(), Moment::default());
    let before = [(0, "a"), (1, "b"), (2, "c")];
    let after = [(0, "x"), (0, "x"), (1, "y"), (2, "z"), (0, "x")];
    for (node, id) in before.into_iter().chain(after) {
        observe(&roster, node, id);
    }
    let lists = roster.recorded_memberships(NodeId(0));
    assert!(lists.iter().any(|list| list.list == "2 of b c x"));
    assert!(lists.iter().all(|list| !list.misses_ours), "{lists:#?}");
}

/// The bug: after a `FLUSHALL` on all nodes, "another client uses other nodes" until the list that a client had
/// announced before it knew their new ids was over.
#[test]
fn a_list_without_the_node_is_that_of_its_former_id() {
    let misses = |list: &str| {
        let record = NodeRecord {
            id: "a".to_owned(),
            ..NodeRecord::default()
        };
        let reading = ClockReading::at(Moment::default(), 0);
        let known = NodeView::new(record, reading, "2 of a b c");
        let used = MembershipUsage {
            first: 0,
            last: 0,
            is_left: false,
            progress: ChangeProgress::Begun,
        };
        list_in_use(&list.into(), used, &"2 of a b c".into(), &known).misses_ours
    };
    assert!(misses("2 of a x y"), "a client with other nodes");
    assert!(!misses("2 of x y z"));
}
