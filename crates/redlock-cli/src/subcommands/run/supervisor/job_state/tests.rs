use super::*;

const SECOND: Duration = Duration::from_secs(1);

fn config() -> GuardianConfig {
    GuardianConfig {
        policy: TerminationPolicy {
            kill_after: SECOND,
            lead_time: SECOND,
            may_outlast_lease: false,
            max_hold: None,
            kills_after_forwarded_term: false,
            leave_running: false,
            background_wait: SECOND,
            signal_descendants: false,
        },
        began: Moment::ZERO,
        lease_until: SECOND * 3,
    }
}

#[test]
fn ctrl_c_is_forwarded_only_if_it_precedes_the_start_of_the_command() {
    let mut state = JobState::new(config(), true);
    for delivery in [Delivery::Forward, Delivery::Done] {
        let actions = state.handle(Event::Signal(Signal::INT, Delivery::Done), SECOND);
        let message = ToGuardian::Signal(Signal::INT.as_raw(), delivery);
        assert_eq!(actions, [Action::Send(message)]);
        let started = FromGuardian::Started {
            pid: 2,
            group: None,
        };
        state.handle(Event::Message(started), SECOND);
    }
}

/// The tool sees its SIGTERM first, but the command has exited before the guardian could forward it.
#[test]
fn work_counts_as_cut_unless_the_command_may_have_got_sigterm_too() {
    use FromGuardian::{CutShort, Ended, Gone, TermReceived, WorkFound};

    let term = Signal::TERM.as_raw();
    let by_term = BackgroundLimit::Signal(term);
    let names = vec!["upload".to_owned()];
    let found = || WorkFound(names.clone());
    let cut = || CutShort(names.clone(), by_term);
    for (had_terminal, reports, cut_by) in [
        (false, vec![found(), cut()], Some(by_term)),
        (false, vec![found()], Some(by_term)),
        (false, vec![TermReceived, found(), cut()], None),
        (true, vec![found(), cut()], Some(by_term)),
        (true, vec![found()], None),
    ] {
        let mut state = JobState::new(config(), had_terminal);
        state.handle(Event::Signal(Signal::TERM, Delivery::Forward), SECOND);
        let ended = Ended(CommandExit {
            status: 0,
            at: SECOND,
            ending_signals: 0,
        });
        for message in [vec![ended], reports.clone(), vec![Gone]].concat() {
            state.handle(Event::Message(message), SECOND);
        }
        state.handle(Event::Tick(Some(SECOND * 2)), SECOND);
        assert_eq!(state.ending().cut_by, cut_by, "{had_terminal} {reports:?}");
    }
}
