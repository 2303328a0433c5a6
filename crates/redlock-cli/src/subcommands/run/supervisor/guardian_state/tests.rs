//! What the model does not have: the cost of actions, reload signals, and times off its grid.

use super::*;

const SECOND: Duration = Duration::from_secs(1);

/// Has its deadline at 2 s, and its last chance for SIGKILL at 3 s.
fn guardian() -> GuardianState {
    GuardianState::new(GuardianConfig {
        policy: TerminationPolicy {
            kill_after: SECOND,
            lead_time: SECOND + KILL_MARGIN,
            may_outlast_lease: false,
            max_hold: None,
            kills_after_forwarded_term: false,
            leave_running: false,
            background_wait: SECOND,
            signal_descendants: true,
        },
        began: Moment::ZERO,
        lease_until: SECOND * 3 + KILL_MARGIN,
    })
}

#[test]
fn a_backlog_of_signals_to_all_processes_is_sent_once_before_sigkill() {
    let mut state = guardian();
    let mut handle_backlog = |now| -> Vec<_> {
        let signal = ToGuardian::Signal(Signal::TERM.as_raw(), Delivery::Forward);
        let events = vec![Event::Message(signal); 200].into_iter();
        let events = events.chain([Event::Tick]);
        events.flat_map(|event| state.handle(event, now)).collect()
    };
    let forward = Action::SignalAll(Signal::TERM);
    assert_eq!(handle_backlog(SECOND), std::slice::from_ref(&forward));
    let reason = Action::Send(FromGuardian::DeadlinePassed);
    assert_eq!(handle_backlog(SECOND * 3), [forward, reason, Action::Kill]);
}

/// The host pauses until after the deadline, so the guardian can wake before the tool has renewed.
#[test]
fn a_late_deadline_waits_briefly_for_a_renewal() {
    let millis = Duration::from_millis;
    let terminate = [
        Action::Send(FromGuardian::DeadlinePassed),
        Action::Terminate,
    ];
    assert_eq!(guardian().handle(Event::Tick, SECOND * 2), terminate);
    for (resumed, wait_end) in [(millis(2001), millis(2002)), (millis(2500), millis(2750))] {
        let mut state = guardian();
        assert_eq!(state.handle(Event::Tick, resumed), []);
        assert_eq!(state.wake_at(), Some(wait_end));
        assert_eq!(state.clone().handle(Event::Tick, wait_end), terminate);
        let renewal = Event::Message(ToGuardian::LeaseUntil(SECOND * 6));
        state.handle(renewal, resumed);
        assert_eq!(state.handle(Event::Tick, SECOND * 3), []);
    }
}

#[test]
fn background_work_gets_no_signal_that_kills_it_without_failing_the_run() {
    let mut state = guardian();
    state.handle(Event::CommandExited(0), SECOND);
    for (signal, is_forwarded) in [
        (Signal::USR1, false),
        (Signal::USR2, false),
        (Signal::WINCH, true),
        (Signal::HUP, true),
    ] {
        let message = ToGuardian::Signal(signal.as_raw(), Delivery::Forward);
        let expected = Vec::from_iter(is_forwarded.then_some(Action::SignalAll(signal)));
        assert_eq!(state.handle(Event::Message(message), SECOND), expected);
    }
}
