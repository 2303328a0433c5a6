//! A job: a command that runs under a lock. The lock is held until the command and all its
//! descendants have exited.

use std::ffi::OsString;
use std::io::{self, IsTerminal as _};
use std::os::unix::process::ExitStatusExt as _;
use std::pin::pin;
use std::process::ExitStatus;
use std::time::Duration;

use redlock_console::output::setting;
use redlock_console::processes::{POLL_INTERVAL, adopt_orphans, now};
use redlock_console::signals::ENDING;
use redlock_console::{Exit, Failure};
use redlock_quorum::{ExtendError, Guard, Released};
use rustix::process::Signal;
use tokio::time::{sleep, timeout};

use super::child_handle::{Command, EnvVariable};
use super::guardian_protocol::{BackgroundLimit, FromGuardian};
use super::terminal_modes::SavedTerminalModes;
use crate::subcommands::run::options::{Client, ProcessEvents};

/// How long after a forwarded SIGTERM a command that still runs is reported: well before
/// `docker stop` kills the container, which it does after 10 s.
const SLOW_STOP: Duration = Duration::from_secs(5);
/// A practically infinite timeout, for a timer that has not been started.
const FOR_EVER: Duration = Duration::from_secs(30 * 365 * 24 * 3600);

pub(crate) struct Job<'a> {
    pub(crate) guard: Guard,
    pub(crate) minimum_hold: MinimumHold,
    pub(crate) client: &'a Client,
}

/// How long the lock remains held after the command has exited (`--hold-at-least`).
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct MinimumHold {
    /// The minimum hold time, counted from the acquisition.
    pub(crate) at_least: Duration,
    /// Whether the minimum also applies if the command has failed.
    pub(crate) after_failure: bool,
}

/// The outcome of a command.
struct CommandOutcome {
    interruption: Option<Interruption>,
    /// Whether a signal was forwarded to the command. If so, a SIGKILL may be due to
    /// `--kill-after`.
    was_signalled: bool,
    /// The exit code that replaces the command's 0, because its background work was cut short.
    unfinished: Option<Exit>,
}

/// Why redlock has terminated a command of its own accord. The status of such a command does not
/// show whether its work is done.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Interruption {
    /// The guard has reported a loss, or the guardian's deadline has passed.
    LockLost,
    HeldTooLong,
    GuardianDied,
}

impl Job<'_> {
    /// Runs the command to completion, and then releases the lock or leaves it to expire. On an
    /// error, the guard is dropped, so the client releases the lock in the background. The client's
    /// shutdown waits for that release.
    pub(crate) async fn run(
        self,
        command: &[OsString],
        variables: &[EnvVariable],
        events: &mut ProcessEvents,
    ) -> Result<Exit, Failure> {
        // Adopt orphans, so that we can still terminate the command's descendants if the guardian
        // is killed.
        adopt_orphans();
        let termination = self.client.termination;
        let terminal = SavedTerminalModes::save();
        let reaper = &mut events.reaper;
        let mut command =
            Command::start(command, &self.guard, variables, termination, reaper).await?;
        let CommandOutcome {
            interruption,
            was_signalled,
            unfinished,
        } = self.wait_for_exit(&mut command, events).await?;
        if let Some(failure) = command.exec_failure() {
            return Err(failure);
        }
        let status = command.status();
        if let Some(terminal) = terminal
            && (interruption.is_some() || status.is_none_or(|it| it.signal().is_some()))
        {
            terminal.restore();
        }
        if interruption == Some(Interruption::HeldTooLong) {
            return Err(Failure::HeldTooLong {
                key: self.guard.resource().to_owned(),
                command: status,
                max_hold: termination.max_hold.unwrap_or_default(),
            });
        }
        // Only a loss names the nodes that have failed, and only after a renewal can the lock be
        // released. One of them happens within the lead time. A slow renewal can leave less than the
        // lead time, so any gain counts.
        let mut left = termination.lead_time;
        while interruption == Some(Interruption::LockLost)
            && !events.is_ending
            && self.guard.is_valid()
            && self.guard.remaining() <= left
        {
            left = self.guard.remaining();
            tokio::select! {
                () = sleep(POLL_INTERVAL) => {}
                _ = events.next_stop_request() => events.is_ending = true,
            }
        }
        // Check the guard even if no loss was reported. After a machine suspend, we may notice the
        // command's exit before the report that the lease has expired.
        if interruption == Some(Interruption::LockLost) || !self.guard.is_valid() {
            return Err(self.lock_lost_failure(status));
        }
        // A command without a status could not be killed, which has been reported.
        let mut exit = status.map_or(Exit::SYSTEM, Exit::of_command);
        if interruption == Some(Interruption::GuardianDied) {
            let ending = status.map(|status| format!(". The command ended with {status}"));
            self.client.report.notice(format_args!(
                "redlock's guardian process was killed, so the job was terminated. Check for \
                 unfinished work{}",
                ending.unwrap_or_default()
            ));
            if status.is_none_or(|status| status.success()) {
                exit = Exit::by_signal(Signal::KILL);
            }
        } else if exit == Exit::by_signal(Signal::KILL) && !was_signalled {
            // Report a possible OOM kill, which the kernel only writes to its own log.
            self.client.report.notice(
                "the command was killed (SIGKILL), but not by redlock. The cause may be the \
                 kernel's out-of-memory killer; check `dmesg`",
            );
        }
        let MinimumHold {
            at_least,
            after_failure,
        } = self.minimum_hold;
        // Unfinished background work does not count for `--release-on-failure`: with a helper that
        // the script has forgotten, every host would repeat the job.
        let has_failed =
            exit != Exit::SUCCESS || unfinished.is_some_and(|it| it != Exit::UNFINISHED);
        let exit = unfinished.unwrap_or(exit);
        if at_least.is_zero() || (has_failed && !after_failure) {
            return self.release_lock(status).await.map(|()| exit);
        }
        self.leave_lock_to_expire(status, exit, events).await
    }

    /// Waits until the command and its descendants have exited, or have proved impossible to kill.
    async fn wait_for_exit(
        &self,
        command: &mut Command,
        events: &mut ProcessEvents,
    ) -> Result<CommandOutcome, Failure> {
        let ProcessEvents {
            signals,
            reaper,
            is_ending,
            ..
        } = events;
        let termination = self.client.termination;
        let mut interruption = None;
        let mut was_signalled = false;
        let mut deadline_poll = pin!(sleep(Duration::ZERO));
        let mut patience = pin!(sleep(FOR_EVER));
        let mut slow_stop = pin!(sleep(FOR_EVER));
        let mut has_forwarded_term = false;
        let mut stopped_by = None;
        let mut awaited = None;
        let mut unfinished = None;
        loop {
            tokio::select! {
                biased;
                message = command.next_guardian_message() => match message {
                    Some(FromGuardian::Started(_)) => {}
                    Some(FromGuardian::NotStarted(number)) => {
                        let source = io::Error::from_raw_os_error(number);
                        return Err(Failure::System { action: "start the command", source });
                    }
                    Some(FromGuardian::Ended(_)) => {
                        if termination.leave_running && interruption.is_none() {
                            break;
                        }
                    }
                    Some(FromGuardian::DeadlinePassed) => {
                        interruption = Some(Interruption::LockLost);
                        patience.as_mut().reset(now() + termination.max_duration());
                    }
                    Some(FromGuardian::HeldTooLong) => {
                        interruption = Some(Interruption::HeldTooLong);
                        patience.as_mut().reset(now() + termination.max_duration());
                    }
                    Some(FromGuardian::Awaited(names)) => {
                        self.report_awaited(&names);
                        awaited = Some(names);
                    }
                    Some(FromGuardian::CutShort(names, limit)) => {
                        unfinished = Some(self.report_cut_short(&names, limit, stopped_by));
                    }
                    Some(FromGuardian::Left(names)) => self.report_leftovers(&names),
                    Some(FromGuardian::Overdue(names)) => self.report_overdue(&names),
                    Some(FromGuardian::Gone) => break,
                    Some(FromGuardian::Stuck(names)) => {
                        *is_ending = true;
                        self.report_unkillable(&names);
                        break;
                    }
                    None => {
                        interruption.get_or_insert(Interruption::GuardianDied);
                        let stuck = command.terminate_without_guardian(&self.guard).await;
                        *is_ending |= !stuck.is_empty();
                        self.report_unkillable(&stuck);
                        break;
                    }
                },
                _ = self.guard.lost(), if interruption.is_none() => {
                    interruption = Some(Interruption::LockLost);
                    command.terminate().await;
                    patience.as_mut().reset(now() + termination.max_duration());
                }
                signal = signals.next() => {
                    was_signalled = true;
                    *is_ending |= matches!(signal, Signal::INT | Signal::TERM);
                    // A running command may take SIGHUP as a request to reload.
                    let has_ended = command.status().is_some();
                    if ENDING.contains(&signal) && (signal != Signal::HUP || has_ended) {
                        stopped_by = Some(signal);
                        command.stop_waiting().await;
                    }
                    command.forward_signal(signal).await;
                    if signal == Signal::TERM && !has_forwarded_term {
                        has_forwarded_term = true;
                        slow_stop.as_mut().reset(now() + SLOW_STOP);
                    }
                }
                () = slow_stop.as_mut(), if command.status().is_none() && interruption.is_none() => {
                    self.report_slow_stop();
                    slow_stop.as_mut().reset(now() + FOR_EVER);
                }
                () = deadline_poll.as_mut(), if self.guard.is_valid() => {
                    let pause = command.update_deadline(&self.guard).await;
                    deadline_poll.as_mut().reset(now() + pause);
                }
                () = reaper.wait_for_child_exit() => command.reap_children(),
                () = patience.as_mut() => {
                    command.kill_guardian();
                    patience.as_mut().reset(now() + FOR_EVER);
                }
            }
        }
        // Ctrl-C and systemd signal the background processes too. These can then exit before the
        // guardian ends the wait, and even before we have seen our own signal.
        if let (Some(names), None, None) = (&awaited, unfinished, interruption) {
            if stopped_by.is_none() {
                let signal = timeout(POLL_INTERVAL, signals.next_ending()).await.ok();
                stopped_by = signal.filter(|signal| ENDING.contains(signal));
            }
            if stopped_by.is_some() {
                *is_ending = true;
                unfinished = Some(self.report_cut_short(names, BackgroundLimit::Wait, stopped_by));
            }
        }
        Ok(CommandOutcome {
            interruption,
            was_signalled,
            unfinished,
        })
    }

    fn report_slow_stop(&self) {
        if !self.client.termination.signal_descendants {
            self.client.report.notice(format_args!(
                "the command is still running {} after SIGTERM, and keeps the lock. If it is a \
                 script whose trap waits for a foreground child, see --signal-descendants",
                setting(SLOW_STOP)
            ));
        }
    }

    /// Prints only on a terminal, because cron would mail this for a job that succeeds.
    fn report_awaited(&self, names: &[String]) {
        if io::stderr().is_terminal() {
            self.client.report.notice(format_args!(
                "waiting up to {} for the command's background processes (see \
                 --wait-for-background): {}",
                setting(self.client.termination.background_wait),
                names.join(", ")
            ));
        }
    }

    /// Returns the exit code for the unfinished work.
    fn report_cut_short(
        &self,
        names: &[String],
        limit: BackgroundLimit,
        stopped_by: Option<Signal>,
    ) -> Exit {
        let names = names.join(", ");
        let report = self.client.report;
        if let Some(signal) = stopped_by {
            report.notice(format_args!(
                "a signal has ended the wait for the command's background processes, so they are \
                 terminated. Check for unfinished work: {names}"
            ));
            return Exit::by_signal(signal);
        }
        let termination = self.client.termination;
        match limit {
            BackgroundLimit::Wait => report.notice(format_args!(
                "these background processes are still running {} after the command has exited, \
                 and are terminated: {names}\nIf they have work to finish, let the script wait \
                 for them, or raise --wait-for-background. If they do not, set that option to 0s",
                setting(termination.background_wait)
            )),
            BackgroundLimit::MaxHold => report.notice(format_args!(
                "the lock has reached its max_hold of {}, so these background processes are \
                 terminated: {names}\nIf they have work to finish, raise max_hold. If they do \
                 not, set --wait-for-background to 0s",
                setting(termination.max_hold.unwrap_or_default())
            )),
        }
        Exit::UNFINISHED
    }

    fn report_leftovers(&self, names: &[String]) {
        if !names.is_empty() {
            self.client.report.notice(format_args!(
                "the command left processes running. They get SIGTERM now and SIGKILL after {} \
                 (see --kill-after and --leave-running): {}",
                setting(self.client.termination.kill_after),
                names.join(", ")
            ));
        }
    }

    fn report_overdue(&self, names: &[String]) {
        if !names.is_empty() {
            self.client.report.notice(format_args!(
                "these processes are still running {} after SIGTERM, and get SIGKILL (see \
                 --kill-after): {}",
                setting(self.client.termination.kill_after),
                names.join(", ")
            ));
        }
    }

    fn report_unkillable(&self, names: &[String]) {
        if !names.is_empty() {
            self.client.report.notice(format_args!(
                "warning: these processes could not be killed, and keep running without the lock: \
                 {}",
                names.join(", ")
            ));
        }
    }

    fn lock_lost_failure(&self, command: Option<ExitStatus>) -> Failure {
        let key = self.guard.resource().to_owned();
        let loss = self.guard.check().err();
        if loss.is_none() {
            self.client.report.notice(format_args!(
                "the lock on {key:?} was not renewed in time to keep the command running. The \
                 nodes or this host were unresponsive for most of the TTL; see --ttl"
            ));
        }
        Failure::LockLost {
            key,
            command,
            loss: loss.map(Box::new),
        }
    }

    /// Stops renewing the lock, and leaves its keys on the nodes until `--hold-at-least` has
    /// elapsed. During an outage that can take up to a TTL, so a signal ends the retries.
    async fn leave_lock_to_expire(
        self,
        status: Option<ExitStatus>,
        exit: Exit,
        events: &mut ProcessEvents,
    ) -> Result<Exit, Failure> {
        let Self {
            guard,
            minimum_hold: MinimumHold { at_least, .. },
            client,
            ..
        } = self;
        let key = guard.resource().to_owned();
        let interrupted = async {
            if !events.is_ending {
                events.next_terminating_signal().await;
            }
            // Healthy nodes still get the time to confirm.
            sleep(client.settings.node_timeout()).await;
        };
        let reason = tokio::select! {
            biased;
            left = guard.leave_with_exit_code(at_least, exit.code()) => match left {
                Ok(()) => return Ok(exit),
                Err(ExtendError::Lost { .. }) => {
                    return Err(Failure::LockLost { key, command: status, loss: None });
                }
                Err(error) => error.to_string(),
            },
            () = interrupted => "a signal arrived before enough nodes had replied".to_owned(),
        };
        let time = setting(at_least);
        client.report.notice(format_args!(
            "warning: {key:?} should stay held for {time}, but may expire earlier: {reason}"
        ));
        Ok(exit)
    }

    async fn release_lock(self, status: Option<ExitStatus>) -> Result<(), Failure> {
        let was_held = self.guard.is_valid();
        let Self { guard, client, .. } = self;
        let key = guard.resource().to_owned();
        match guard.release().await {
            Ok(Released::InTime) => {}
            // The lock was lost after the command had exited, and the loss has been reported.
            Ok(_) if !was_held => {}
            Ok(Released::AlreadyExpired | _) => {
                return Err(Failure::LockLost {
                    key,
                    command: status,
                    loss: None,
                });
            }
            Err(error) => {
                let ttl = setting(client.lease.key_ttl);
                client.report.notice(format_args!(
                    "warning: {error}; others may have to wait for up to {ttl}"
                ));
            }
        }
        Ok(())
    }
}
