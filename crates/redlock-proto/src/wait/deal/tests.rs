use super::*;

const NODE_TIMEOUT: Duration = Duration::from_millis(250);
const LATE_AFTER: Duration = Duration::from_millis(40);
const NOW: Moment = Moment::from_nanos(1);

type Queues = WaitQueues<(), ()>;

fn permit() -> Claim {
    Claim::slot(&Resource::named("job").to_semaphore(0..4), 0)
}

/// Returns the queues of a client that knows `claim` to be contended.
fn contended(claim: &Claim) -> Queues {
    let mut queues = Queues::new(NODE_TIMEOUT);
    queues.mark_wanted_by_others(claim.first_resource());
    queues
}

fn asked(claim: &Claim) -> DealState<'_> {
    let mut deal = DealState::new(claim);
    let step = deal.handle_sent(LATE_AFTER, NODE_TIMEOUT);
    assert_eq!(step, DealStep::AwaitReply(LATE_AFTER));
    deal
}

fn replied<'a>(claim: &'a Claim, queues: &mut Queues, reply: DealReply) -> DealState<'a> {
    let mut deal = asked(claim);
    assert_eq!(deal.handle_reply(queues, reply), DealStep::Attempt);
    deal
}

const fn dealt(is_quiet: bool) -> DealReply {
    DealReply::Dealt { slot: 2, is_quiet }
}

#[test]
fn one_try_at_a_time_overrules_a_late_dealer_and_the_others_wait_for_the_node_timeout() {
    let claim = permit();
    let queues = &mut contended(&claim);
    let mut first = asked(&claim);
    assert_eq!(first.handle_no_reply(queues, NOW), DealStep::Attempt);
    assert!(!first.has_dealer_failed());

    let mut second = asked(&claim);
    let rest = DealStep::AwaitReply(NODE_TIMEOUT - LATE_AFTER);
    assert_eq!(second.handle_no_reply(queues, NOW), rest);
    assert_eq!(second.handle_no_reply(queues, NOW), DealStep::Refused(None));
    assert!(second.has_dealer_failed());
    assert_eq!(second.end(queues, DealEnd::Unused), Cleanup::TakeBackLate);
    assert_eq!(asked(&claim).handle_no_reply(queues, NOW), rest);

    assert_eq!(first.end(queues, DealEnd::Acquired), Cleanup::TakeBackLate);
    assert!(first.is_idle());
    let step = asked(&claim).handle_no_reply(queues, NOW);
    assert_eq!(step, DealStep::Attempt);
}

#[test]
fn without_a_dealer_a_try_that_is_not_polled_refuses_the_others_for_one_node_timeout() {
    let claim = permit();
    let queues = &mut contended(&claim);
    let steps = [NOW, NOW + LATE_AFTER, NOW + NODE_TIMEOUT]
        .map(|now| DealState::new(&claim).handle_no_reply(queues, now));
    let expected = [
        DealStep::Attempt,
        DealStep::Refused(None),
        DealStep::Attempt,
    ];
    assert_eq!(steps, expected);
}

#[test]
fn a_try_gives_way_only_if_the_dealer_has_promised_its_free_slots() {
    let claim = permit();
    for (reply, refusal) in [
        (DealReply::Promised, TryFailure::GaveWay),
        (DealReply::Refused(None), TryFailure::NotDealt),
    ] {
        let queues = &mut Queues::new(NODE_TIMEOUT);
        let mut deal = asked(&claim);
        assert_eq!(deal.handle_reply(queues, reply), DealStep::Refused(None));
        assert_eq!(deal.refusal(), refusal);
        assert!(queues.find_contended(&claim).is_some());
    }
}

#[test]
fn one_try_at_a_time_replaces_a_dealt_slot_that_it_has_lost() {
    let claim = permit();
    let queues = &mut contended(&claim);
    let mut first = replied(&claim, queues, dealt(false));
    let mut second = replied(&claim, queues, dealt(false));
    assert!(first.handle_slot_denied(queues, 1, NOW));
    assert!(!second.handle_slot_denied(queues, 1, NOW));
    assert!(first.handle_slot_denied(queues, 2, NOW));
    let mut check = replied(&claim, queues, DealReply::Check);
    assert!(check.handle_slot_denied(queues, 1, NOW));
}

#[test]
fn the_second_denied_slot_of_a_try_sends_the_next_tries_to_the_dealer() {
    let claim = permit();
    let queues = &mut Queues::new(NODE_TIMEOUT);
    let mut deal = DealState::new(&claim);
    for (slots, route) in [(1, TryRoute::Attempt), (2, TryRoute::AskDealer)] {
        assert!(deal.handle_slot_denied(queues, slots, NOW));
        assert_eq!(queues.route_try(&claim, NOW), route);
    }
}

#[test]
fn tries_skip_the_dealer_only_after_a_quiet_win_or_error_replies() {
    let claim = permit();
    for (is_quiet, end, route) in [
        (true, DealEnd::Acquired, TryRoute::Attempt),
        (false, DealEnd::Acquired, TryRoute::AskDealer),
        (false, DealEnd::JoinedReaders, TryRoute::Attempt),
        (false, DealEnd::Rejected, TryRoute::Attempt),
        (true, DealEnd::Unused, TryRoute::AskDealer),
        (true, DealEnd::SplitVote, TryRoute::AskDealer),
        (true, DealEnd::Defeated(Vote::Denied), TryRoute::AskDealer),
    ] {
        let queues = &mut contended(&claim);
        replied(&claim, queues, dealt(is_quiet)).end(queues, end);
        assert_eq!(queues.route_try(&claim, NOW), route, "{is_quiet} {end:?}");
    }
}

#[test]
fn a_slot_rests_only_if_the_dealer_may_lack_the_key_of_its_holder() {
    let claim = permit();
    let rest = || Cleanup::RestUnlessOwned {
        slot: 2,
        lasts: LATE_AFTER * 3,
        reply: dealt(false),
    };
    let take_back = || Cleanup::TakeBack(dealt(false));
    for (end, cleanup) in [
        (DealEnd::Defeated(Vote::Granted), rest()),
        (DealEnd::Defeated(Vote::Unknown), rest()),
        (DealEnd::Defeated(Vote::Denied), take_back()),
        (DealEnd::SplitVote, take_back()),
        (DealEnd::Acquired, take_back()),
    ] {
        let queues = &mut contended(&claim);
        let mut deal = replied(&claim, queues, dealt(false));
        assert_eq!(deal.end(queues, end), cleanup, "{end:?}");
    }
}
