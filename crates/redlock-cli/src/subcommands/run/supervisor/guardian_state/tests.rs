//! The cost of the guardian's actions, which the model does not have.

use super::*;

#[test]
fn a_backlog_of_signals_to_all_processes_is_sent_once_before_sigkill() {
    let second = Duration::from_secs(1);
    let mut state = GuardianState::new(GuardianConfig {
        policy: TerminationPolicy {
            kill_after: second,
            lead_time: second,
            may_outlast_lease: false,
            max_hold: None,
            kills_after_forwarded_term: false,
            leave_running: false,
            background_wait: second,
            signal_descendants: true,
        },
        began: Moment::ZERO,
        lease_until: second * 3,
    });
    let mut handle_backlog = |now| -> Vec<_> {
        let signal = ToGuardian::Signal(Signal::TERM.as_raw(), Delivery::Forward);
        let events = vec![Event::Message(signal); 200].into_iter();
        let events = events.chain([Event::Tick]);
        events.flat_map(|event| state.handle(event, now)).collect()
    };
    let forward = Action::SignalAll(Signal::TERM);
    assert_eq!(handle_backlog(second), std::slice::from_ref(&forward));
    let reason = Action::Send(FromGuardian::DeadlinePassed);
    assert_eq!(handle_backlog(second * 3), [forward, reason, Action::Kill]);
}
