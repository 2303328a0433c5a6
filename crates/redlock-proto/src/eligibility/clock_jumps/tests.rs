use super::*;
use crate::QuorumSize;

const SECOND: Duration = Duration::from_secs(1);

fn at(second: u64) -> Moment {
    Moment::from_nanos(second * 1_000_000_000)
}

fn read(jumps: &mut ClockJumps, node: usize, second: u64, by: u64) -> bool {
    let reading = ClockReading {
        sent: at(second),
        received: at(second),
        clock: 0,
    };
    jumps.record_jump(NodeId(node), reading, SECOND * u32::try_from(by).unwrap())
}

fn empty_log(nodes: usize) -> ClockJumps {
    ClockJumps::new(
        Quorum::new(nodes, QuorumSize::Majority).unwrap(),
        Duration::ZERO,
        SECOND * 20,
    )
}

/// The delay of the node's grant at 12 s, and the time at which delays end.
fn delay(jumps: &ClockJumps, node: usize) -> Option<(Duration, Moment)> {
    jumps
        .grant_delay(NodeId(node), at(12))
        .map(|delay| (at(12).until(delay.counts_from), delay.ends_at))
}

#[test]
fn an_equal_jump_on_a_majority_of_nodes_delays_grants_only_briefly() {
    let mut jumps = empty_log(3);
    assert!(read(&mut jumps, 0, 10, 3), "all are to be read");
    assert_eq!(
        delay(&jumps, 0),
        Some((SECOND * 3, at(30))),
        "its clock may have been put ahead"
    );
    assert!(
        read(&mut jumps, 1, 10, 3),
        "and again: one that was read in between may have gained since"
    );
    // Node 2 is down.
    assert_eq!(delay(&jumps, 0), Some((SECOND * 3, at(16))));
    assert_eq!(jumps.grant_delay(NodeId(0), at(16)), None);
    assert_eq!(delay(&jumps, 2), None);
}

/// The bug: after a pause of the client's machine, a lease seemed valid if one node was silent and
/// another had renewed it.
#[test]
fn a_jump_seen_on_a_majority_of_nodes_is_also_assumed_for_silent_nodes() {
    let mut jumps = empty_log(3);
    read(&mut jumps, 0, 10, 3);
    let since =
        |jumps: &ClockJumps| [0, 1, 2].map(|node| jumps.max_jump_since(NodeId(node), at(5)));
    assert_eq!(since(&jumps), [SECOND * 3, Duration::ZERO, Duration::ZERO]);
    read(&mut jumps, 1, 10, 4);
    assert_eq!(since(&jumps), [SECOND * 3, SECOND * 4, SECOND * 3]);
    assert_eq!(jumps.max_jump_since(NodeId(2), at(11)), Duration::ZERO);
}

/// The bug: a delayed reply made a lease end too late by the length of the delay.
#[test]
fn the_maximum_jump_includes_the_round_trip_of_its_clock_reading() {
    let mut jumps = empty_log(1);
    let reading = ClockReading {
        sent: at(10),
        received: at(12),
        clock: 0,
    };
    jumps.record_jump(NodeId(0), reading, SECOND * 3);
    assert_eq!(jumps.max_jump_since(NodeId(0), at(5)), SECOND * 5);
    assert_eq!(jumps.max_jump_since(NodeId(0), at(13)), Duration::ZERO);
}

/// The bug: the second jump replaced the first. The lease then outlasted its keys, and another
/// client acquired the lock.
#[test]
fn jumps_since_a_given_time_are_summed_and_very_old_ones_are_dropped() {
    let mut jumps = empty_log(1);
    for second in [10, 100, 200, 2_000] {
        read(&mut jumps, 0, second, 3);
    }
    for (taken, gained) in [(5, 12), (250, 3), (2_100, 0)] {
        assert_eq!(
            jumps.max_jump_since(NodeId(0), at(taken)),
            SECOND * gained,
            "{taken}"
        );
    }
    read(&mut jumps, 0, 200_000, 3);
    assert_eq!(jumps.jumps.len(), 1, "no lease is as old");
}

#[test]
fn a_minority_clock_jump_delays_grants_until_earlier_leases_expire() {
    let mut jumps = empty_log(5);
    for node in 0..5 {
        read(&mut jumps, node, 10, if node < 2 { 9 } else { 1 });
    }
    assert_eq!(delay(&jumps, 1), Some((SECOND * 8, at(30))));
    assert_eq!(
        jumps.grant_delay(NodeId(1), at(17)).unwrap().counts_from,
        at(25),
        "by what it gained alone"
    );
    assert_eq!(jumps.grant_delay(NodeId(2), at(17)), None);
}

#[test]
fn a_jump_found_in_recorded_offsets_delays_only_that_nodes_grants_for_a_limited_time() {
    let ahead = vec![(NodeId(1), SECOND * 3, at(25))];
    let jumps = empty_log(3).with_recorded_offsets(SECOND * 20, ahead, at(10));
    let jumps = jumps.unwrap();
    assert_eq!(delay(&jumps, 1), Some((SECOND * 3, at(25))));
    assert_eq!(delay(&jumps, 0), None);
    assert_eq!(jumps.grant_delay(NodeId(1), at(25)), None);
    assert!(jumps.has_recent_jump(at(29)) && !jumps.has_recent_jump(at(30)));
}

#[test]
fn old_jumps_of_one_period_are_merged_at_the_time_of_the_latest() {
    let mut jumps = empty_log(1);
    for second in [10, 100, 200, 300, 310] {
        read(&mut jumps, 0, second, 3);
    }
    assert_eq!(jumps.jumps.len(), 3, "the last two are recent");
    assert_eq!(jumps.max_jump_since(NodeId(0), at(150)), SECOND * 15);
    assert_eq!(jumps.max_jump_since(NodeId(0), at(250)), SECOND * 6);
}

#[test]
fn only_a_jump_beyond_normal_drift_triggers_reading_all_clocks() {
    let mut jumps = ClockJumps::new(Quorum::majority(3), SECOND, SECOND * 20);
    assert!(!read(&mut jumps, 0, 10, 1));
    assert!(read(&mut jumps, 1, 10, 2));
}

/// A stopped clock shows the same time before and after the stop.
#[test]
fn a_jump_shortens_a_lease_that_was_requested_when_the_jump_was_noticed() {
    let mut jumps = empty_log(1);
    read(&mut jumps, 0, 10, 3);
    assert_eq!(jumps.max_jump_since(NodeId(0), at(10)), SECOND * 3);
}

#[test]
fn a_jump_of_one_clock_affects_neither_leases_nor_grants_of_another_node() {
    let mut jumps = empty_log(3);
    let reading = ClockReading {
        sent: at(1),
        received: at(2),
        clock: 0,
    };
    jumps.record_jump(NodeId(0), reading, SECOND * 3);
    assert_eq!(jumps.max_jump_since(NodeId(1), at(0)), Duration::ZERO);
    assert_eq!(jumps.grant_delay(NodeId(1), at(2)), None);
}

#[test]
fn grants_are_delayed_for_as_long_as_the_longest_announced_lease() {
    let mut jumps = empty_log(3);
    read(&mut jumps, 0, 10, 3);
    let jumps = jumps.with_recorded_offsets(SECOND * 60, Vec::new(), at(11));
    assert_eq!(delay(&jumps.unwrap(), 0), Some((SECOND * 3, at(70))));
}

#[test]
fn only_a_jump_beyond_normal_drift_delays_grants_after_all_clients_have_noticed_it() {
    for (by, is_delayed) in [(1, false), (2, true)] {
        let mut jumps = ClockJumps::new(Quorum::majority(3), SECOND, SECOND * 20);
        read(&mut jumps, 0, 10, by);
        assert_eq!(jumps.grant_delay(NodeId(0), at(17)).is_some(), is_delayed);
    }
}

/// A lease that was renewed at 105 s is shortened by the first jump only once that is merged.
#[test]
fn jumps_are_not_merged_for_twice_the_longest_lease() {
    for (last, gained) in [(150, 6), (151, 9)] {
        let mut jumps = empty_log(1);
        for second in [100, 110, last] {
            read(&mut jumps, 0, second, 3);
        }
        assert_eq!(jumps.max_jump_since(NodeId(0), at(105)), SECOND * gained);
    }
}

#[test]
fn old_jumps_of_different_nodes_are_not_merged() {
    let mut jumps = empty_log(5);
    for (node, second) in [(0, 10), (1, 20), (0, 100)] {
        read(&mut jumps, node, second, 3);
    }
    let since = [0, 1].map(|node| jumps.max_jump_since(NodeId(node), at(5)));
    assert_eq!(since, [SECOND * 6, SECOND * 3]);
}

#[test]
fn a_jump_is_kept_for_the_longest_possible_lease() {
    let day = LONGEST_LEASE.as_secs();
    for (later, gained) in [(day, 6), (day + 1, 3)] {
        let mut jumps = empty_log(1);
        read(&mut jumps, 0, 10, 3);
        read(&mut jumps, 0, 10 + later, 3);
        assert_eq!(jumps.max_jump_since(NodeId(0), at(5)), SECOND * gained);
    }
}
