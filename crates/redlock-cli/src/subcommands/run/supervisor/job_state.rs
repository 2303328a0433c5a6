//! The state machine of the tool while its command runs. It passes the lease and signals on to the
//! guardian, takes the place of a guardian that has died, and collects the job's [`Ending`].

use std::time::Duration;

use redlock_console::Exit;
use redlock_console::processes::KILL_TIMEOUT;
use redlock_console::signals::ENDING;
use rustix::process::Signal;

use super::Moment;
use super::countdown::Countdown;
use super::ending::{Ending, Interruption};
use super::guardian_protocol::{BackgroundLimit, CommandExit, Delivery, FromGuardian, ToGuardian};
use super::guardian_state::LINGER;
use super::policy::{GuardianConfig, TerminationPolicy};

/// How long after a forwarded SIGTERM a command that still runs is reported: well before
/// `docker stop` kills the container, which it does after 10 s.
pub(super) const SLOW_STOP: Duration = Duration::from_secs(5);
/// The guardian's extra time to finish, counted from when the command should have ended. After
/// that, the guardian is killed.
pub(super) const GUARDIAN_GRACE_PERIOD: Duration = Duration::from_secs(2);
/// How long after the end of background work a signal still counts as its cause. Ctrl-C and
/// systemd signal all processes, so the work can die before we have seen our own signal.
const SIGNAL_LAG: Duration = Duration::from_millis(20);

/// How often the lease is polled for a renewal within the time that the guardian has left. A
/// renewal is more urgent the later it succeeds, so the polls get denser towards the deadline.
const POLLS_PER_TIME_LEFT: u32 = 100;
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(5);
const POLL_INTERVAL_MAX: Duration = Duration::from_millis(100);
/// The smallest change of the deadline that is sent to the guardian. Two readings of one deadline
/// differ slightly, because each reads the clock twice.
const DEADLINE_CHANGE_MIN: Duration = Duration::from_millis(1);

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Event {
    /// The driver first reports the signals that have arrived, because one may have caused the message.
    Message(FromGuardian),
    GuardianDied,
    Signal(Signal, Delivery),
    /// Follows every other event, and each wake-up. Has the rest of the lease, which the driver
    /// reads after the time; `None` if the lock is lost.
    Tick(Option<Duration>),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Action {
    Send(ToGuardian),
    /// Send SIGCONT to the guardian. If somebody has stopped it, it would neither forward a signal nor
    /// notice the command's exit, while the lock is renewed forever.
    ResumeGuardian,
    KillGuardian,
    /// Run the guardian's state machine in this process. Later messages go there.
    TakeOver(GuardianConfig),
    RestoreTerminal,
    Notify(Notice),
}

/// What the user is told about the job.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Notice {
    SlowStop,
    Awaited(Vec<String>),
    CutShort(Vec<String>, BackgroundLimit),
    Left(Vec<String>),
    Overdue(Vec<String>),
    Unkillable(Vec<String>),
    /// Has the command's raw `waitpid` status.
    GuardianDied(Option<i32>),
    /// The command got a SIGKILL that the tool has not caused.
    KilledByOthers,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct JobState {
    /// What the guardian knows, with the last end of the lease that it was sent.
    config: GuardianConfig,
    had_terminal: bool,
    phase: Phase,
    /// Whether the guardian has reported the start of the command.
    has_started: bool,
    ending: Ending,
    work: Work,
    signals: SignalLog,
    /// The rest of the lease at the last tick.
    lease_left: Option<Duration>,
    poll_at: Moment,
    slow_stop_at: Option<Moment>,
    /// Whether no further command may start.
    is_last: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Phase {
    /// The guardian is in charge. If it has to end the command, it counts as unresponsive at this
    /// moment, as after a pause of the host.
    Guarded(Option<Moment>),
    GuardianKilled,
    TakenOver,
    /// No process is left to wait for, but the ending may still change.
    Settling,
    Finished,
}

/// The background work that a signal would leave unfinished, with its names.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Work {
    None,
    Running(Vec<String>),
    JustEnded(Vec<String>, Countdown),
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct SignalLog {
    has_any: bool,
    first_term_at: Option<Moment>,
    /// Whether SIGTERM preceded the report of the command's exit.
    is_term_early: bool,
    /// Whether the guardian has got a SIGTERM of its own, as from systemd.
    has_guardian_term: bool,
    /// How many of the [`ENDING`] signals have arrived, and the last of them.
    ending: u32,
    last_ending: Option<i32>,
    /// How many of those have reached the running command.
    in_time: u32,
}

/// Whether `signal` ends a tool that has no command. SIGUSR1, SIGUSR2 and, unless there was a
/// terminal, SIGHUP are meant to make a command reload or rotate logs, and must not end a candidate.
pub(crate) fn is_stop_request(signal: Signal, had_terminal: bool) -> bool {
    match signal {
        Signal::USR1 | Signal::USR2 | Signal::WINCH => false,
        Signal::HUP => had_terminal,
        _ => true,
    }
}

impl JobState {
    pub(super) fn new(config: GuardianConfig, had_terminal: bool) -> Self {
        Self {
            config,
            had_terminal,
            phase: Phase::Guarded(None),
            has_started: false,
            ending: Ending::default(),
            work: Work::None,
            signals: SignalLog::default(),
            lease_left: Some(config.lease_until.saturating_sub(config.began)),
            poll_at: config.began,
            slow_stop_at: None,
            is_last: false,
        }
    }

    /// When the next [`Event::Tick`] is due; `None` once the job has ended.
    pub(super) fn wake_at(&self) -> Option<Moment> {
        let unresponsive_at = match self.phase {
            Phase::Guarded(at) => at,
            Phase::GuardianKilled | Phase::TakenOver | Phase::Settling => None,
            Phase::Finished => return None,
        };
        let work = match &self.work {
            Work::JustEnded(_, lag) => Some(lag.poll_at()),
            Work::None | Work::Running(_) => None,
        };
        let timers = [unresponsive_at, work, self.slow_stop_at];
        Some(timers.into_iter().flatten().fold(self.poll_at, Moment::min))
    }

    /// How the job has ended. Final once [`wake_at`](Self::wake_at) returns `None`.
    pub(super) fn ending(&self) -> Ending {
        self.ending
    }

    /// Whether no further command may start, because the user has asked the tool to stop, or because
    /// a process could not be killed.
    pub(super) fn is_last(&self) -> bool {
        self.is_last
    }

    pub(super) fn knows_of_loss(&self) -> bool {
        self.lease_left.is_none()
    }

    pub(super) fn handle(&mut self, event: Event, now: Moment) -> Vec<Action> {
        match event {
            Event::Message(message) => self.handle_message(message, now),
            Event::GuardianDied => self.take_over(),
            Event::Signal(signal, delivery) => self.handle_signal(signal, delivery, now),
            Event::Tick(lease_left) => self.handle_tick(lease_left, now),
        }
    }

    /// Whether the guardian's messages are still of interest.
    pub(super) fn has_processes(&self) -> bool {
        !matches!(self.phase, Phase::Settling | Phase::Finished)
    }

    fn handle_message(&mut self, message: FromGuardian, now: Moment) -> Vec<Action> {
        let notify = |notice| vec![Action::Notify(notice)];
        let is_stopped = self.may_share_term_with_command();
        match message {
            FromGuardian::Started { .. } => self.has_started = true,
            FromGuardian::NotStarted(_) => {}
            FromGuardian::Ended(exit) => self.handle_command_exit(exit),
            FromGuardian::TermReceived => self.signals.has_guardian_term = true,
            FromGuardian::WorkFound(_) | FromGuardian::Awaited(_) if is_stopped => {}
            // A terminal is no evidence: the work would hardly have survived a signal to its group.
            FromGuardian::CutShort(names, _) if is_stopped && self.signals.has_guardian_term => {
                return notify(Notice::Left(names));
            }
            FromGuardian::DeadlinePassed => self.interrupt(Interruption::LockLost, now),
            FromGuardian::HeldTooLong => self.interrupt(Interruption::HeldTooLong, now),
            FromGuardian::WorkFound(names) => self.work = Work::Running(names),
            FromGuardian::WorkEnded => self.handle_work_ended(now),
            FromGuardian::Awaited(names) => {
                self.work = Work::Running(names.clone());
                return notify(Notice::Awaited(names));
            }
            FromGuardian::CutShort(names, limit) => return vec![self.cut_short(names, limit)],
            FromGuardian::Left(names) => return notify(Notice::Left(names)),
            FromGuardian::Overdue(names) => return notify(Notice::Overdue(names)),
            // The processes must not continue after a loss. The guardian's exit starts a takeover.
            FromGuardian::Detached if self.ending.interruption.is_some() => {}
            FromGuardian::Gone | FromGuardian::Detached => return self.settle(now),
            FromGuardian::Stuck(names) => {
                self.is_last = true;
                return [self.settle(now), notify(Notice::Unkillable(names))].concat();
            }
        }
        Vec::new()
    }

    /// If all processes get SIGTERM, as from systemd, the command can exit before the guardian has heard
    /// of that signal. Our own SIGTERM then precedes the guardian's report. That order proves nothing if
    /// the report has waited for long, as during a pause of this process.
    fn handle_command_exit(&mut self, exit: CommandExit) {
        self.ending.status = Some(exit.status);
        let signals = &mut self.signals;
        signals.in_time = exit.ending_signals;
        signals.is_term_early = signals
            .first_term_at
            .is_some_and(|at| at < exit.at + LINGER);
    }

    /// Whether the sender of our SIGTERM may have stopped the command too: by signalling all processes,
    /// or the group that we share on a terminal. The command then decides what must finish, and its
    /// background processes are no work. A SIGTERM for us alone counts only if it is forwarded in time.
    fn may_share_term_with_command(&self) -> bool {
        self.signals.is_term_early && (self.signals.has_guardian_term || self.had_terminal)
    }

    fn interrupt(&mut self, interruption: Interruption, now: Moment) {
        self.ending.interruption = self.ending.interruption.max(Some(interruption));
        if let Phase::Guarded(unresponsive_at) = &mut self.phase {
            let allowed = KILL_TIMEOUT + GUARDIAN_GRACE_PERIOD;
            let allowed = allowed.saturating_add(self.config.policy.kill_after);
            unresponsive_at.get_or_insert(now.saturating_add(allowed));
        }
    }

    fn take_over(&mut self) -> Vec<Action> {
        let mut policy = TerminationPolicy {
            leave_running: false,
            background_wait: Duration::ZERO,
            ..self.config.policy
        };
        if self.phase == Phase::GuardianKilled {
            // The time for stopping has passed.
            policy.kill_after = Duration::ZERO;
        }
        self.phase = Phase::TakenOver;
        let died = Some(Interruption::GuardianDied);
        self.ending.interruption = self.ending.interruption.max(died);
        let config = GuardianConfig {
            policy,
            ..self.config
        };
        vec![Action::TakeOver(config), Action::Send(ToGuardian::End)]
    }

    fn handle_signal(&mut self, signal: Signal, delivery: Delivery, now: Moment) -> Vec<Action> {
        let signals = &mut self.signals;
        signals.has_any = true;
        if ENDING.contains(&signal) {
            signals.ending = signals.ending.saturating_add(1);
            signals.last_ending = Some(signal.as_raw());
        }
        if signal == Signal::TERM && signals.first_term_at.is_none() {
            signals.first_term_at = Some(now);
            self.slow_stop_at = Some(now + SLOW_STOP);
        }
        if !self.has_processes() {
            self.is_last |= is_stop_request(signal, self.had_terminal);
            return Vec::new();
        }
        self.is_last |= matches!(signal, Signal::INT | Signal::TERM);
        // The terminal cannot have reached a command that did not exist.
        let delivery = if self.has_started {
            delivery
        } else {
            Delivery::Forward
        };
        vec![Action::Send(ToGuardian::Signal(signal.as_raw(), delivery))]
    }

    fn handle_work_ended(&mut self, now: Moment) {
        if let Work::Running(names) = &mut self.work {
            // In two steps, because after a pause a timer can fire before a signal is read.
            let lag = Countdown::new(SIGNAL_LAG, SIGNAL_LAG / 2, now);
            self.work = Work::JustEnded(std::mem::take(names), lag);
        }
    }

    fn cut_short(&mut self, names: Vec<String>, limit: BackgroundLimit) -> Action {
        self.work = Work::None;
        self.ending.cut_by = Some(limit);
        Action::Notify(Notice::CutShort(names, limit))
    }

    fn settle(&mut self, now: Moment) -> Vec<Action> {
        self.phase = Phase::Settling;
        self.handle_work_ended(now);
        let exit_code = self.ending.exit_status().and_then(|status| status.code());
        if self.ending.interruption.is_none() && exit_code.is_some() {
            return Vec::new();
        }
        vec![Action::RestoreTerminal]
    }

    fn handle_tick(&mut self, lease_left: Option<Duration>, now: Moment) -> Vec<Action> {
        let awaits_renewal = self.awaits_renewal(lease_left);
        let mut actions = Vec::from_iter(self.poll_lease(lease_left, now));
        actions.extend(self.poll_work(now));
        if self.slow_stop_at.take_if(|at| *at <= now).is_some()
            && self.ending == Ending::default()
            && !self.config.policy.signal_descendants
        {
            actions.push(Action::Notify(Notice::SlowStop));
        }
        if matches!(self.phase, Phase::Guarded(_)) {
            actions.push(Action::ResumeGuardian);
        }
        if matches!(self.phase, Phase::Guarded(Some(at)) if at <= now) {
            self.phase = Phase::GuardianKilled;
            actions.push(Action::KillGuardian);
        }
        if self.phase == Phase::Settling && self.work == Work::None && !awaits_renewal {
            self.phase = Phase::Finished;
            actions.extend(self.last_notice().map(Action::Notify));
        }
        actions
    }

    /// Whether the guardian's deadline has passed, and the lease is neither lost nor renewed. Only
    /// a loss names the nodes that have failed, and only after a renewal can the lock be released.
    /// One of them happens within the lead time. A slow renewal can leave less than the lead time,
    /// so any gain counts.
    fn awaits_renewal(&self, lease_left: Option<Duration>) -> bool {
        self.ending.interruption == Some(Interruption::LockLost)
            && !self.is_last
            && lease_left.is_some_and(|left| left <= self.config.policy.reserve())
            && lease_left <= self.lease_left
    }

    fn poll_lease(&mut self, lease_left: Option<Duration>, now: Moment) -> Option<Action> {
        self.lease_left = lease_left;
        let Some(left) = lease_left else {
            self.poll_at = now + POLL_INTERVAL_MAX;
            let is_news = self.ending.interruption.is_none();
            self.interrupt(Interruption::LockLost, now);
            return is_news.then_some(Action::Send(ToGuardian::End));
        };
        let until_deadline = left.saturating_sub(self.config.policy.reserve());
        let interval = until_deadline / POLLS_PER_TIME_LEFT;
        self.poll_at = now + interval.clamp(POLL_INTERVAL_MIN, POLL_INTERVAL_MAX);
        let until = now + left;
        if until.abs_diff(self.config.lease_until) < DEADLINE_CHANGE_MIN {
            return None;
        }
        self.config.lease_until = until;
        Some(Action::Send(ToGuardian::LeaseUntil(until)))
    }

    /// Counts work that has just ended as cut short, if a signal has arrived since the command's exit.
    fn poll_work(&mut self, now: Moment) -> Option<Action> {
        let Work::JustEnded(names, lag) = &mut self.work else {
            return None;
        };
        lag.handle_poll(now);
        if self.ending.interruption.is_none()
            && self.signals.ending > self.signals.in_time
            && let Some(signal) = self.signals.last_ending
        {
            let names = std::mem::take(names);
            return Some(self.cut_short(names, BackgroundLimit::Signal(signal)));
        }
        if lag.is_over() {
            self.work = Work::None;
        }
        None
    }

    fn last_notice(&self) -> Option<Notice> {
        let killed = Some(Exit::by_signal(Signal::KILL));
        let exit = self.ending.exit_status().map(Exit::of_command);
        match self.ending.interruption {
            Some(Interruption::GuardianDied) => Some(Notice::GuardianDied(self.ending.status)),
            None if exit == killed && !self.signals.has_any => Some(Notice::KilledByOthers),
            Some(Interruption::LockLost | Interruption::HeldTooLong) | None => None,
        }
    }
}

#[cfg(test)]
mod tests {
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
}
