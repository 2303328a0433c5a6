use std::collections::BTreeMap;

use super::super::clock_history::DriftAllowance;
use super::super::clock_offsets::jump_against_peers;
use super::super::node_record::{AnnouncementTimes, KnownPeer};
use super::*;
use crate::{ClockOffset, Drift, Quorum, observation_interval};

/// Helpers shared by all tests of this crate.
impl NodeView {
    /// The state of a client that has announced `announced` at this clock reading.
    pub(crate) fn new(
        record: NodeRecord,
        reading: ClockReading,
        announced: impl Into<Membership>,
    ) -> Self {
        Self {
            record: record.into(),
            persistence: Some(Persistence::Durable),
            reading,
            uptime: None,
            is_up: true,
            announced_membership: announced.into(),
            is_excluded: false,
            replaced_at: None,
            was_flushed: false,
            backdated_by: Duration::ZERO,
            is_flush_harmless: false,
        }
    }
}

/// The guard of a client with leases of 20 s.
const GUARD: RestartGuard = RestartGuard {
    guarding: GuardMode::On,
    clock_drift_factor: 0.1,
    eviction: Eviction::Refused,
    max_ttl: Ttl::from_millis(20_000),
    all_nodes_local: true,
};

fn at(seconds: u64) -> Moment {
    Moment::from_nanos(seconds * 1_000_000_000)
}

/// The nodes' clock reading at this client time. The nodes are 500 s ahead.
fn clock(seconds: u64) -> u64 {
    (seconds + 500) * 1_000_000
}

fn used(first: u64, last: u64) -> MembershipUsage {
    MembershipUsage {
        first_announced: clock(first),
        last_announced: clock(last),
        was_left_by_client: false,
        progress: ChangeProgress::Begun,
    }
}

fn announcement_times(first: u64, last: u64) -> AnnouncementTimes {
    let MembershipUsage {
        first_announced: first,
        last_announced: last,
        ..
    } = used(first, last);
    AnnouncementTimes { first, last }
}

/// A node that was observed at 100 s of our clock, whose state is intact since `intact_since`, and
/// to which leases of 20 s were announced long ago.
fn node(id: &str, intact_since: u64) -> NodeView {
    let record = NodeRecord {
        id: id.into(),
        intact_since: clock(intact_since),
        announced_ttls: BTreeMap::from([(20_000, announcement_times(0, 100))]),
        memberships: BTreeMap::from([("2 of a b c".into(), used(0, 100))]),
        ..NodeRecord::default()
    };
    let reading = ClockReading::at(at(100), clock(100));
    NodeView::new(record, reading, "2 of a b c")
}

/// When the quarantine of node 0 ends for grants, in seconds, and its cause, judged after `change`.
fn judged_by(
    guard: RestartGuard,
    change: impl FnOnce(&mut [NodeView; 3]),
) -> Option<(u64, QuarantineCause)> {
    let mut known = ["a", "b", "c"].map(|id| node(id, 0));
    change(&mut known);
    let eligibility = guard.eligibility(0, &known.map(Some), VotePurpose::Grant);
    let Quarantine { until, cause, .. } = eligibility.quarantine?;
    Some((at(0).until(until).as_secs(), cause))
}

/// The same if it has not ended at 100 s.
fn judged(change: impl FnOnce(&mut [NodeView; 3])) -> Option<(u64, QuarantineCause)> {
    judged_by(GUARD, change).filter(|(until, _)| *until > 100)
}

fn until(change: impl FnOnce(&mut [NodeView; 3])) -> Option<u64> {
    judged(change).map(|(until, _)| until)
}

#[test]
fn quarantine_lasts_for_max_ttl_plus_drift_and_margin() {
    // The span is 20 s, a tenth of that, and 2 s.
    let young = judged(|known| known[0] = node("a", 90));
    assert_eq!(young, Some((114, QuarantineCause::NewOrWiped)));
    let declared = judged(|known| {
        known[0] = node("a", 90);
        known[0].record_mut().is_declared_new = true;
    });
    assert_eq!(declared, None);
    let off = RestartGuard {
        guarding: GuardMode::Off,
        ..GUARD
    };
    assert_eq!(judged_by(off, |_| ()), None);
}

/// A new user starts servers on this machine, and a client some seconds later.
#[test]
fn quarantine_of_an_unused_node_counts_from_its_start_only_if_all_nodes_are_local() {
    for (are_here, until) in [(true, 114), (false, 123)] {
        let guard = RestartGuard {
            all_nodes_local: are_here,
            ..GUARD
        };
        let new = judged_by(guard, |known| {
            *known = ["a", "b", "c"].map(|id| node(id, 99));
            known[0].record_mut().unused_since = Some(clock(90));
        });
        assert_eq!(new, Some((until, QuarantineCause::NewOrWiped)));
    }
}

/// A lock is granted at 90.2 s, and the node restarts empty at 90.9 s. At 91 s, it reports an uptime
/// of one second. The bug: the state loss was dated 90 s, so the holder's grant seemed to follow it,
/// and the next denial erased that grant.
#[test]
fn state_loss_of_an_unused_node_is_never_dated_before_its_start() {
    for (observed, lost_at) in [(90, 90), (91, 91), (99, 91)] {
        let mut known = ["a", "b", "c"].map(|id| node(id, observed));
        known[0].record_mut().unused_since = Some(clock(90));
        let eligibility = GUARD.eligibility(0, &known.map(Some), VotePurpose::Grant);
        let quarantine = eligibility.quarantine.unwrap();
        assert_eq!(quarantine.state_lost_at, at(lost_at), "at {observed} s");
        assert_eq!(quarantine.until, at(114), "at {observed} s");
    }
}

#[test]
fn quarantine_uses_the_longest_ttl_on_any_node_unless_announced_after_the_state_loss() {
    for (first, end) in [(92, 90 + 68), (93, 114)] {
        let longer = until(|known| {
            known[0] = node("a", 90);
            let announced = &mut known[2].record_mut().announced_ttls;
            announced.insert(60_000, announcement_times(first, 100));
        });
        assert_eq!(longer, Some(end), "announced at {first} s");
    }
}

/// All nodes lose their data while a client that is cut off holds a lock. A monitor is the first to
/// observe them again, and announces no lease. A job comes three seconds later, when its own
/// announcement is too late to count.
#[test]
fn a_node_seen_only_by_monitors_since_its_state_loss_waits_for_our_max_ttl() {
    for announced in [
        BTreeMap::new(),
        BTreeMap::from([(20_000, announcement_times(93, 100))]),
    ] {
        let observed_at = until(|known| {
            known[0] = node("a", 90);
            for known in known {
                known.record_mut().announced_ttls.clone_from(&announced);
            }
        });
        assert_eq!(observed_at, Some(114), "{announced:?}");
    }
}

#[test]
fn observations_from_before_the_state_loss_do_not_end_a_quarantine() {
    // It counts from our observation at 100 s, unless the other node is unreachable.
    for (observed, is_up, end) in [(89, true, 124), (89, false, 114), (90, true, 114)] {
        let stale = until(|known| {
            known[0] = node("a", 90);
            known[1].reading = ClockReading::at(at(observed), clock(observed));
            known[1].is_up = is_up;
        });
        assert_eq!(stale, Some(end));
    }
}

#[test]
fn eviction_quarantines_a_node_unless_allowed() {
    let evicted = |eviction| {
        let guard = RestartGuard { eviction, ..GUARD };
        judged_by(guard, |known| {
            known[0].record_mut().last_eviction = Some(clock(95));
        })
    };
    let refused = evicted(Eviction::Refused);
    assert_eq!(refused, Some((119, QuarantineCause::Evicted)));
    let allowed = evicted(Eviction::Allowed);
    // Only the quarantine of the state loss applies, which ended long ago.
    assert_eq!(allowed, Some((24, QuarantineCause::Evicted)));
}

/// The bug: a node whose record was evicted with the locks was reported as "it is new or has lost
/// its data".
#[test]
fn a_node_whose_record_was_evicted_is_quarantined_with_eviction_as_the_cause() {
    let evicted = judged(|known| {
        known[0] = node("a", 90);
        known[0].record_mut().last_eviction = Some(clock(90));
        // The others know the node by the id that it had before.
        known[0].replaced_at = Some(at(91));
    });
    assert_eq!(evicted, Some((115, QuarantineCause::Evicted)));
}

/// The limit is twice the announcement lag of 6.25 s.
#[test]
fn a_state_loss_is_the_reported_cause_unless_another_quarantine_ends_much_later() {
    for (evicted, cause) in [
        (92, QuarantineCause::Restarted),
        (93, QuarantineCause::Evicted),
    ] {
        let found = judged(|known| {
            known[0] = node("a", 80);
            known[0].record_mut().state_loss = StateLoss::Restarted;
            known[0].record_mut().last_eviction = Some(clock(evicted));
        });
        assert_eq!(found, Some((evicted + 24, cause)));
    }
}

#[test]
fn quarantine_of_a_replaced_server_starts_when_the_client_sees_it() {
    let replaced = judged(|known| known[0].replaced_at = Some(at(99)));
    assert_eq!(replaced, Some((123, QuarantineCause::Replaced)));
}

/// The server `d` is node 0 now, and the other nodes' records have these lists. They were announced
/// to `d` at `met`. Returns when the quarantine of `d` ends.
fn newcomer(lists: &[(&str, MembershipUsage)], met: Option<u64>) -> Option<u64> {
    until(|known| {
        known[0] = node("d", 0);
        let lists = lists.iter().map(|(list, used)| ((*list).into(), *used));
        let lists: BTreeMap<Membership, _> = lists.collect();
        for other in &mut known[1..] {
            other.record_mut().memberships.clone_from(&lists);
        }
        let record = known[0].record_mut();
        record.memberships.clear();
        let met = met.map(|first| KnownPeer {
            first_announced: clock(first),
            version: NodeRecord::default().version(),
        });
        if let Some(met) = met {
            record.peers = ["b", "c"].map(|id| (id.to_owned(), met.clone())).into();
        }
    })
}

const WITH: &str = "2 of b c d";
const WITHOUT: &str = "2 of a b c";

#[test]
fn a_joining_node_is_quarantined_until_lists_without_it_are_unused() {
    // The quarantine ends two and a half intervals of 2.5 s, and 24 s, after the last use without
    // `d`; at the earliest 24 s after the others were first announced to `d`.
    let without = [(WITHOUT, used(0, 80))];
    assert_eq!(newcomer(&without, Some(10)), Some(80 + 6 + 24));
    assert_eq!(newcomer(&without, Some(95)), Some(95 + 24));
    // The lists were not announced to the node, which joins now.
    assert_eq!(newcomer(&without, None), Some(100 + 24));
    assert_eq!(newcomer(&[], Some(95)), None);
}

#[test]
fn a_later_list_does_not_quarantine_established_nodes() {
    let left = MembershipUsage {
        was_left_by_client: true,
        ..used(0, 98)
    };
    for (lists, end) in [
        // The list without `d` was announced later.
        (vec![(WITH, used(0, 100)), (WITHOUT, used(50, 100))], None),
        (
            vec![(WITHOUT, used(0, 100)), (WITH, used(50, 100))],
            Some(130),
        ),
        // Neither list was first.
        (
            vec![(WITH, used(0, 100)), (WITHOUT, used(0, 100))],
            Some(130),
        ),
        // A node whose list was unused and is used again counts as a newcomer, however old the list
        // is.
        (
            vec![(WITH, used(0, 60)), (WITHOUT, used(62, 98))],
            Some(128),
        ),
        // The list does not contain the node that stores it.
        (
            vec![(WITH, used(0, 100)), ("2 of a x y", used(0, 100))],
            None,
        ),
        // Leases may still be valid after a client has left their list.
        (vec![(WITHOUT, left)], Some(128)),
        // The unseen node of an incomplete list may be `d`; `x` is a different node.
        (vec![("2 of b c ~", used(0, 100))], None),
        (vec![("2 of b x ~", used(0, 100))], Some(130)),
    ] {
        assert_eq!(newcomer(&lists, Some(0)), end, "{lists:?}");
    }
}

#[test]
fn a_node_is_fully_announced_once_every_reachable_peer_has_received_a_list_with_it() {
    for (announced, is_up, expected) in [
        (WITHOUT, true, true),
        ("2 of b c ~", true, false),
        // The client cannot announce itself to a node that is down.
        ("", false, true),
    ] {
        let mut known = ["a", "b", "c"].map(|id| node(id, 0));
        known[2].announced_membership = announced.into();
        known[2].is_up = is_up;
        assert_eq!(
            is_announced_to_all(0, &known.map(Some)),
            expected,
            "{announced}"
        );
    }
    assert!(!is_announced_to_all(0, &[None, None, None]));
}

#[test]
fn no_node_votes_while_a_reachable_node_excludes_our_list() {
    for (kept_out, is_up, expected) in [(0, true, false), (2, true, false), (2, false, true)] {
        let mut known = ["a", "b", "c"].map(|id| node(id, 0));
        known[kept_out].is_excluded = true;
        known[kept_out].is_up = is_up;
        let eligibility = GUARD.eligibility(0, &known.map(Some), VotePurpose::Renewal);
        assert_eq!(
            eligibility.counts_during.contains(&at(100)),
            expected,
            "{kept_out}"
        );
    }
}

#[test]
fn the_observation_interval_is_an_eighth_of_the_ttl_within_fixed_bounds() {
    for (ttl, every) in [(10, 250), (8_000, 1_000), (60_000, 2_500)] {
        let every = Duration::from_millis(every);
        assert_eq!(observation_interval(Ttl::from_millis(ttl)), every);
    }
}

/// The membership of a change intersects that of clients that have not begun it.
#[test]
fn an_intersecting_list_causes_no_quarantine() {
    let both = "2 of a b c > 2 of b c d";
    for (announced, end) in [(both, None), (WITH, Some(130))] {
        let until = until(|known| {
            known[0] = node("d", 0);
            for other in &mut known[1..] {
                other.announced_membership = announced.into();
                other
                    .record_mut()
                    .memberships
                    .insert(both.into(), used(90, 100));
            }
        });
        assert_eq!(until, end, "{announced}");
    }
}

/// A client with our list notices `d` within 30.25 s, the period in which a membership is in use.
#[test]
fn a_node_is_refused_as_conflicting_if_a_list_without_it_stays_in_use() {
    let left = MembershipUsage {
        was_left_by_client: true,
        ..used(0, 100)
    };
    for (joined, usage, is_conflict) in [
        (clock(100) - 30_250_001, used(0, 100), true),
        (clock(100) - 30_250_000, used(0, 100), false),
        (clock(0), used(0, 94), true),
        (clock(0), used(0, 93), false),
        (clock(0), left, false),
    ] {
        let mut known = ["d", "b", "c"].map(|id| node(id, 0));
        let peer = KnownPeer {
            first_announced: joined,
            version: NodeRecord::default().version(),
        };
        let record = known[1].record_mut();
        record.peers.insert("d".to_owned(), peer);
        record.memberships = [(WITHOUT.into(), usage)].into();
        let eligibility = GUARD.eligibility(0, &known.map(Some), VotePurpose::Grant);
        let expected = is_conflict.then_some(MembershipRefusal::Conflict);
        assert_eq!(eligibility.refusal, expected, "{joined} {usage:?}");
    }
}

#[test]
fn without_the_restart_guard_even_an_unobserved_node_votes() {
    let off = RestartGuard {
        guarding: GuardMode::Off,
        ..GUARD
    };
    for (guard, counts) in [(off, true), (GUARD, false)] {
        let eligibility = guard.eligibility(0, &[None], VotePurpose::Grant);
        assert_eq!(eligibility.counts_during.contains(&at(100)), counts);
    }
}

/// The clock of `a` has gained 5 s on that of `c`. If `b` has kept pace with `a`, then `c` was set
/// back. If `b` has gained on `a` by more than the allowed drift, both may have jumped.
#[test]
fn a_clock_jump_is_ruled_out_only_by_a_peer_whose_offset_stayed_within_the_drift() {
    // The readings are exact to a microsecond.
    for (former_lead_over_b, has_jumped) in [(1, false), (2, true)] {
        let mut known = ["a", "b", "c"].map(|id| node(id, 0));
        for (peer, lead) in [("b", former_lead_over_b), ("c", -5_000_000)] {
            let offset = ClockOffset {
                at: clock(90),
                least: lead,
                most: lead,
            };
            let offsets = &mut known[0].record_mut().clock_offsets;
            offsets.insert(peer.to_owned(), offset);
        }
        let exact = DriftAllowance::new(Drift::NONE);
        let horizon = Duration::from_secs(30);
        let jump = jump_against_peers(0, &known.map(Some), Quorum::majority(3), exact, horizon);
        assert_eq!(jump.is_some(), has_jumped);
    }
}

#[test]
fn a_gain_on_all_peers_is_a_clock_jump_only_beyond_the_allowed_drift() {
    let two_milliseconds = DriftAllowance::new(Drift {
        factor: 0.0,
        ..Drift::USUAL
    });
    // The readings are exact to a microsecond.
    for (former_lead, has_jumped) in [(-2_001, false), (-2_002, true)] {
        let mut known = ["a", "b", "c"].map(|id| node(id, 0));
        let offset = ClockOffset {
            at: clock(90),
            least: former_lead,
            most: former_lead,
        };
        known[0].record_mut().clock_offsets = ["b", "c"].map(|id| (id.to_owned(), offset)).into();
        let horizon = Duration::from_secs(30);
        let jump = jump_against_peers(
            0,
            &known.map(Some),
            Quorum::majority(3),
            two_milliseconds,
            horizon,
        );
        assert_eq!(jump.is_some(), has_jumped);
    }
}
