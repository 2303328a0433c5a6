use super::*;

fn at(millis: u64) -> Moment {
    Moment::default() + Duration::from_millis(millis)
}

fn send(nodes: &[usize], ttl: u64) -> LeaveStep {
    LeaveStep::Send(
        nodes.iter().copied().map(NodeId).collect(),
        Ttl::from_millis(ttl),
    )
}

/// A `leave` on three nodes whose first command was sent at time 0.
fn sent(expiry: u64, deadline: u64) -> LeaveState {
    let node_timeout = Duration::from_millis(250);
    let mut state = LeaveState::new(
        Quorum::majority(3),
        at(expiry),
        at(deadline),
        node_timeout,
        at(0),
    );
    assert_eq!(state.next_step(at(0)), send(&[0, 1, 2], expiry));
    state
}

#[test]
fn only_a_node_with_an_unknown_vote_is_retried_and_gets_the_remaining_time() {
    let mut state = sent(60_000, 9_000);
    state.handle_vote(NodeId(0), Vote::Granted);
    state.handle_vote(NodeId(1), Vote::Unknown);
    assert_eq!(state.next_step(at(49)), LeaveStep::Wait(at(50)));
    assert_eq!(state.next_step(at(50)), send(&[1], 59_950));
    state.handle_vote(NodeId(1), Vote::Denied);
    assert_eq!(state.next_step(at(100)), send(&[], 59_900));
    for (vote, outcome) in [
        (Vote::Granted, LeaveOutcome::Kept),
        (Vote::Denied, LeaveOutcome::Unconfirmed),
    ] {
        let mut state = state.clone();
        state.handle_vote(NodeId(2), vote);
        assert_eq!(state.next_step(at(101)), LeaveStep::Done(outcome));
    }
}

#[test]
fn retries_end_at_the_deadline_or_the_expiry_but_last_at_least_a_node_timeout() {
    for (expiry, deadline, end, outcome) in [
        (60_000, 9_000, 9_000, LeaveOutcome::Unconfirmed),
        (60_000, 10, 250, LeaveOutcome::Unconfirmed),
        (2_000, 9_000, 2_000, LeaveOutcome::Elapsed),
    ] {
        let mut state = sent(expiry, deadline);
        assert_eq!(state.next_step(at(end - 1)), send(&[], expiry - end + 1));
        assert_eq!(state.next_step(at(end - 1)), LeaveStep::Wait(at(end)));
        assert_eq!(state.next_step(at(end)), LeaveStep::Done(outcome));
    }
}

#[test]
fn nothing_is_sent_after_the_expiry() {
    let mut state = sent(50, 9_000);
    state.handle_vote(NodeId(0), Vote::Unknown);
    assert_eq!(state.next_step(at(50)), LeaveStep::Wait(at(250)));
}

#[test]
fn leave_reports_a_lost_lock_if_a_majority_denies_its_first_command() {
    let mut state = sent(60_000, 9_000);
    state.handle_vote(NodeId(0), Vote::Denied);
    state.handle_vote(NodeId(1), Vote::Denied);
    assert_eq!(state.next_step(at(1)), LeaveStep::Done(LeaveOutcome::Lost));
}

#[test]
fn a_connection_is_replaced_as_late_as_possible_and_only_if_that_can_help() {
    let millis = Duration::from_millis;
    let now = Moment::default();
    for (expiry, deadline, timeout) in [
        (60_000, 3000, Some(2250)),
        (60_000, 2000, Some(1500)),
        (60_000, 1500, None),
        (3000, 3000, None),
    ] {
        let [expiry, deadline] = [expiry, deadline].map(|time| now + millis(time));
        let state = LeaveState::new(Quorum::majority(3), expiry, deadline, millis(250), now);
        assert_eq!(state.stall_timeout(now), timeout.map(millis));
    }
}
