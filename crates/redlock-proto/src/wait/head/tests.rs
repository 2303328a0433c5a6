use super::*;
use proptest::prelude::*;

const NONE: u64 = 0;
const ALL: u64 = u64::MAX;

fn at(ms: u64) -> Moment {
    Moment::from_nanos(ms * 1_000_000)
}

fn others(ms: u64) -> QueueReply {
    QueueReply::HeldFor(Duration::from_millis(ms))
}

impl HeadState {
    /// An attempt fails because others hold the lock.
    fn lose(&mut self) {
        self.handle_attempt_started();
        self.handle_contended();
    }

    fn register(&mut self, reply: QueueReply, now: u64, random: u64) {
        self.handle_registered(reply, Ticket::new("1"), POLL_INTERVAL, at(now), random);
    }

    /// Until when it sleeps, in milliseconds.
    fn wakes_at(&self, now: u64) -> u64 {
        match self.next_action(at(now)) {
            HeadAction::Sleep(until) => until.as_nanos() / 1_000_000,
            step @ (HeadAction::Attempt | HeadAction::Register(_)) => panic!("{step:?}"),
        }
    }
}

/// All nodes denied the attempt, and then the queue node said `reply`.
fn waiting(reply: QueueReply) -> HeadState {
    let mut head_state = HeadState::new(false);
    head_state.lose();
    head_state.register(reply, 0, NONE);
    head_state
}

#[test]
fn after_a_denial_the_head_registers_in_the_queue_and_attempts_on_its_turn() {
    let mut head_state = HeadState::new(false);
    assert_eq!(head_state.next_action(at(0)), HeadAction::Attempt);
    head_state.lose();
    let register = HeadAction::Register(NotifyTarget::Next);
    assert_eq!(head_state.next_action(at(0)), register);
    head_state.register(QueueReply::OurTurn, 0, NONE);
    assert_eq!(
        head_state.next_action(at(0)),
        HeadAction::Attempt,
        "when it says so"
    );
    // Others are known to want the lock.
    assert_eq!(HeadState::new(true).next_action(at(0)), register);
}

#[test]
fn the_first_in_line_sleeps_until_the_holders_ttl_is_over() {
    let mut head_state = HeadState::new(true);
    head_state.handle_rank(EXPIRY_POLLERS, at(0));
    head_state.register(others(100), 0, NONE);
    assert_eq!(head_state.wakes_at(0), 500, "not the first");
    head_state.handle_rank(0, at(0));
    head_state.register(others(500), 0, NONE);
    assert_eq!(head_state.wakes_at(501), 502);
    assert_eq!(
        head_state.next_action(at(502)),
        HeadAction::Register(NotifyTarget::Next)
    );
    // If another client was notified, the head sleeps only until that client's turn ends.
    let expected = QueueReply::OtherNotified(Duration::from_millis(250));
    assert_eq!(waiting(expected).wakes_at(0), 252);
}

#[test]
fn head_polls_within_a_second_if_the_holder_has_a_long_ttl_or_none() {
    for reply in [others(60_000), QueueReply::HeldWithoutExpiry] {
        for random in [NONE, ALL] {
            let mut head_state = waiting(reply);
            head_state.register(reply, 0, random);
            let until = head_state.wakes_at(0);
            assert!((500..=1000).contains(&until), "{until}");
        }
    }
}

/// A client far back in the queue polls rarely, and has to keep readers out once it is the first.
/// The reply to its last poll may arrive after the message, and is older.
#[test]
fn a_client_that_becomes_first_polls_within_a_second() {
    const LONG: Duration = Duration::from_secs(15);
    let asleep = |head_state: &mut HeadState, now| {
        head_state.handle_registered(others(60_000), Ticket::new("1"), LONG, at(now), ALL);
    };
    let mut head_state = HeadState::new(true);
    asleep(&mut head_state, 0);
    assert!(head_state.wakes_at(0) > 14_000);
    head_state.handle_first_in_line(at(5000), ALL);
    assert!((5500..=6000).contains(&head_state.wakes_at(5000)));
    asleep(&mut head_state, 6000);
    assert!(head_state.wakes_at(6000) <= 7000);
    asleep(&mut head_state, 7000);
    assert!(head_state.wakes_at(7000) > 21_000, "it counts once");
}

/// A stray key may exist on the queue node only.
#[test]
fn only_the_first_in_line_makes_periodic_attempts() {
    for (ahead, expected) in [(0, 30), (1, 0)] {
        let mut head_state = waiting(others(60_000));
        let mut attempts = 0;
        for now in (1..=60).map(|second| second * 1000) {
            head_state.handle_rank(ahead, at(now));
            head_state.register(others(60_000), now, ALL);
            if head_state.next_action(at(now + 1000)) == HeadAction::Attempt {
                head_state.lose();
                attempts += 1;
            }
        }
        assert_eq!(attempts, expected);
    }
}

/// The bug: clients without notifications retried with a random backoff that was reset after each
/// acquisition. The last holder therefore won again, and the others starved.
#[test]
fn without_notifications_the_first_in_line_polls_most_often() {
    let mut head_state = waiting(others(60_000));
    for (ahead, now, pause) in [
        (3, 0, UNSUBSCRIBED_POLL_STEP * 4),
        (0, 100, UNSUBSCRIBED_POLL_STEP),
        // An eighth of the time since the queue last advanced.
        (0, 900, Duration::from_millis(100)),
        (0, 60_000, UNSUBSCRIBED_FIRST_POLL_MAX),
    ] {
        head_state.handle_rank(ahead, at(now));
        assert_eq!(head_state.unsubscribed_poll_interval(at(now)), pause);
    }
}

/// The bug: the next head slept until its next poll, although the lock was free. If a notified head
/// is dropped during its attempt, the next head must make the attempt.
#[test]
fn an_attempt_stays_due_after_a_notification_until_its_result_is_reported() {
    for reply in [
        others(10_000),
        QueueReply::HeldWithoutExpiry,
        QueueReply::OurTurn,
        QueueReply::Free,
    ] {
        let mut head_state = waiting(reply);
        head_state.handle_notified();
        head_state.handle_attempt_started();
        assert_eq!(
            head_state.next_action(at(1)),
            HeadAction::Attempt,
            "{reply:?}"
        );
        head_state.lose();
        // Another client was faster, and the notification is consumed.
        assert_eq!(
            head_state.next_action(at(1)),
            HeadAction::Register(NotifyTarget::Nobody)
        );
        assert!(head_state.ticket().is_some(), "the old ticket is kept");
    }
}

#[test]
fn a_notification_during_an_attempt_is_not_lost() {
    let mut head_state = waiting(QueueReply::OurTurn);
    head_state.handle_attempt_started();
    head_state.handle_notified();
    head_state.handle_contended();
    assert_eq!(head_state.next_action(at(0)), HeadAction::Attempt);
    head_state.lose();
    assert_ne!(
        head_state.next_action(at(0)),
        HeadAction::Attempt,
        "it counts once"
    );
}

/// A queue node that lacks the key of a lock that others hold says "your turn" each time it is
/// asked.
#[test]
fn a_queue_node_that_lacks_the_key_never_makes_us_spin() {
    let mut head_state = waiting(QueueReply::OurTurn);
    let (mut now, mut attempts) = (0, 0);
    while now < 10_000 {
        match head_state.next_action(at(now)) {
            HeadAction::Attempt => {
                attempts += 1;
                head_state.lose();
            }
            HeadAction::Register(NotifyTarget::Next) => {
                head_state.register(QueueReply::OurTurn, now, ALL);
            }
            HeadAction::Register(NotifyTarget::Nobody) => {
                head_state.register(QueueReply::Free, now, ALL);
            }
            HeadAction::Sleep(until) => now = until.as_nanos() / 1_000_000 + 1,
        }
    }
    assert!((8..80).contains(&attempts), "{attempts} in ten seconds");
}

#[test]
fn the_head_backs_off_in_an_outage_and_registers_again_if_its_queue_node_is_lost() {
    let mut head_state = HeadState::new(false);
    for pause in [5, 10, 20, 40, 80, 160, 200, 200] {
        assert_eq!(head_state.next_action(at(0)), HeadAction::Attempt);
        head_state.handle_attempt_started();
        head_state.handle_outage(RetryPolicy::fifo(), Duration::ZERO, at(0), ALL);
        let until = head_state.wakes_at(0);
        assert!((pause - 1..=pause).contains(&until), "{until} of {pause}");
        // The loss of a queue node affects only the waiters that are registered there.
        head_state.handle_queue_node_lost(at(0), ALL);
        assert_eq!(head_state.wakes_at(0), until);
        head_state.handle_notified();
    }
    let mut head_state = waiting(others(10_000));
    head_state.handle_queue_node_lost(at(0), ALL);
    assert_eq!(
        head_state.next_action(at(0)),
        HeadAction::Register(NotifyTarget::Next)
    );
    // The bug: the first in line slept on, and nobody notified it.
    head_state.handle_rank(0, at(0));
    head_state.register(others(10_000), 2_000, ALL);
    head_state.handle_queue_node_lost(at(2_000), ALL);
    assert_eq!(
        head_state.next_action(at(2_000)),
        HeadAction::Register(NotifyTarget::Next)
    );
    // Clients far back in the queue wait, so that thousands do not register at once.
    head_state.handle_rank(IMMEDIATE_REGISTRATIONS, at(2_000));
    head_state.handle_queue_node_lost(at(2_000), ALL);
    assert!((2_999..=3_000).contains(&head_state.wakes_at(2_000)));
}

#[derive(Clone, Copy, Debug)]
enum Event {
    Lost,
    Outage,
    Registered(QueueReply),
    Called,
    QueueLost,
}

fn event() -> impl Strategy<Value = Event> {
    let reply = prop_oneof![
        Just(QueueReply::Free),
        Just(QueueReply::HeldWithoutExpiry),
        Just(QueueReply::OurTurn),
        (1..20_000_u64).prop_map(others),
    ];
    prop_oneof![
        Just(Event::Lost),
        Just(Event::Outage),
        reply.prop_map(Event::Registered),
        Just(Event::Called),
        Just(Event::QueueLost),
    ]
}

proptest! {
    /// In any order of events, a waiter never sleeps for longer than a second.
    #[test]
    fn the_head_never_sleeps_longer_than_the_poll_interval_in_any_order_of_events(events in prop::collection::vec((event(), any::<u64>()), 0..40)) {
        let mut head_state = HeadState::new(false);
        for (now, (event, random)) in (0..).zip(events) {
            match event {
                Event::Lost => head_state.lose(),
                Event::Outage => head_state.handle_outage(RetryPolicy::fifo(), Duration::ZERO, at(now), random),
                Event::Registered(reply) => head_state.register(reply, now, random),
                Event::Called => head_state.handle_notified(),
                Event::QueueLost => head_state.handle_queue_node_lost(at(now), random),
            }
            if let HeadAction::Sleep(until) = head_state.next_action(at(now)) {
                prop_assert!(until <= at(now) + POLL_INTERVAL, "{head_state:?}");
            }
        }
    }
}
