use super::*;
use crate::QuorumSize;

const TTL_MS: u64 = 12_000;

fn at(ms: u64) -> Moment {
    Moment::from_nanos(ms * 1_000_000)
}

fn nodes<const N: usize>(nodes: [usize; N]) -> NodeSet {
    nodes.into_iter().map(NodeId).collect()
}

/// The lease was acquired at 0 and is first due at `2_000 + 2_000 * spread` ms.
fn renewal(spread: f64) -> RenewalState {
    RenewalState::new(Ttl::from_millis(TTL_MS), at(0), spread)
}

/// One of five nodes answers.
fn answer(renewal: &mut RenewalState, node: usize, sent_at: Moment, vote: Vote) -> NodeSet {
    let quorum = Quorum::new(5, QuorumSize::Majority).unwrap();
    renewal.handle_reply(NodeId(node), sent_at, vote, quorum)
}

/// Asks all nodes that are due.
fn ask(renewal: &mut RenewalState, now: Moment) -> NodeSet {
    renewal.nodes_to_renew(NodeSet::first_n(5), now)
}

#[test]
fn renewals_are_staggered_within_a_third_of_the_ttl() {
    for (spread, due) in [(0.0, 2_000), (0.5, 3_000), (1.0, 4_000)] {
        let next = renewal(spread).next_check();
        assert!(next <= at(due) && at(due - 16) < next, "{next:?}");
    }
}

/// The bug: a lease of ten minutes was renewed after three. By then two of three nodes that had
/// lost their data voted again, and let a second holder in.
#[test]
fn a_lease_with_a_ttl_of_a_day_is_renewed_at_least_every_seven_seconds() {
    let quorum = Quorum::new(3, QuorumSize::Majority).unwrap();
    let day = Ttl::from_duration(Duration::from_hours(24));
    let mut renewal = RenewalState::new(day, at(0), 1.0);
    let first = renewal.next_check();
    assert!(first <= at(6_667), "{first:?}");
    renewal.nodes_to_renew(NodeSet::first_n(3), first);
    for node in 0..2 {
        renewal.handle_reply(NodeId(node), first, Vote::Granted, quorum);
    }
    let next = first.until(renewal.next_check());
    assert!(next <= Duration::from_millis(6_667), "{next:?}");
}

#[test]
fn no_renewal_is_sent_before_it_is_due() {
    assert_eq!(ask(&mut renewal(1.0), at(3_900)), NodeSet::EMPTY);
    assert_eq!(ask(&mut renewal(1.0), at(4_000)), nodes([0, 1, 2, 3, 4]));
}

#[test]
fn a_renewal_is_overdue_after_half_a_ttl_until_a_quorum_grants_it() {
    let mut renewal = renewal(1.0);
    assert!(!renewal.is_overdue(at(5_900)));
    assert!(renewal.is_overdue(at(6_001)));
    ask(&mut renewal, at(4_000));
    assert!(!renewal.is_overdue(at(6_000)), "it was asked in time");
    assert!(renewal.is_overdue(at(6_001)), "nobody has answered");
    let all = nodes([0, 1, 2, 3, 4]);
    assert_eq!(renewal.nodes_to_renew_on_takeover(all, at(6_001)), all);
    for node in 0..3 {
        answer(&mut renewal, node, at(6_001), Vote::Granted);
    }
    assert!(!renewal.is_overdue(at(9_900)));
    assert_eq!(
        renewal.nodes_to_renew_on_takeover(all, at(6_002)),
        NodeSet::EMPTY
    );
}

#[test]
fn the_next_renewal_is_due_one_period_after_a_quorum_has_renewed() {
    let mut renewal = renewal(1.0);
    ask(&mut renewal, at(4_000));
    for node in 0..3 {
        assert_eq!(
            answer(&mut renewal, node, at(4_000), Vote::Granted),
            NodeSet::EMPTY
        );
    }
    let next = renewal.next_check();
    assert!(next <= at(8_000) && at(7_984) <= next, "{next:?}");
    assert_eq!(ask(&mut renewal, at(7_900)), NodeSet::EMPTY);
    assert_eq!(
        ask(&mut renewal, next),
        nodes([0, 1, 2]),
        "3 and 4 have not answered the first cycle yet"
    );
}

#[test]
fn a_hung_node_has_at_most_one_pending_renewal() {
    let mut renewal = renewal(1.0);
    ask(&mut renewal, at(4_000));
    assert_eq!(ask(&mut renewal, at(4_500)), NodeSet::EMPTY);
    answer(&mut renewal, 4, at(4_000), Vote::Unknown);
    assert_eq!(
        ask(&mut renewal, at(5_000)),
        nodes([4]),
        "the others are not asked twice"
    );
}

#[test]
fn keys_are_restored_only_after_a_quorum_has_renewed() {
    let mut renewal = renewal(1.0);
    ask(&mut renewal, at(4_000));
    let mut answer = |node, vote| answer(&mut renewal, node, at(4_000), vote);
    assert_eq!(answer(0, Vote::Denied), NodeSet::EMPTY);
    assert_eq!(answer(1, Vote::Granted), NodeSet::EMPTY);
    assert_eq!(answer(2, Vote::Granted), NodeSet::EMPTY);
    assert_eq!(answer(3, Vote::Granted), nodes([0]), "the third of five");
    assert_eq!(
        answer(4, Vote::Denied),
        nodes([4]),
        "late, in the same cycle"
    );
}

#[test]
fn a_minority_of_renewals_restores_no_key() {
    let mut renewal = renewal(1.0);
    ask(&mut renewal, at(4_000));
    for (node, vote) in [
        Vote::Granted,
        Vote::Granted,
        Vote::Denied,
        Vote::Unknown,
        Vote::Denied,
    ]
    .into_iter()
    .enumerate()
    {
        assert_eq!(answer(&mut renewal, node, at(4_000), vote), NodeSet::EMPTY);
    }
    assert_eq!(
        ask(&mut renewal, at(4_500)),
        nodes([3]),
        "who denied has lost the key for good"
    );
}

#[test]
fn a_grant_from_an_earlier_cycle_does_not_count() {
    let mut renewal = renewal(1.0);
    ask(&mut renewal, at(4_000));
    for node in 0..3 {
        answer(&mut renewal, node, at(4_000), Vote::Granted);
    }
    ask(&mut renewal, at(8_000));
    for node in 0..2 {
        answer(&mut renewal, node, at(8_000), Vote::Granted);
    }
    assert_eq!(
        answer(&mut renewal, 3, at(4_000), Vote::Granted),
        NodeSet::EMPTY
    );
    assert_eq!(
        ask(&mut renewal, at(8_100)),
        nodes([3]),
        "not won: it is asked in this cycle, too"
    );
}

#[test]
fn consecutive_leases_are_staggered_evenly() {
    for start in [0.0, 0.25, 0.5, 0.75] {
        let fractions = (0..100).map(stagger_fraction);
        let in_quarter = fractions.filter(|fraction| (start..start + 0.25).contains(fraction));
        assert!((23..=27).contains(&in_quarter.count()), "{start}");
    }
}

#[test]
fn a_renewal_is_retried_after_a_twentieth_of_the_ttl_or_at_most_500_ms() {
    for (ttl, interval) in [(1_000, 50), (60_000, 500)] {
        let mut renewal = RenewalState::new(Ttl::from_millis(ttl), at(0), 1.0);
        let due = renewal.next_check();
        ask(&mut renewal, due);
        assert_eq!(renewal.next_check(), due + Duration::from_millis(interval));
    }
}

/// Nodes that reply after a second must get neither more retries nor the watchdog's renewals.
#[test]
fn a_shorter_period_moves_only_the_regular_cycles() {
    let period = Duration::from_millis(800);
    let mut renewal = RenewalState::with_period_max(Ttl::from_millis(TTL_MS), period, at(0), 1.0);
    assert_eq!(renewal.next_check(), at(800));
    ask(&mut renewal, at(800));
    assert_eq!(renewal.next_check(), at(1_300));
    assert!(!renewal.is_overdue(at(2_800)));
    assert!(renewal.is_overdue(at(2_801)));
    for node in 0..3 {
        answer(&mut renewal, node, at(800), Vote::Granted);
    }
    assert_eq!(renewal.next_check(), at(1_600));
}

/// The period is 40 ms, so the grid step is 5 ms. Without the grid, the renewal is due at 43 ms.
#[test]
fn the_renewal_of_a_short_lease_is_rounded_down_to_an_eighth_of_its_period() {
    let renewal = RenewalState::new(Ttl::from_millis(120), at(3), 1.0);
    assert_eq!(renewal.next_check(), at(40));
}

/// A node without our keys returns at `now`. The regular cycle is due at 4,000 ms.
fn in_extra_cycle(now: Moment) -> RenewalState {
    let mut renewal = renewal(1.0);
    renewal.handle_node_returned(now, now, now);
    assert_eq!(renewal.next_check(), now);
    assert_eq!(ask(&mut renewal, now), NodeSet::first_n(5));
    renewal
}

/// The first three nodes grant. Returns the nodes that get a restore after the third grant.
fn confirm(renewal: &mut RenewalState, sent_at: Moment) -> NodeSet {
    for node in 0..2 {
        assert!(answer(renewal, node, sent_at, Vote::Granted).is_empty());
    }
    answer(renewal, 2, sent_at, Vote::Granted)
}

#[test]
fn an_extra_cycle_restores_the_key_and_leaves_the_regular_cycle_in_place() {
    let mut renewal = in_extra_cycle(at(1_000));
    assert!(answer(&mut renewal, 4, at(1_000), Vote::Denied).is_empty());
    assert_eq!(confirm(&mut renewal, at(1_000)), nodes([4]));
    assert_eq!(renewal.next_check(), at(4_000));
}

#[test]
fn keys_that_last_until_the_next_cycle_is_overdue_need_no_extra_cycle() {
    for (kept_until, due) in [(5_999, 1_000), (6_000, 4_000)] {
        let mut renewal = renewal(1.0);
        renewal.handle_node_returned(at(1_000), at(kept_until), at(1_000));
        assert_eq!(renewal.next_check(), at(due));
    }
}

#[test]
fn a_cycle_that_began_after_the_return_needs_no_extra_cycle() {
    for (returned_at, due) in [(3_999, 8_000), (4_000, 4_100)] {
        let mut renewal = renewal(1.0);
        ask(&mut renewal, at(4_000));
        confirm(&mut renewal, at(4_000));
        renewal.handle_node_returned(at(returned_at), at(0), at(4_100));
        assert_eq!(renewal.next_check(), at(due));
    }
}

#[test]
fn a_returned_node_joins_the_cycle_in_progress_at_once() {
    let mut renewal = renewal(1.0);
    renewal.nodes_to_renew(nodes([0, 1, 2, 3]), at(4_000));
    renewal.handle_node_returned(at(4_010), at(0), at(4_010));
    assert_eq!(renewal.next_check(), at(4_010));
    assert_eq!(ask(&mut renewal, at(4_010)), nodes([4]));
    confirm(&mut renewal, at(4_000));
    assert_eq!(renewal.next_check(), at(8_000));
}

#[test]
fn a_denial_from_an_earlier_cycle_causes_a_restore_after_the_current_quorum() {
    let mut renewal = in_extra_cycle(at(3_990));
    confirm(&mut renewal, at(3_990));
    assert_eq!(ask(&mut renewal, at(4_000)), nodes([0, 1, 2]));
    assert!(answer(&mut renewal, 3, at(3_990), Vote::Denied).is_empty());
    assert_eq!(confirm(&mut renewal, at(4_000)), nodes([3]));
    assert_eq!(answer(&mut renewal, 4, at(3_990), Vote::Denied), nodes([4]));
}

#[test]
fn an_extra_cycle_without_a_quorum_starts_no_takeover_and_yields_to_the_regular_cycle() {
    let mut renewal = in_extra_cycle(at(1_000));
    answer(&mut renewal, 0, at(1_000), Vote::Granted);
    let all = NodeSet::first_n(5);
    assert!(!renewal.is_overdue(at(3_999)));
    assert!(
        renewal
            .nodes_to_renew_on_takeover(all, at(3_999))
            .is_empty()
    );
    assert_eq!(ask(&mut renewal, at(3_999)), NodeSet::EMPTY);
    assert_eq!(ask(&mut renewal, at(4_000)), nodes([0]));
}

#[test]
fn a_renewal_is_pending_until_a_quorum_has_granted_it() {
    let mut renewal = in_extra_cycle(at(1_000));
    assert!(renewal.is_pending());
    confirm(&mut renewal, at(1_000));
    assert!(!renewal.is_pending());
}

#[test]
fn an_extra_cycle_is_not_retried() {
    for (sent, next) in [(1_000, 4_000), (3_900, 4_400)] {
        let mut renewal = in_extra_cycle(at(sent));
        for node in 0..5 {
            answer(&mut renewal, node, at(sent), Vote::Unknown);
        }
        assert!(!renewal.is_pending());
        assert_eq!(ask(&mut renewal, at(3_999)), NodeSet::EMPTY);
        assert_eq!(renewal.next_check(), at(next));
    }
}

#[test]
fn a_node_that_is_a_period_behind_gets_no_restore() {
    let mut renewal = renewal(1.0);
    for start in [at(4_000), at(8_000)] {
        ask(&mut renewal, start);
        confirm(&mut renewal, start);
    }
    assert!(answer(&mut renewal, 4, at(4_000), Vote::Denied).is_empty());
}
