//! The state machine that decides which signal the command and its descendants get, and when.
//!
//! A command may handle SIGTERM and exit with 0, so its status does not show that it was cut short.
//! The guardian therefore sends its reason for each signal that the tool has not asked for: before the
//! signal, if the exit code depends on it. This table lists all signals other than forwarded ones:
//!
//! | cause | message |
//! |---|---|
//! | the lock is lost, or the tool takes the place of a dead guardian | receives [`ToGuardian::End`] |
//! | only the lead time of the lease is left | [`FromGuardian::DeadlinePassed`] |
//! | `max_hold` passes | [`FromGuardian::HeldTooLong`] |
//! | background work outlasts its wait | [`FromGuardian::CutShort`] |
//! | the command has exited before descendants that are no work | [`FromGuardian::Left`] |
//! | `--kill-after` passes after a forwarded SIGTERM | [`FromGuardian::Overdue`] |
//! | the tool dies | none |

use std::time::Duration;

use redlock_console::processes::{KILL_TIMEOUT, POLL_INTERVAL, Sweep};
use redlock_console::signals::ENDING;
use rustix::process::Signal;

use super::Moment;
use super::countdown::Countdown;
use super::guardian_protocol::{BackgroundLimit, CommandExit, Delivery, FromGuardian, ToGuardian};
use super::policy::{GuardianConfig, KILL_MARGIN, TerminationPolicy};

/// How long descendants may take to exit by themselves after the command has exited: long enough to
/// drain a pipe. Also the interval between searches for background work.
pub(super) const LINGER: Duration = Duration::from_millis(500);
/// After a pause, the wait for a renewal takes at most one in this many parts of the time that is left
/// for stopping. It must cover a retry, which takes up to 500 ms: the first renewal does not count if its
/// reply precedes the new observation of the nodes.
const RENEWAL_WAIT_PARTS: u32 = 2;
/// A longer time between two rounds of SIGKILL is a pause, in which the processes could not die.
const SWEEP_INTERVAL_MAX: Duration = Duration::from_secs(1);
/// How long SIGKILL is repeated at most, because a process that survives it can start others forever.
const KILLING_MAX: Duration = KILL_TIMEOUT.saturating_mul(2);
/// The time of the next search while one is running. Its result sets the real time.
const AFTER_RESULT: Moment = Moment::MAX;

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) enum Event {
    /// The driver reports exits first, so that a signal never counts as received by a command that
    /// has exited.
    Message(ToGuardian),
    ToolDied,
    /// Has the raw `waitpid` status. Precedes the exits of orphans that have not been reaped yet.
    CommandExited(i32),
    /// A descendant has exited that had become our child.
    OrphanExited,
    /// The kernel reports that no descendant is left.
    AllExited,
    /// The result of [`Action::FindWork`]: the names of the background work, including any that has
    /// exited and is not reaped. A search takes time, so other events can precede its result.
    WorkSearched(Vec<String>),
    /// The result of [`Action::TerminateFeeders`].
    FeedersTerminated(Vec<String>),
    /// The result of [`Action::Kill`], which takes a search as well.
    Swept(Sweep),
    /// Time has passed. Follows each batch of messages, which must have all that arrived earlier,
    /// because one may extend the lease.
    Tick,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Action {
    Send(FromGuardian),
    /// Send the names of the processes, once a search has found them.
    SendNames(Listing),
    SignalCommand(Signal),
    SignalAll(Signal),
    FindWork,
    /// Send SIGTERM to the daemons without which the background work cannot end.
    TerminateFeeders,
    /// Send SIGTERM and SIGCONT to all processes.
    Terminate,
    /// Send SIGKILL to all processes.
    Kill,
}

/// A message that names the processes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Listing {
    Left,
    Overdue,
    Stuck,
}

impl Listing {
    pub(super) fn to_message(self, names: Vec<String>) -> FromGuardian {
        match self {
            Self::Left => FromGuardian::Left(names),
            Self::Overdue => FromGuardian::Overdue(names),
            Self::Stuck => FromGuardian::Stuck(names),
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct GuardianState {
    policy: TerminationPolicy,
    hold_until: Option<Moment>,
    lease_until: Moment,
    /// The end of the wait for a renewal, if a pause has outlasted the deadline of this lease.
    renewal_wait_end: Option<Moment>,
    phase: Phase,
    /// When `kill_after` has passed since the first SIGTERM that it applies to.
    kill_at: Option<Moment>,
    /// How many of the [`ENDING`] signals the tool has reported.
    ending_signals: u32,
    /// Whether the command has got a forwarded SIGTERM. It then decides what must finish.
    is_asked_to_stop: bool,
    /// The signal that ends the wait for background work.
    stopped_by: Option<i32>,
    has_tool: bool,
    /// The signals that all processes have got since the last tick.
    broadcast: Vec<i32>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Phase {
    Running,
    /// The command has exited, and its descendants have until this moment to exit too.
    Lingering(Moment),
    Awaiting(BackgroundWait),
    /// The processes have got SIGTERM. They are polled at this moment, because outside Linux we are
    /// not notified when an orphan exits.
    Terminating(Moment),
    Killing {
        sweep_at: Moment,
        /// Runs while no further child gets its first SIGKILL.
        timeout: Countdown,
        /// Runs from the first SIGKILL.
        limit: Countdown,
    },
    Finished,
}

/// The wait for the background work of a command that has succeeded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct BackgroundWait {
    /// When the command exited.
    since: Moment,
    search_at: Moment,
    stage: WaitStage,
}

/// How far the wait has got. Each stage is reached with a message to the tool.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
enum WaitStage {
    Begun,
    WorkFound,
    Announced,
    FeedersTerminated,
}

#[derive(Clone, Copy, Debug)]
enum Timer {
    MaxHold,
    /// Only the lead time of the lease is left.
    Deadline,
    /// `kill_after` has passed since a forwarded SIGTERM.
    Overdue,
    LingerEnd,
    Search,
    Kill,
    Poll,
}

impl GuardianState {
    pub(super) fn new(config: GuardianConfig) -> Self {
        let max_hold = config.policy.max_hold;
        Self {
            policy: config.policy,
            hold_until: max_hold.map(|max_hold| config.began.saturating_add(max_hold)),
            lease_until: config.lease_until,
            renewal_wait_end: None,
            phase: Phase::Running,
            kill_at: None,
            ending_signals: 0,
            is_asked_to_stop: false,
            stopped_by: None,
            has_tool: true,
            broadcast: Vec::new(),
        }
    }

    /// When the next [`Event::Tick`] is due; `None` once the guardian has finished.
    pub(super) fn wake_at(&self) -> Option<Moment> {
        self.timers().map(|(_, at)| at).min()
    }

    /// Returns the actions for `event`, in their order.
    pub(super) fn handle(&mut self, event: Event, now: Moment) -> Vec<Action> {
        if self.phase == Phase::Finished {
            return Vec::new();
        }
        match event {
            Event::Message(ToGuardian::LeaseUntil(until)) => {
                self.lease_until = until;
                self.renewal_wait_end = None;
                Vec::new()
            }
            Event::Message(ToGuardian::Signal(number, delivery)) => {
                let signal = Signal::from_named_raw(number);
                signal.map_or_default(|signal| self.handle_signal(signal, delivery, now))
            }
            Event::Message(ToGuardian::End) => self.terminate(None, now),
            Event::ToolDied => {
                self.has_tool = false;
                self.terminate(None, now)
            }
            Event::CommandExited(status) => self.handle_command_exited(status, now),
            Event::OrphanExited => {
                self.search_by(now);
                Vec::new()
            }
            Event::AllExited => self.finish(Action::Send(FromGuardian::Gone)),
            Event::WorkSearched(work) => self.handle_work_searched(work, now),
            Event::FeedersTerminated(names) => self.handle_feeders_terminated(names),
            Event::Swept(sweep) => self.handle_swept(sweep, now),
            Event::Tick => {
                self.broadcast.clear();
                let due = self.timers().find(|(_, at)| *at <= now);
                due.map_or_default(|(timer, _)| self.handle_timer(timer, now))
            }
        }
    }

    /// The timers of the current phase. If several are due, the first one fires.
    fn timers(&self) -> impl Iterator<Item = (Timer, Moment)> + use<> {
        let deadline = self.renewal_wait_end.unwrap_or(self.deadline());
        let deadline = Some((Timer::Deadline, deadline));
        let overdue = self.kill_at.map(|at| (Timer::Overdue, at));
        let kill = |at| (Timer::Kill, at);
        let timers = match self.phase {
            Phase::Running => {
                let max_hold = self.hold_until.map(|at| (Timer::MaxHold, at));
                [max_hold, deadline, overdue]
            }
            Phase::Lingering(until) => [deadline, overdue, Some((Timer::LingerEnd, until))],
            Phase::Awaiting(wait) => [deadline, overdue, Some((Timer::Search, wait.search_at))],
            Phase::Terminating(poll_at) => [
                self.last_chance().map(kill),
                self.kill_at.map(kill),
                Some((Timer::Poll, poll_at)),
            ],
            Phase::Killing { sweep_at, .. } => [Some(kill(sweep_at)), None, None],
            Phase::Finished => [None; 3],
        };
        timers.into_iter().flatten()
    }

    fn deadline(&self) -> Moment {
        self.lease_until.saturating_sub(self.policy.reserve())
    }

    /// Begins to wait for a renewal, once per lease, and returns whether it has. A late timer shows a
    /// pause of the host, in which the tool could not renew either. The wait is no longer than the
    /// timer was late, so that a punctual timer takes nothing from the time for stopping.
    fn await_renewal(&mut self, now: Moment) -> bool {
        let lateness = now.saturating_sub(self.deadline());
        let time_to_stop = self.lease_until.saturating_sub(now + KILL_MARGIN);
        let wait = lateness.min(time_to_stop / RENEWAL_WAIT_PARTS);
        let begins = self.renewal_wait_end.is_none() && !wait.is_zero();
        if begins {
            self.renewal_wait_end = Some(now + wait);
        }
        begins
    }

    /// The latest time for SIGKILL. A renewal after SIGTERM postpones it, so that the command keeps
    /// all of `kill_after`. Without the tool, nobody renews the lease, so it always applies.
    fn last_chance(&self) -> Option<Moment> {
        let applies = !self.policy.may_outlast_lease || !self.has_tool;
        applies.then(|| self.lease_until.saturating_sub(KILL_MARGIN))
    }

    fn handle_timer(&mut self, timer: Timer, now: Moment) -> Vec<Action> {
        let reason = match timer {
            Timer::MaxHold => Action::Send(FromGuardian::HeldTooLong),
            Timer::Deadline => {
                if self.await_renewal(now) {
                    return Vec::new();
                }
                Action::Send(FromGuardian::DeadlinePassed)
            }
            Timer::LingerEnd => Action::SendNames(Listing::Left),
            Timer::Overdue => return vec![Action::SendNames(Listing::Overdue), self.kill(now)],
            Timer::Search => return vec![self.find_work()],
            Timer::Kill => return vec![self.kill(now)],
            Timer::Poll => {
                self.phase = Phase::Terminating(now + POLL_INTERVAL);
                return Vec::new();
            }
        };
        self.terminate(Some(reason), now)
    }

    fn handle_signal(&mut self, signal: Signal, delivery: Delivery, now: Moment) -> Vec<Action> {
        if ENDING.contains(&signal) {
            self.ending_signals = self.ending_signals.saturating_add(1);
            match (self.phase, signal) {
                // A running command may take SIGHUP as a request to reload.
                (Phase::Running, Signal::HUP) => {}
                (Phase::Running, Signal::TERM) => self.is_asked_to_stop = true,
                _ => self.stopped_by = Some(signal.as_raw()),
            }
            self.search_by(now);
        }
        if signal == Signal::TERM && self.policy.kills_after_forwarded_term {
            self.start_kill_timer(now);
        }
        let is_awaiting = matches!(self.phase, Phase::Awaiting(_));
        let kills_unnoticed = !ENDING.contains(&signal) && signal != Signal::WINCH;
        match delivery {
            Delivery::Done => Vec::new(),
            // The signal is meant for a command that has exited. It would kill background work that
            // has no handler, and nothing would report that.
            Delivery::Forward if is_awaiting && kills_unnoticed => Vec::new(),
            // A backlog of signals to a large group would delay SIGKILL. The kernel merges pending
            // signals too.
            Delivery::Forward if self.broadcast.contains(&signal.as_raw()) => Vec::new(),
            Delivery::Forward if self.policy.signal_descendants => {
                self.broadcast.push(signal.as_raw());
                vec![Action::SignalAll(signal)]
            }
            // The command knows best which work its children must finish before they stop.
            Delivery::Forward => vec![Action::SignalCommand(signal)],
        }
    }

    // Background work

    fn handle_command_exited(&mut self, status: i32, now: Moment) -> Vec<Action> {
        let is_by_itself = self.phase == Phase::Running;
        let awaits_work = is_by_itself
            && status == 0
            && !self.is_asked_to_stop
            && !self.policy.leave_running
            && !self.policy.background_wait.is_zero();
        let ended = Action::Send(FromGuardian::Ended(CommandExit {
            status,
            at: now,
            ending_signals: self.ending_signals,
        }));
        if awaits_work {
            self.phase = Phase::Awaiting(BackgroundWait {
                since: now,
                search_at: now,
                stage: WaitStage::Begun,
            });
            // At once, because a signal may end the work, and the tool must know that there was some.
            return vec![ended, self.find_work()];
        }
        if is_by_itself && self.policy.leave_running {
            self.phase = Phase::Finished;
            return vec![ended, Action::Send(FromGuardian::Detached)];
        }
        if is_by_itself {
            self.phase = Phase::Lingering(now + LINGER);
        }
        vec![ended]
    }

    fn find_work(&mut self) -> Action {
        if let Phase::Awaiting(wait) = &mut self.phase {
            wait.search_at = AFTER_RESULT;
        }
        Action::FindWork
    }

    fn search_by(&mut self, at: Moment) {
        if let Phase::Awaiting(wait) = &mut self.phase {
            wait.search_at = wait.search_at.min(at);
        }
    }

    fn handle_work_searched(&mut self, names: Vec<String>, now: Moment) -> Vec<Action> {
        let Phase::Awaiting(mut wait) = self.phase else {
            // A timer has overtaken the search, and the tool must know that there was work.
            let has_work = !names.is_empty();
            return Vec::from_iter(
                has_work.then_some(Action::Send(FromGuardian::WorkFound(names))),
            );
        };
        let linger_end = wait.since + LINGER;
        if names.is_empty() {
            self.phase = Phase::Lingering(linger_end);
            return vec![Action::Send(FromGuardian::WorkEnded)];
        }
        let (limit, limit_at) = self.first_limit(wait.since);
        let cut_at = limit_at.max(linger_end);
        if cut_at <= now {
            let message = FromGuardian::CutShort(names, limit);
            return self.terminate(Some(Action::Send(message)), now);
        }
        let is_lingering = now < linger_end;
        let next = if is_lingering {
            linger_end
        } else {
            now + LINGER
        };
        wait.search_at = next.min(cut_at);
        let mut actions = Vec::new();
        if wait.advance_to(WaitStage::WorkFound) {
            actions.push(Action::Send(FromGuardian::WorkFound(names.clone())));
        }
        if !is_lingering && wait.advance_to(WaitStage::Announced) {
            actions.push(Action::Send(FromGuardian::Awaited(names)));
        } else if wait.stage == WaitStage::Announced {
            actions.push(Action::TerminateFeeders);
        }
        self.phase = Phase::Awaiting(wait);
        actions
    }

    /// Returns what ends a wait that began at `since`, and when.
    fn first_limit(&self, since: Moment) -> (BackgroundLimit, Moment) {
        let wait_end = since.saturating_add(self.policy.background_wait);
        match (self.stopped_by, self.hold_until) {
            (Some(signal), _) => (BackgroundLimit::Signal(signal), since),
            (None, Some(at)) if at < wait_end => (BackgroundLimit::MaxHold, at),
            (None, _) => (BackgroundLimit::Wait, wait_end),
        }
    }

    fn handle_feeders_terminated(&mut self, names: Vec<String>) -> Vec<Action> {
        match &mut self.phase {
            Phase::Awaiting(wait) if !names.is_empty() => {
                wait.advance_to(WaitStage::FeedersTerminated);
                vec![Action::Send(FromGuardian::Left(names))]
            }
            Phase::Running
            | Phase::Lingering(_)
            | Phase::Awaiting(_)
            | Phase::Terminating(_)
            | Phase::Killing { .. }
            | Phase::Finished => Vec::new(),
        }
    }

    // Termination

    /// Sends SIGTERM only once: a second one would also terminate the processes that are started in
    /// order to clean up.
    fn terminate(&mut self, reason: Option<Action>, now: Moment) -> Vec<Action> {
        if matches!(self.phase, Phase::Terminating(_) | Phase::Killing { .. }) {
            return Vec::new();
        }
        // A cleanup would run beside the next holder.
        let signal = if self.last_chance().is_some_and(|at| at <= now) {
            self.kill(now)
        } else {
            self.start_kill_timer(now);
            self.phase = Phase::Terminating(now + POLL_INTERVAL);
            Action::Terminate
        };
        reason.into_iter().chain([signal]).collect()
    }

    fn start_kill_timer(&mut self, now: Moment) {
        let kill_at = now.saturating_add(self.policy.kill_after);
        self.kill_at.get_or_insert(kill_at);
    }

    fn kill(&mut self, now: Moment) -> Action {
        if let Phase::Killing {
            sweep_at,
            timeout,
            limit,
        } = &mut self.phase
        {
            *sweep_at = AFTER_RESULT;
            timeout.handle_poll(now);
            limit.handle_poll(now);
        } else {
            self.phase = Phase::Killing {
                sweep_at: AFTER_RESULT,
                timeout: Countdown::new(KILL_TIMEOUT, SWEEP_INTERVAL_MAX, now),
                limit: Countdown::new(KILLING_MAX, SWEEP_INTERVAL_MAX, now),
            };
        }
        Action::Kill
    }

    /// Gives up once every child has refused SIGKILL, or has survived it for [`KILL_TIMEOUT`]. A
    /// process that cannot be found becomes a child when its parent dies, and restarts that time, up
    /// to [`KILLING_MAX`].
    fn handle_swept(&mut self, sweep: Sweep, now: Moment) -> Vec<Action> {
        let Phase::Killing {
            sweep_at,
            timeout,
            limit,
        } = &mut self.phase
        else {
            return Vec::new();
        };
        if sweep == Sweep::NewChild {
            *timeout = Countdown::new(KILL_TIMEOUT, SWEEP_INTERVAL_MAX, now);
        }
        if timeout.is_over() || limit.is_over() {
            return self.finish(Action::SendNames(Listing::Stuck));
        }
        *sweep_at = now + POLL_INTERVAL;
        Vec::new()
    }

    fn finish(&mut self, last: Action) -> Vec<Action> {
        self.phase = Phase::Finished;
        vec![last]
    }
}

impl BackgroundWait {
    /// Returns whether the wait had not reached `stage` yet.
    fn advance_to(&mut self, stage: WaitStage) -> bool {
        let is_new = self.stage < stage;
        self.stage = self.stage.max(stage);
        is_new
    }
}

#[cfg(test)]
mod tests {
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
}
