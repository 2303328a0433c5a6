use super::*;
use crate::types::{QueueReply, Ticket};
use crate::wait::head::HeadAction;
use std::time::Duration;

fn at(ms: u64) -> Moment {
    Moment::from_nanos(ms * 1_000_000)
}

/// Waiters 1 to `n`, in the order of their numbers.
fn line(n: u64) -> WaitQueue<u64, ()> {
    line_of(n, Sharing::Exclusive)
}

fn line_of(n: u64, sharing: Sharing) -> WaitQueue<u64, ()> {
    let mut line = WaitQueue::new(true);
    (1..=n).for_each(|number| line.join(number, number, sharing));
    line
}

#[test]
fn waiters_become_the_head_in_the_order_in_which_they_joined() {
    let mut line = line(4);
    assert!(line.is_head(1) && !line.is_head(2));
    assert_eq!(line.handle_acquired(1), AfterLeaving::NewHead(2));
    line.join(5, 5, Sharing::Exclusive);
    let served: Vec<_> = (2..=4).map(|number| line.handle_acquired(number)).collect();
    assert_eq!(
        served,
        [
            AfterLeaving::NewHead(3),
            AfterLeaving::NewHead(4),
            AfterLeaving::NewHead(5)
        ]
    );
    assert_eq!(line.handle_acquired(5), AfterLeaving::Empty);
}

#[test]
fn a_cancelled_waiter_leaves_at_once_and_the_next_proceeds() {
    let mut line = line(4);
    assert_eq!(line.remove_waiter(3), AfterLeaving::SameHead);
    line.head_state.handle_contended();
    assert_eq!(line.remove_waiter(1), AfterLeaving::NewHead(2));
    assert_eq!(
        line.head_state.next_action(at(0)),
        HeadAction::Register(NotifyTarget::Next),
        "where the first has stopped"
    );
    assert_eq!(line.remove_waiter(2), AfterLeaving::NewHead(4));
    assert_eq!(line.remove_waiter(4), AfterLeaving::Empty);
}

/// The bug: the queue was empty for a moment after each hand-over, and the process forgot how often
/// it had handed the lock over. Two tasks kept it from all other processes.
#[test]
fn local_hand_over_serves_only_waiters_queued_when_the_client_got_the_lock() {
    let mut line = line(3);
    assert_eq!(
        line.plan_release_notification(),
        NotifyTarget::Next,
        "it was won before they came"
    );
    assert_eq!(line.handle_acquired(1), AfterLeaving::NewHead(2));
    line.join(4, 4, Sharing::Exclusive);
    for number in 2..=3 {
        assert_eq!(line.plan_release_notification(), NotifyTarget::Nobody);
        line.handle_handed_over(None);
        assert!(line.is_head(number));
        assert_eq!(
            line.head_state.next_action(at(1)),
            HeadAction::Attempt,
            "without asking the queue node"
        );
        line.handle_acquired(number);
    }
    assert_eq!(
        line.plan_release_notification(),
        NotifyTarget::Next,
        "others have their turn"
    );
    // The lock comes back to this process by way of the queue on a node.
    line.join(5, 5, Sharing::Exclusive);
    line.handle_acquired(4);
    assert_eq!(line.plan_release_notification(), NotifyTarget::Nobody);
}

#[test]
fn hand_over_goes_to_a_head_that_is_first_among_all_clients() {
    let mut line = line(1);
    assert_eq!(
        line.plan_release_notification(),
        NotifyTarget::Next,
        "nobody knows who waits elsewhere"
    );
    line.handle_first_in_line();
    assert_eq!(line.plan_release_notification(), NotifyTarget::Nobody);
    line.handle_handed_over(None);
    line.join(2, 2, Sharing::Exclusive);
    assert_eq!(line.handle_acquired(1), AfterLeaving::NewHead(2));
    line.join(3, 3, Sharing::Exclusive);
    assert_eq!(
        line.plan_release_notification(),
        NotifyTarget::Nobody,
        "it was there when the turn began"
    );
    assert_eq!(line.handle_acquired(2), AfterLeaving::NewHead(3));
    assert_eq!(line.plan_release_notification(), NotifyTarget::Next);
}

/// Several slots of a semaphore may be released before the head has acquired the first. The bug: a
/// second slot was handed over to the same head, so another process slept although a slot was free.
#[test]
fn one_release_at_a_time_is_handed_over() {
    let mut line = line(3);
    assert_eq!(line.handle_acquired(1), AfterLeaving::NewHead(2));
    assert_eq!(line.plan_release_notification(), NotifyTarget::Nobody);
    assert_eq!(
        line.plan_release_notification(),
        NotifyTarget::Next,
        "also before the first has reached the head"
    );
    line.handle_handed_over(None);
    assert_eq!(line.plan_release_notification(), NotifyTarget::Next);
    line.head_state.handle_attempt_started();
    assert_eq!(
        line.plan_release_notification(),
        NotifyTarget::Next,
        "it may win this one"
    );
    line.head_state.handle_contended();
    assert_eq!(line.plan_release_notification(), NotifyTarget::Nobody);
}

/// The bug: permits were acquired one at a time, each after a round trip. Of 32 permits, 3 were in
/// use.
#[test]
fn permits_that_are_released_at_once_go_to_as_many_waiters() {
    let mut line = line_of(4, Sharing::Shared);
    assert_eq!(line.handle_acquired(1), AfterLeaving::NewHead(2));
    assert_eq!(
        [
            line.plan_release_notification(),
            line.plan_release_notification()
        ],
        [NotifyTarget::Nobody; 2]
    );
    assert_eq!(line.handle_handed_over(Some(7)), Some(3));
    assert_eq!(line.handle_handed_over(Some(8)), Some(4));
    assert_eq!(line.take_attempt_permission(3), Some(Some(7)));
    assert_eq!(line.take_attempt_permission(3), None, "once");
    line.join(5, 5, Sharing::Shared);
    assert_eq!(
        [
            line.plan_release_notification(),
            line.plan_release_notification()
        ],
        [NotifyTarget::Nobody, NotifyTarget::Next]
    );
    assert_eq!(line.handle_handed_over(Some(9)), Some(2), "the head");
    assert_eq!(line.free_slot, Some(9));
    assert_eq!(line.followers_to_admit(3), 0, "it was told of its permit");
    assert_eq!(line.handle_acquired(3), AfterLeaving::SameHead);
    line.handle_follower_failed(4);
    assert_eq!(
        line.plan_release_notification(),
        NotifyTarget::Nobody,
        "it waits again"
    );
}

/// The bug: readers of one process acquired the lock one at a time.
#[test]
fn readers_acquire_together_up_to_the_first_writer() {
    let mut line = line_of(4, Sharing::Shared);
    line.join(5, 5, Sharing::Exclusive);
    line.join(6, 6, Sharing::Shared);
    line.handle_acquired(1);
    line.join(7, 7, Sharing::Shared);
    let mut together = line.admit_sharing_waiters(usize::MAX);
    together.sort_unstable();
    assert_eq!(together, [2, 3, 4]);
    assert_eq!(line.admit_sharing_waiters(usize::MAX), [0; 0]);
    for reader in 2..=4 {
        line.handle_acquired(reader);
    }
    assert_eq!(
        line.admit_sharing_waiters(usize::MAX),
        [0; 0],
        "a writer comes next"
    );
}

/// The bug: a reader slept for up to a second, while other readers had the lock.
#[test]
fn a_reader_polls_at_once_when_the_preceding_writer_cancels() {
    let mut line = line(2);
    line.join(3, 3, Sharing::Shared);
    let ticket = Ticket::new("1");
    let endless = QueueReply::HeldWithoutExpiry;
    line.head_state
        .handle_registered(endless, ticket, Duration::from_secs(1), at(0), 0);
    let sleeps = line.head_state.next_action(at(0));
    assert_eq!(line.remove_waiter(1), AfterLeaving::NewHead(2));
    assert_eq!(
        line.head_state.next_action(at(0)),
        sleeps,
        "a writer has the lock"
    );
    line.is_held_by_readers = true;
    assert_eq!(line.remove_waiter(2), AfterLeaving::NewHead(3));
    let observation = HeadAction::Register(NotifyTarget::Next);
    assert_eq!(line.head_state.next_action(at(0)), observation);
}

#[test]
fn no_hand_over_happens_without_a_local_waiter() {
    let mut line = line(1);
    line.handle_first_in_line();
    assert_eq!(line.plan_release_notification(), NotifyTarget::Nobody);
    line.remove_waiter(1);
    assert_eq!(line.plan_release_notification(), NotifyTarget::Next);
}
