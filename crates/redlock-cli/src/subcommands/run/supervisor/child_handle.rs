//! The handle through which `redlock run` controls the user's command: normally through the
//! guardian process, or directly if the guardian was killed.

use std::collections::VecDeque;
use std::ffi::OsString;
use std::fs::File;
use std::io;
use std::mem::DropGuard;
use std::os::unix::net;
use std::os::unix::process::CommandExt as _;
use std::process::{Child, ExitStatus};
use std::time::Duration;

use nix::unistd::{self, getpgid, getpgrp, tcgetpgrp};
use redlock_console::Failure;
use redlock_console::processes::{Descendants, Reaper};
use redlock_quorum::Guard;
use rustix::process::{Pid, Signal, kill_process};
use tokio::net::{UnixListener, UnixStream};
use tokio::time::timeout;

use super::exec_shim::{self, ExecOutcome};
use super::guardian_driver::GuardianDriver;
use super::guardian_protocol::{Channel, CommandExit, Delivery, FromGuardian, GoAhead, ToGuardian};
use super::guardian_state::Event;
use super::job::EnvVariable;
use super::now;
use super::platform::{
    is_trusted_peer, own_executable_command, random_socket_name, remove_socket, socket_address,
};
use super::policy::GuardianConfig;

/// The environment variable that holds the lock's resource name.
const RESOURCE_VARIABLE: &str = "REDLOCK_RESOURCE";
/// The environment variable that holds the fencing token. With the token, a data store can reject
/// the command's writes after another owner has acquired the lock.
const FENCING_TOKEN_VARIABLE: &str = "REDLOCK_FENCING_TOKEN";

/// How long the guardian may take to start and connect, even on a busy machine.
const START_TIMEOUT: Duration = Duration::from_secs(20);
/// The exit code of a child that fails after `posix_spawn` has returned. POSIX reports no reason.
const SPAWN_FAILED: i32 = 127;

/// A handle to the running command and its guardian process.
#[derive(Debug)]
pub(super) struct Command {
    channel: Channel,
    /// The socket on which `run-exec` reports the [`ExecOutcome`].
    listener: net::UnixListener,
    socket: String,
    program: OsString,
    guardian: Pid,
    descendants: Descendants,
    /// The guardian's state machine, once this process has taken it over.
    substitute: Option<GuardianDriver>,
    /// The messages of the substitute that have not been received.
    inbox: VecDeque<FromGuardian>,
}

impl Command {
    /// Starts the guardian, which starts `command`, a program and its arguments. The command
    /// inherits our stdin, stdout and stderr. If there is a terminal, the command also joins our
    /// process group, so that keyboard signals reach it.
    ///
    /// If this fails or is cancelled, the command does not start.
    pub(super) async fn start(
        command: &[OsString],
        guard: &Guard,
        variables: &[EnvVariable],
        config: GuardianConfig,
        reaper: &mut Reaper,
    ) -> Result<Self, Failure> {
        let failed = Failure::refused("start the command's guardian");
        let program = command
            .first()
            .ok_or(Failure::Usage("no command given after `--`"))?
            .clone();
        let descendants = Descendants::from_now_on().await;
        let socket = random_socket_name()?;
        let listener =
            socket_address(&socket).and_then(|address| net::UnixListener::bind_addr(&address));
        let listener = listener.map_err(Failure::refused(
            "open a socket of the family AF_UNIX for the command's guardian",
        ))?;
        let has_terminal = File::open("/dev/tty").is_ok();
        // Numbers and flags can always be serialized.
        let config = serde_json::to_string(&config).unwrap_or_default();
        let mut guardian = own_executable_command().map_err(failed)?;
        guardian.args(["run-guardian", "--socket", &socket]);
        guardian.args(["--supervision", &config]);
        if has_terminal {
            guardian.arg("--on-terminal");
        } else {
            // The guardian must survive a signal that kills our process group.
            guardian.process_group(0);
        }
        guardian.arg("--").args(command);
        let about_lock = [
            (RESOURCE_VARIABLE, guard.resource().to_owned()),
            (FENCING_TOKEN_VARIABLE, guard.fencing_token().to_string()),
        ];
        for (name, value) in about_lock.iter().chain(variables) {
            guardian.env(name, value);
        }
        for name in exec_shim::SYSTEMD_PID_VARIABLES {
            if std::env::var(name).is_ok_and(|pid| pid == std::process::id().to_string()) {
                guardian.env(name, exec_shim::PID_PLACEHOLDER);
                // Make the command rely on LISTEN_PID alone. Newer systemd versions also set
                // LISTEN_PIDFDID, which identifies this process instead of the command.
                guardian.env_remove("LISTEN_PIDFDID");
            }
        }
        // A guardian that was not accepted would only print an error of its own.
        let mut guardian = DropGuard::new(guardian.spawn().map_err(failed)?, |mut guardian| {
            let _ = guardian.kill();
        });
        let stream = accept_guardian(&listener, &mut guardian, reaper)
            .await
            .map_err(failed)?;
        let mut channel = Channel::new(stream).await;
        channel.send(&GoAhead);
        Ok(Self {
            channel,
            listener,
            socket,
            program,
            guardian: Pid::from_child(&DropGuard::dismiss(guardian)),
            descendants,
            substitute: None,
            inbox: VecDeque::new(),
        })
    }

    /// Receives the guardian's next message, or `None` if the guardian has died. Reaps children in
    /// the meantime. Cancel safe.
    pub(super) async fn receive(&mut self, reaper: &mut Reaper) -> Option<FromGuardian> {
        while let Some(substitute) = &mut self.substitute {
            if let Some(message) = self.inbox.pop_front() {
                return Some(message);
            }
            substitute.wait(reaper).await;
            substitute.handle([], now(), &mut |message| self.inbox.push_back(message));
        }
        let message = loop {
            tokio::select! {
                biased;
                message = self.channel.receive() => break message,
                () = reaper.wait_for_child_exit() => {}
            }
            // The guardian has died, and the channel has not shown that yet.
            if let Some(status) = self.descendants.reap() {
                break Some(FromGuardian::Ended(CommandExit {
                    status,
                    at: now(),
                    ending_signals: 0,
                }));
            }
        };
        if let Some(FromGuardian::Started { pid, group }) = message
            && let Some(pid) = Pid::from_raw(pid)
        {
            self.descendants
                .set_command(pid, group.and_then(Pid::from_raw));
        } else if let Some(FromGuardian::Ended(_)) = message {
            self.descendants.forget_command();
        }
        message
    }

    pub(super) fn send(&mut self, message: ToGuardian) {
        let Some(substitute) = &mut self.substitute else {
            return self.channel.send(&message);
        };
        let mut send = |message| self.inbox.push_back(message);
        substitute.handle([Event::Message(message)], now(), &mut send);
    }

    /// Supervises the processes that a dead guardian has left behind. On Linux, the kernel has
    /// already killed the command itself, unless the command has changed its user or group.
    pub(super) fn take_over(&mut self, config: GuardianConfig) {
        let descendants = std::mem::take(&mut self.descendants);
        self.substitute = Some(GuardianDriver::new(config, descendants));
    }

    /// Returns the failure if the process ended with `status` because the command could not be
    /// executed.
    pub(super) fn exec_failure(&self, status: Option<ExitStatus>) -> Option<Failure> {
        let code = status.and_then(|status| status.code());
        match exec_shim::receive_outcome(&self.listener) {
            ExecOutcome::Failed(source) => Some(Failure::Command {
                program: self.program.clone(),
                source,
            }),
            ExecOutcome::NotReached if code == Some(SPAWN_FAILED) => Some(Failure::System {
                action: "start the command",
                source: io::Error::other("its process failed before it could execute the program"),
            }),
            ExecOutcome::NotReached | ExecOutcome::Executed => None,
        }
    }

    /// Returns how a signal that we have received reaches the command.
    pub(super) fn delivery_of(&self, signal: Signal) -> Delivery {
        // Check the command's process group. Some commands, such as `timeout`, create their own
        // group, and then miss the signals from the terminal.
        let group_of = |pid: Pid| getpgid(Some(unistd::Pid::from_raw(pid.as_raw_nonzero().get())));
        let group = self.descendants.command().map(group_of);
        let is_reached = !matches!(group, Some(Ok(group)) if group != getpgrp());
        match guess_signal_origin(signal) {
            SignalOrigin::Terminal if is_reached => Delivery::Done,
            SignalOrigin::Terminal | SignalOrigin::Process => Delivery::Forward,
        }
    }

    pub(super) fn signal_guardian(&self, signal: Signal) {
        let _ = kill_process(self.guardian, signal);
    }
}

impl Drop for Command {
    fn drop(&mut self) {
        remove_socket(&self.socket);
    }
}

/// Accepts the guardian's connection. Fails if the guardian exits without connecting, or times out.
async fn accept_guardian(
    listener: &net::UnixListener,
    guardian: &mut Child,
    reaper: &mut Reaper,
) -> io::Result<UnixStream> {
    listener.set_nonblocking(true)?;
    let accepts = UnixListener::from_std(listener.try_clone()?)?;
    let accepted = async {
        loop {
            tokio::select! {
                accepted = accepts.accept() => {
                    let (stream, _) = accepted?;
                    if is_trusted_peer(&stream, Some(Pid::from_child(guardian))) {
                        return Ok(stream);
                    }
                }
                () = reaper.wait_for_child_exit() => {
                    if let Some(status) = guardian.try_wait()? {
                        let text = format!("it exited immediately with {status}");
                        return Err(io::Error::other(text));
                    }
                }
            }
        }
    };
    timeout(START_TIMEOUT, accepted)
        .await
        .unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
}

/// The origin of a signal.
enum SignalOrigin {
    /// The keyboard. The terminal sends the signal to the whole foreground process group.
    Terminal,
    /// Another process, which has signalled only this one.
    Process,
}

/// Guesses where a signal came from. The terminal sends keyboard signals to its whole foreground
/// process group. A signal does not carry its origin, so SIGINT and SIGQUIT count as keyboard
/// signals whenever this process is in the foreground.
fn guess_signal_origin(signal: Signal) -> SignalOrigin {
    if signal != Signal::INT && signal != Signal::QUIT {
        return SignalOrigin::Process;
    }
    // Opening fails without a controlling terminal.
    let foreground = File::open("/dev/tty")
        .ok()
        .and_then(|terminal| tcgetpgrp(&terminal).ok());
    if foreground == Some(getpgrp()) {
        SignalOrigin::Terminal
    } else {
        SignalOrigin::Process
    }
}
