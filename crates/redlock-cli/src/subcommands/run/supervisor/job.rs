//! A job: a command that runs under a lock. The lock is held until the command and all its
//! descendants have exited.

use std::ffi::OsString;
use std::io;
use std::process::ExitStatus;

use redlock_console::output::setting;
use redlock_console::processes::adopt_orphans;
use redlock_console::{Exit, Failure};
use redlock_quorum::{ExtendError, Guard, Released};
use rustix::process::Signal;
use tokio::time::sleep;

use super::child_handle::Command;
use super::ending::{Ending, MinimumHold, Verdict};
use super::guardian_protocol::FromGuardian;
use super::job_state::{Action, Event, JobState};
use super::notices::format_notice;
use super::policy::GuardianConfig;
use super::terminal_modes::SavedTerminalModes;
use super::{now, sleep_towards};
use crate::subcommands::run::options::{Client, ProcessEvents};

/// An environment variable for the command, as (name, value). The name begins with `REDLOCK_`.
pub(super) type EnvVariable = (&'static str, String);

pub(crate) struct Job<'a> {
    pub(crate) guard: Guard,
    pub(crate) minimum_hold: MinimumHold,
    pub(crate) client: &'a Client,
}

impl Job<'_> {
    /// Runs the command to completion, and then releases the lock or leaves it to expire. On an
    /// error, or a signal before the start, the guard is dropped, so the client releases the lock in
    /// the background. The client's shutdown waits for that release.
    pub(crate) async fn run(
        self,
        command: &[OsString],
        variables: &[EnvVariable],
        events: &mut ProcessEvents,
    ) -> Result<Exit, Failure> {
        // Adopt orphans, so that we can still terminate the command's descendants if the guardian
        // is killed.
        adopt_orphans();
        let terminal = SavedTerminalModes::save();
        let began = now();
        let config = GuardianConfig {
            policy: self.client.termination,
            began,
            lease_until: began + self.guard.remaining(),
        };
        let start = Command::start(command, &self.guard, variables, config, &mut events.reaper);
        let command = tokio::select! {
            biased;
            signal = events.signals.next_ending() => return Ok(Exit::by_signal(signal)),
            command = start => command?,
        };
        let ending = self.supervise(command, config, terminal, events).await?;
        let status = ending.exit_status();
        match ending.verdict(self.minimum_hold) {
            Verdict::Release(exit) => self.release_lock(status).await.map(|()| exit),
            Verdict::Leave(exit) => self.leave_lock_to_expire(status, exit, events).await,
            Verdict::LockLost => Err(self.lock_lost_failure(status)),
            Verdict::HeldTooLong => Err(Failure::HeldTooLong {
                key: self.guard.resource().to_owned(),
                command: status,
                max_hold: self.client.termination.max_hold.unwrap_or_default(),
            }),
        }
    }

    /// Drives [`JobState`] until the command and its descendants have exited, or have proved
    /// impossible to kill.
    async fn supervise(
        &self,
        mut command: Command,
        config: GuardianConfig,
        terminal: Option<SavedTerminalModes>,
        events: &mut ProcessEvents,
    ) -> Result<Ending, Failure> {
        let reaper = &mut events.reaper;
        let mut state = JobState::new(config, events.had_terminal);
        while let Some(wake_at) = state.wake_at() {
            let event = tokio::select! {
                biased;
                message = command.receive(reaper), if state.has_processes() => match message {
                    Some(FromGuardian::NotStarted(number)) => {
                        let source = io::Error::from_raw_os_error(number);
                        return Err(Failure::System { action: "start the command", source });
                    }
                    Some(message) => Some(Event::Message(message)),
                    None => Some(Event::GuardianDied),
                },
                _ = self.guard.lost(), if !state.knows_of_loss() => None,
                signal = events.signals.next() => Some(Event::Signal(signal, command.delivery_of(signal))),
                () = sleep_towards(wake_at) => None,
            };
            let mut inputs = Vec::new();
            if matches!(event, Some(Event::Message(_))) {
                for signal in events.signals.take_arrived().await {
                    inputs.push(Event::Signal(signal, command.delivery_of(signal)));
                }
            }
            inputs.extend(event);
            let now = now();
            let lease_left = self.guard.is_valid().then(|| self.guard.remaining());
            for event in inputs.into_iter().chain([Event::Tick(lease_left)]) {
                for action in state.handle(event, now) {
                    self.perform(action, &mut command, terminal.as_ref());
                }
            }
        }
        events.is_ending |= state.is_last();
        let ending = state.ending();
        let failure = command.exec_failure(ending.exit_status());
        failure.map_or(Ok(ending), Err)
    }

    fn perform(
        &self,
        action: Action,
        command: &mut Command,
        terminal: Option<&SavedTerminalModes>,
    ) {
        match action {
            Action::Send(message) => command.send(message),
            Action::ResumeGuardian => command.signal_guardian(Signal::CONT),
            Action::KillGuardian => command.signal_guardian(Signal::KILL),
            Action::TakeOver(config) => command.take_over(config),
            Action::RestoreTerminal => terminal.into_iter().for_each(SavedTerminalModes::restore),
            Action::Notify(notice) => {
                if let Some(text) = format_notice(notice, self.client.termination) {
                    self.client.report.notice(text);
                }
            }
        }
    }

    fn lock_lost_failure(&self, command: Option<ExitStatus>) -> Failure {
        let key = self.guard.resource().to_owned();
        let loss = self.guard.check().err();
        if loss.is_none() {
            self.client.report.notice(format_args!(
                "the lock on {key:?} had not expired, but only the time for stopping the command \
                 was left. The nodes or this host were unresponsive for most of the TTL; see --ttl"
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
