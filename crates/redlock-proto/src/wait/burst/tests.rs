//! Tests of which tries of a burst attempt.

use std::time::Duration;

use super::BurstStep::{Attempt, GiveWay, Sleep};
use super::*;

const NODE_TIMEOUT: Duration = Duration::from_millis(250);
/// The step of a try that has joined a burst at time zero.
const SLEEP: BurstStep = Sleep(Moment::from_nanos(125_000_000));

type Queues = WaitQueues<usize, ()>;

fn at(ms: u64) -> Moment {
    Moment::from_nanos(ms * 1_000_000)
}

fn permit_of(permits: usize) -> Claim {
    Claim::slot(&Resource::named("job").to_semaphore(0..permits), 0)
}

fn steps(tries: &mut [BurstMember<'_>], queues: &mut Queues, ms: u64) -> Vec<BurstStep> {
    let numbered = tries.iter_mut().enumerate();
    numbered
        .map(|(i, member)| member.next_step(queues, || i, at(1000), at(ms)))
        .collect()
}

/// Returns four tries for a lock that is marked as wanted. The first attempts, and the others sleep.
fn burst(claim: &Claim) -> ([BurstMember<'_>; 4], Queues) {
    let mut queues = Queues::new(NODE_TIMEOUT);
    queues.mark_wanted_by_others(claim.first_resource());
    let mut tries = [claim; 4].map(BurstMember::new);
    let expected = [Attempt, SLEEP, SLEEP, SLEEP];
    assert_eq!(steps(&mut tries, &mut queues, 0), expected);
    (tries, queues)
}

#[test]
fn tries_form_no_burst_for_an_unmarked_or_exclusive_lock() {
    let mut queues = Queues::new(NODE_TIMEOUT);
    queues.mark_wanted_by_others(&Resource::named("job"));
    for claim in [Claim::reader("other"), Claim::mutex("job")] {
        let mut tries = [&claim; 2].map(BurstMember::new);
        assert_eq!(steps(&mut tries, &mut queues, 0), [Attempt; 2]);
        assert!(!tries.iter().any(BurstMember::is_in_burst));
    }
}

#[test]
fn a_success_admits_all_readers_or_two_callers_of_a_semaphore() {
    for (claim, last) in [(Claim::reader("job"), Attempt), (permit_of(9), SLEEP)] {
        let ([mut first, mut others @ ..], mut queues) = burst(&claim);
        queues.wanted.clear();
        first.handle_acquired(&mut queues, &claim, at(1));
        assert_eq!(queues.woken[..2], [1, 2]);
        assert_eq!(steps(&mut others, &mut queues, 1), [Attempt, Attempt, last]);
        others[0].handle_acquired(&mut queues, &claim, at(2));
        assert_eq!(steps(&mut others[2..], &mut queues, 2), [Attempt]);
        assert!(queues.bursts.open.is_empty() && queues.bursts.admitted.is_empty());
    }
}

#[test]
fn the_sleepers_give_way_after_a_failure_and_while_the_lock_stays_marked() {
    let claim = Claim::reader("job");
    for is_acquired in [false, true] {
        let ([mut first, mut others @ ..], mut queues) = burst(&claim);
        if is_acquired {
            first.handle_acquired(&mut queues, &claim, at(1));
        } else {
            queues.wanted.clear();
            first.handle_failed(&mut queues);
        }
        assert!(queues.wanted.contains(claim.first_resource()));
        assert_eq!(queues.woken, [1, 2, 3]);
        assert_eq!(steps(&mut others, &mut queues, 1), [GiveWay; 3]);
        assert!(queues.bursts.open.is_empty());
    }
}

/// The inquiry finds the semaphore free, the sleepers run out of time, and the first try gets slot 0.
#[test]
fn only_the_burst_that_gets_the_reported_slot_leaves_the_lock_unmarked() {
    let claim = permit_of(9);
    let resource = claim.first_resource();
    for (reported, is_marked) in [(0, false), (1, true)] {
        let ([mut first, mut others @ ..], mut queues) = burst(&claim);
        queues.wanted.clear();
        queues.bursts.handle_reported_slot(resource, Some(reported));
        assert_eq!(steps(&mut others, &mut queues, 125), [GiveWay; 3]);
        first.handle_acquired(&mut queues, &claim, at(200));
        assert_eq!(queues.wanted.contains(resource), is_marked);
    }
}

#[test]
fn a_burst_has_at_most_one_sleeper_for_each_permit() {
    let claim = permit_of(3);
    let (_tries, mut queues) = burst(&claim);
    let mut late = [BurstMember::new(&claim)];
    assert_eq!(steps(&mut late, &mut queues, 0), [GiveWay]);
}

/// The second try is cancelled while it sleeps, and the third after it was woken to attempt.
#[test]
fn a_cancelled_try_passes_its_turn_on() {
    let claim = Claim::reader("job");
    let ([mut first, mut second, mut third, mut last @ ..], mut queues) = burst(&claim);
    second.leave(&mut queues, at(1));
    first.leave(&mut queues, at(1));
    assert_eq!(steps(&mut last, &mut queues, 1), [SLEEP]);
    third.leave(&mut queues, at(1));
    assert_eq!(queues.woken, [2, 3]);
    assert_eq!(steps(&mut last, &mut queues, 1), [Attempt]);
    assert!(queues.bursts.open.is_empty() && queues.bursts.admitted.is_empty());
}

#[test]
fn a_try_that_is_not_polled_holds_up_later_tries_for_a_node_timeout() {
    let claim = Claim::reader("job");
    let ([mut first, mut others @ ..], mut queues) = burst(&claim);
    assert_eq!(steps(&mut others, &mut queues, 125), [GiveWay; 3]);
    let expected = [Attempt, Sleep(at(375)), Sleep(at(375))];
    assert_eq!(steps(&mut others, &mut queues, 250), expected);
    first.handle_failed(&mut queues);
    assert_eq!(steps(&mut others, &mut queues, 251), expected);
}

#[test]
fn a_try_sleeps_only_while_time_is_left_for_its_attempt() {
    let claim = Claim::reader("job");
    for (round_ms, expected) in [(50, Sleep(at(100))), (84, GiveWay)] {
        let (_tries, mut queues) = burst(&claim);
        queues.limiter.answered_round = Duration::from_millis(round_ms);
        let mut late = [BurstMember::new(&claim)];
        assert_eq!(steps(&mut late, &mut queues, 0), [expected]);
    }
}
