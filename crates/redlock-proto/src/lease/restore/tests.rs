use super::*;

const A: NodeId = NodeId(0);
const B: NodeId = NodeId(1);
const C: NodeId = NodeId(2);

fn at(millis: u64) -> Moment {
    Moment::default() + Duration::from_millis(millis)
}

fn only(node: NodeId) -> NodeSet {
    [node].into_iter().collect()
}

impl RestoreState {
    fn vote(&mut self, sent: u64, votes: &[(NodeId, Vote)]) {
        for (node, vote) in votes {
            self.handle_vote(*node, at(sent), *vote, Quorum::majority(3));
        }
    }
}

const QUORUM: [(NodeId, Vote); 2] = [(A, Vote::Granted), (B, Vote::Granted)];
const DENIAL: [(NodeId, Vote); 1] = [(C, Vote::Denied)];

/// An acquisition at time 0 that node C has denied.
fn won_without_c() -> RestoreState {
    let mut state = RestoreState::new(at(0));
    state.vote(0, &DENIAL);
    state.vote(0, &QUORUM);
    state
}

#[test]
fn a_node_is_restored_once_whether_it_denies_before_or_after_the_quorum() {
    let mut late = RestoreState::new(at(0));
    late.vote(0, &QUORUM);
    assert_eq!(late.due_at(), Moment::NEVER);
    late.vote(0, &DENIAL);
    for mut state in [won_without_c(), late] {
        assert_eq!(state.due_at(), at(20));
        assert_eq!(state.take_due(at(19)), NodeSet::EMPTY);
        assert_eq!(state.take_due(at(20)), only(C));
        assert_eq!(state.due_at(), Moment::NEVER);
    }
}

#[test]
fn a_round_without_a_quorum_restores_nothing_although_an_earlier_one_had_one() {
    let mut state = RestoreState::new(at(0));
    state.vote(0, &QUORUM);
    state.begin_round(at(100));
    state.vote(
        100,
        &[(A, Vote::Granted), (B, Vote::Unknown), (C, Vote::Denied)],
    );
    // Neither a grant of an earlier round nor that of a renewal completes the quorum.
    state.vote(0, &QUORUM);
    state.vote(110, &QUORUM);
    state.vote(110, &DENIAL);
    assert_eq!(state.due_at(), Moment::NEVER);
    // Nor does the next round inherit the denial.
    state.begin_round(at(200));
    state.vote(200, &QUORUM);
    assert_eq!(state.due_at(), Moment::NEVER);
}

#[test]
fn a_late_denial_counts_after_the_next_round_has_begun() {
    let mut state = RestoreState::new(at(0));
    state.vote(0, &QUORUM);
    state.begin_round(at(10));
    state.vote(0, &DENIAL);
    assert_eq!(state.due_at(), at(20));
    assert_eq!(state.take_due(at(70)), only(C));
}

#[test]
fn a_node_that_has_granted_since_is_not_restored() {
    let mut state = won_without_c();
    state.vote(5, &[(C, Vote::Granted)]);
    assert_eq!(state.take_due(at(20)), NodeSet::EMPTY);
}

#[test]
fn a_confirmation_justifies_restores_for_one_second() {
    assert_eq!(won_without_c().take_due(at(999)), only(C));
    assert_eq!(won_without_c().take_due(at(1000)), NodeSet::EMPTY);
}

#[test]
fn a_denied_restore_is_retried_at_doubling_times() {
    let mut state = won_without_c();
    let mut tries = Vec::new();
    while state.due_at() != Moment::NEVER {
        let now = state.due_at();
        assert_eq!(state.take_due(now), only(C));
        state.handle_restore_denied(C, now);
        tries.push(now);
    }
    assert_eq!(tries, [20, 40, 80, 160, 320].map(at));
    assert_eq!(restore_retry_time(at(0), at(1)), Some(at(21)));
    assert_eq!(restore_retry_time(at(0), at(250)), None);
}
