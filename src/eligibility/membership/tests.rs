//! Which lists a client announces, and which it takes for those of others.

use super::*;
use crate::eligibility::{AnnouncedSettings, ClockGuard};
use crate::protocol::{ClockReading, Drift, Observation, Quorum, QuorumSize, RestartGuard};
use crate::types::{Eviction, NewNodeAssumption, Ttl, saturating_micros};

/// A client that has not met its three nodes.
pub(in crate::eligibility) fn client_of_three(max_ttl: Ttl, now: Moment) -> EligibilityTracker {
    client_of(&["a", "b", "c"], max_ttl, now)
}

fn client_of(names: &[&str], max_ttl: Ttl, now: Moment) -> EligibilityTracker {
    let quorum = Quorum::new(names.len(), QuorumSize::Majority).unwrap();
    let terms = AnnouncedSettings {
        retention: 0,
        is_read_only: false,
        new_nodes: NewNodeAssumption::HoldNoLocks,
    };
    let guard = RestartGuard {
        guarding: GuardMode::On,
        clock_drift_factor: Drift::USUAL.factor,
        eviction: Eviction::Refused,
        max_ttl,
        all_nodes_local: true,
    };
    let clocks = ClockGuard::new(GuardMode::On, Drift::USUAL, guard.max_ttl, quorum, || ());
    let names = names.iter().map(|name| (*name).into()).collect();
    EligibilityTracker::new(names, quorum, terms, guard, now, clocks)
}

/// Observes the node, which has lost its record unless that has this id.
fn observe(tracker: &EligibilityTracker, node: usize, id: &str) {
    observe_at(tracker, node, id, 0);
}

/// Returns a reading at which both our clock and the node's clock show `seconds`.
fn reading_at(seconds: u64) -> ClockReading {
    let elapsed = Duration::from_secs(seconds);
    ClockReading::at(Moment::default() + elapsed, saturating_micros(elapsed))
}

fn observe_at(tracker: &EligibilityTracker, node: usize, id: &str, seconds: u64) {
    let reading = reading_at(seconds);
    let known = tracker.node_views().swap_remove(node);
    let old = known.as_ref().map(|known| &*known.record);
    let old = old.filter(|record| record.id == id);
    let observation = Observation {
        now: reading.clock,
        new_id: id.to_owned(),
        ..tracker.prepare_observation(NodeId(node), old, reading, Duration::MAX)
    };
    let seen = NodeView::new(
        NodeRecord::after_observation(old, &observation),
        reading,
        observation.membership.clone(),
    );
    tracker.handle_observed(NodeId(node), seen, &observation);
}

/// All nodes are flushed. The client announces `2 of b c x` to the first, and then meets `y` and
/// `z`. The bug: it told the first node that it had left `2 of c x y`, and `2 of b c x` looked like
/// the list of another client.
#[test]
fn a_node_learns_that_the_list_is_left_which_it_was_told() {
    let tracker = client_of_three(Ttl::default(), Moment::default());
    let before = [(0, "a"), (1, "b"), (2, "c")];
    let after = [(0, "x"), (0, "x"), (1, "y"), (2, "z"), (0, "x")];
    for (node, id) in before.into_iter().chain(after) {
        observe(&tracker, node, id);
    }
    let lists = tracker.recorded_memberships(NodeId(0));
    assert!(lists.iter().any(|list| list.list == "2 of b c x"));
    assert!(lists.iter().all(|list| !list.misses_ours), "{lists:#?}");
}

/// The bug: after a `FLUSHALL` on all nodes, "another client uses other nodes" until the list that
/// a client had announced before it knew their new ids was over.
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
            first_announced: 0,
            last_announced: 0,
            was_left_by_client: false,
            progress: ChangeProgress::Begun,
        };
        describe_membership(&list.into(), used, &"2 of a b c".into(), &known).misses_ours
    };
    assert!(misses("2 of a x y"), "a client with other nodes");
    assert!(!misses("2 of x y z"));
}

/// Node `a` was down for 100 s and has kept its data. The clients of `2 of a b c` may hold locks on
/// `b` and `c`, and need a moment to reconnect.
#[test]
fn a_subset_that_reaches_a_restarted_node_first_is_excluded() {
    let ttl = Ttl::from_millis(20_000);
    let service = client_of_three(ttl, Moment::default());
    for (node, id) in [(0, "a"), (1, "b"), (2, "c"), (0, "a")] {
        observe(&service, node, id);
    }
    let record = service.node_views().swap_remove(0).unwrap().record;
    let is_excluded = |uptime| {
        let reading = reading_at(100);
        let mistaken = client_of(&["a"], ttl, reading.sent);
        let view = NodeView::new((*record).clone(), reading, Membership::default());
        mistaken.handle_observed(NodeId(0), view, &Observation::default());
        let uptime = Duration::from_secs(uptime);
        let observation = mistaken.prepare_observation(NodeId(0), Some(&record), reading, uptime);
        observation.is_excluded
    };
    assert!(is_excluded(1));
    assert!(!is_excluded(10), "the other clients had time to reconnect");
}

/// Otherwise a later list, which learns its age from its other nodes, would take priority.
#[test]
fn a_single_node_that_lost_its_data_learns_the_age_of_the_list() {
    let mut client = client_of(&["a"], Ttl::from_millis(20_000), Moment::default());
    client.settings.new_nodes = NewNodeAssumption::Unknown;
    for seconds in (0..=100).step_by(2) {
        observe_at(&client, 0, if seconds < 98 { "a" } else { "x" }, seconds);
    }
    let lists = client.recorded_memberships(NodeId(0));
    let ours = lists.iter().find(|list| list.list == "1 of x").unwrap();
    assert!(ours.begun > Duration::from_secs(90), "{lists:#?}");
}
