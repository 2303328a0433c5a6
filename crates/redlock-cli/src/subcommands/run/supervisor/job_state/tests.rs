use super::*;

#[test]
fn ctrl_c_is_forwarded_only_if_it_precedes_the_start_of_the_command() {
    let second = Duration::from_secs(1);
    let config = GuardianConfig {
        policy: TerminationPolicy {
            kill_after: second,
            lead_time: second,
            may_outlast_lease: false,
            max_hold: None,
            kills_after_forwarded_term: false,
            leave_running: false,
            background_wait: second,
            signal_descendants: false,
        },
        began: Moment::ZERO,
        lease_until: second * 3,
    };
    let mut state = JobState::new(config, true);
    for delivery in [Delivery::Forward, Delivery::Done] {
        let actions = state.handle(Event::Signal(Signal::INT, Delivery::Done), second);
        let message = ToGuardian::Signal(Signal::INT.as_raw(), delivery);
        assert_eq!(actions, [Action::Send(message)]);
        let started = FromGuardian::Started {
            pid: 2,
            group: None,
        };
        state.handle(Event::Message(started), second);
    }
}
