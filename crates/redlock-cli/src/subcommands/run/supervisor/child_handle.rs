//! The handle through which `redlock run` controls the user's command: normally through the
//! guardian process, or directly if the guardian was killed.

use std::ffi::OsString;
use std::fs::File;
use std::io;
use std::os::unix::net;
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::process::ExitStatus;
use std::time::Duration;

use nix::unistd::{self, getpgid, getpgrp, tcgetpgrp};
use redlock_console::processes::{Descendants, KILL_TIMEOUT, Reaped, Reaper, now};
use redlock_console::{Failure, clock};
use redlock_quorum::Guard;
use rustix::process::{Pid, Signal, kill_process};
use serde::{Deserialize, Serialize};
use tokio::net::{UnixListener, UnixStream};
use tokio::time::timeout;

use super::exec_shim;
use super::guardian::{GuardianConfig, KILL_MARGIN};
use super::guardian_protocol::{Channel, FromGuardian, ToGuardian};
use super::platform::{
    GROUP_OUTSIDE_NAMESPACE, is_trusted_peer, own_executable_command, random_socket_name,
    remove_socket, socket_address,
};

/// An environment variable for the command, as (name, value). The name begins with [`PREFIX`].
pub(crate) type EnvVariable = (&'static str, String);

/// The prefix of the environment variables that are set for the command. If the command is itself a
/// client of this library, it interprets an unknown variable with this prefix as a setting.
const PREFIX: &str = "REDLOCK_";
/// Each variable is also set under this prefix, in place of `REDLOCK_`. No client interprets these
/// aliases as settings.
const ALIAS_PREFIX: &str = "REDLOCKRUN_";

/// The environment variable that holds the lock's resource name.
const RESOURCE_VARIABLE: &str = "REDLOCK_RESOURCE";
/// The environment variable that holds the fencing token. With the token, a data store can reject
/// the command's writes after another owner has acquired the lock.
const FENCING_TOKEN_VARIABLE: &str = "REDLOCK_FENCING_TOKEN";

/// How long the guardian may take to start and connect, even on a busy machine.
const START_TIMEOUT: Duration = Duration::from_secs(20);
/// The guardian's extra time to finish, counted from when the command should have ended. After
/// that, the guardian is killed.
const GUARDIAN_GRACE_PERIOD: Duration = Duration::from_secs(2);

/// How often the lease is polled for a renewal within the time that the guardian has left. A
/// renewal is more urgent the later it succeeds, so the polls get denser towards the deadline.
const POLLS_PER_TIME_LEFT: u32 = 100;
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(5);
const POLL_INTERVAL_MAX: Duration = Duration::from_millis(100);
/// The smallest change of the deadline that is sent to the guardian. Two readings of one deadline
/// differ slightly, because each reads the clock twice.
const DEADLINE_CHANGE_MIN: Duration = Duration::from_millis(1);

/// The policy for terminating the command and its descendants.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct TerminationPolicy {
    /// Time from SIGTERM to SIGKILL.
    pub(crate) kill_after: Duration,
    /// The command gets SIGTERM when only this much of the lease is left.
    pub(crate) lead_time: Duration,
    /// Whether the user has chosen a `kill_after` that does not fit into the lease. Otherwise
    /// SIGKILL comes before the lease ends.
    pub(crate) may_outlast_lease: bool,
    /// The command gets SIGTERM when it has run for this long.
    pub(crate) max_hold: Option<Duration>,
    /// Whether a forwarded SIGTERM is also followed by SIGKILL after `kill_after`.
    pub(crate) limit_passed_on: bool,
    /// Whether descendants may keep running after the command has exited by itself.
    pub(crate) leave_running: bool,
    /// How long the background processes of a command that has succeeded may take. With zero, they
    /// are treated like daemons.
    pub(crate) background_wait: Duration,
    /// Whether a forwarded signal also goes to the command's descendants.
    pub(crate) signal_descendants: bool,
}

impl TerminationPolicy {
    /// The time after which a guardian that is terminating the command counts as unresponsive.
    pub(super) fn max_duration(self) -> Duration {
        self.kill_after + KILL_TIMEOUT + GUARDIAN_GRACE_PERIOD
    }
}

/// A handle to the running command and its guardian process.
#[derive(Debug)]
pub(super) struct Command {
    channel: Channel,
    /// The socket that receives the error number if `exec` of the command fails.
    listener: net::UnixListener,
    socket: String,
    program: OsString,
    guardian: Pid,
    /// The last deadline that was sent to the guardian.
    lease_until: u64,
    has_own_group: bool,
    descendants: Descendants,
    termination: TerminationPolicy,
}

impl Command {
    /// Starts the guardian, which starts `command`, a program and its arguments. The command
    /// inherits our stdin, stdout and stderr. If there is a terminal, the command also joins our
    /// process group, so that keyboard signals reach it.
    pub(super) async fn start(
        command: &[OsString],
        guard: &Guard,
        variables: &[EnvVariable],
        termination: TerminationPolicy,
        reaper: &mut Reaper,
    ) -> Result<Self, Failure> {
        let failed = Failure::refused("start the command's guardian");
        let program = command
            .first()
            .ok_or(Failure::Usage("no command given after `--`"))?
            .clone();
        let descendants = Descendants::from_now_on();
        let socket = random_socket_name()?;
        let listener =
            socket_address(&socket).and_then(|address| net::UnixListener::bind_addr(&address));
        let listener = listener.map_err(Failure::refused(
            "open a socket of the family AF_UNIX for the command's guardian",
        ))?;
        let group = File::open("/dev/tty").ok().map(|_| getpgrp().as_raw());
        let lease_until = lease_deadline_nanos(guard);
        let max_hold = termination.max_hold.map_or(u64::MAX, clock::nanos);
        let config = GuardianConfig {
            group,
            lease_until,
            hold_until: clock::now().saturating_add(max_hold),
            ending: termination,
        };
        // Numbers and flags can always be serialized.
        let config = serde_json::to_string(&config).unwrap_or_default();
        let mut guardian = own_executable_command().map_err(failed)?;
        guardian.args(["run-guardian", "--socket", &socket]);
        guardian.args(["--charge", &config, "--"]);
        guardian.args(command);
        let about_lock = [
            (RESOURCE_VARIABLE, guard.resource().to_owned()),
            (FENCING_TOKEN_VARIABLE, guard.fencing_token().to_string()),
        ];
        for (name, value) in about_lock.iter().chain(variables) {
            guardian
                .env(name, value)
                .env(name.replacen(PREFIX, ALIAS_PREFIX, 1), value);
        }
        for name in exec_shim::SYSTEMD_PID_VARIABLES {
            if std::env::var(name).is_ok_and(|pid| pid == std::process::id().to_string()) {
                guardian.env(name, exec_shim::PID_PLACEHOLDER);
                // Make the command rely on LISTEN_PID alone. Newer systemd versions also set
                // LISTEN_PIDFDID, which identifies this process instead of the command.
                guardian.env_remove("LISTEN_PIDFDID");
            }
        }
        // Give the guardian its own process group, so that it survives a signal that kills ours.
        // The exception is a sandbox in which our group has no id. There, the command can only join
        // our group by inheriting it from the guardian. So the guardian must stay in our group.
        if group != Some(GROUP_OUTSIDE_NAMESPACE) {
            guardian.process_group(0);
        }
        let guardian = Pid::from_child(&guardian.spawn().map_err(failed)?);
        let stream = accept_guardian(&listener, guardian, reaper)
            .await
            .map_err(failed)?;
        Ok(Self {
            channel: Channel::new(stream),
            listener,
            socket,
            program,
            guardian,
            lease_until,
            has_own_group: group.is_none(),
            descendants,
            termination,
        })
    }

    /// Receives the guardian's next message, or `None` if the guardian was killed. Cancel safe.
    pub(super) async fn next_guardian_message(&mut self) -> Option<FromGuardian> {
        let message = self.channel.receive().await;
        if let Some(FromGuardian::Started(pid)) = message
            && let Some(pid) = Pid::from_raw(pid)
        {
            self.descendants.set_command(pid, self.has_own_group);
        } else if let Some(FromGuardian::Ended(status)) = message {
            self.descendants.set_status(status);
        }
        message
    }

    /// Returns the command's status, once the guardian or this process has reaped it.
    pub(super) fn status(&self) -> Option<ExitStatus> {
        self.descendants.status().map(ExitStatus::from_raw)
    }

    /// Returns the failure if the process ended because the command could not be executed.
    pub(super) fn exec_failure(&self) -> Option<Failure> {
        let source = exec_shim::receive_exec_error(&self.listener)?;
        Some(Failure::Command {
            program: self.program.clone(),
            source,
        })
    }

    /// Forwards a signal that we received, unless the terminal has sent it to the command as well.
    pub(super) async fn forward_signal(&mut self, signal: Signal) {
        // Check the command's process group. Some commands, such as `timeout`, create their own
        // group, and then miss the signals from the terminal.
        let group_of = |pid: Pid| getpgid(Some(unistd::Pid::from_raw(pid.as_raw_nonzero().get())));
        let group = self.descendants.command().map(group_of);
        let is_reached = !matches!(group, Some(Ok(group)) if group != getpgrp());
        match guess_signal_origin(signal) {
            SignalOrigin::Terminal if is_reached => {}
            SignalOrigin::Terminal | SignalOrigin::Process => {
                self.channel
                    .send(&ToGuardian::Signal(signal.as_raw()))
                    .await;
            }
        }
    }

    pub(super) async fn stop_waiting(&mut self) {
        self.channel.send(&ToGuardian::StopWaiting).await;
    }

    pub(super) async fn terminate(&mut self) {
        self.channel.send(&ToGuardian::End).await;
    }

    /// Sends the lease's deadline to the guardian if it has changed. Returns the time until the
    /// next call is due.
    pub(super) async fn update_deadline(&mut self, guard: &Guard) -> Duration {
        let lease_until = lease_deadline_nanos(guard);
        let change = Duration::from_nanos(lease_until.abs_diff(self.lease_until));
        if change >= DEADLINE_CHANGE_MIN && guard.is_valid() {
            self.lease_until = lease_until;
            let message = ToGuardian::LeaseUntil(lease_until);
            self.channel.send(&message).await;
        }
        let left = guard.remaining().saturating_sub(self.termination.lead_time);
        (left / POLLS_PER_TIME_LEFT).clamp(POLL_INTERVAL_MIN, POLL_INTERVAL_MAX)
    }

    /// Kills a guardian that has not ended the command in time, as after a pause of the host. The
    /// time for stopping has passed by then.
    pub(super) fn kill_guardian(&mut self) {
        let _ = kill_process(self.guardian, Signal::KILL);
        self.termination.kill_after = Duration::ZERO;
    }

    /// Reaps the children that have ended. The command is one of them once the guardian has died.
    pub(super) fn reap_children(&mut self) {
        self.descendants.reap();
    }

    /// Terminates the processes that a killed guardian has left behind, by the guardian's rules. On
    /// Linux, the kernel has already killed the command itself, unless the command has changed its
    /// user or group. Returns the processes that could not be killed.
    pub(super) async fn terminate_without_guardian(&mut self, guard: &Guard) -> Vec<String> {
        let kill_at = now() + self.termination.kill_after;
        let may_outlast_lease = self.termination.may_outlast_lease;
        let is_time =
            || now() >= kill_at || (!may_outlast_lease && guard.remaining() <= KILL_MARGIN);
        self.descendants.terminate_and_wait(is_time).await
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
    guardian: Pid,
    reaper: &mut Reaper,
) -> io::Result<UnixStream> {
    listener.set_nonblocking(true)?;
    let accepts = UnixListener::from_std(listener.try_clone()?)?;
    let accepted = async {
        loop {
            tokio::select! {
                accepted = accepts.accept() => {
                    let (stream, _) = accepted?;
                    if is_trusted_peer(&stream, Some(guardian)) {
                        return Ok(stream);
                    }
                }
                () = reaper.wait_for_child_exit() => {
                    while let Reaped::Ended(pid, status) = Reaper::try_reap() {
                        if pid == guardian {
                            let status = ExitStatus::from_raw(status);
                            let ended = || io::Error::other(format!(
                                "it exited immediately with {status}"));
                            return accept_pending(listener, guardian)?.ok_or_else(ended);
                        }
                    }
                }
            }
        }
    };
    timeout(START_TIMEOUT, accepted)
        .await
        .unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into()))
}

/// Accepts the pending connection of a guardian that has already exited, if there is one. On a busy
/// machine, command and guardian may both finish before we accept. Their messages can still be read
/// from the connection.
fn accept_pending(listener: &net::UnixListener, guardian: Pid) -> io::Result<Option<UnixStream>> {
    while let Ok((stream, _)) = listener.accept() {
        if is_trusted_peer(&stream, Some(guardian)) {
            stream.set_nonblocking(true)?;
            return Ok(Some(UnixStream::from_std(stream)?));
        }
    }
    Ok(None)
}

fn lease_deadline_nanos(guard: &Guard) -> u64 {
    clock::now().saturating_add(clock::nanos(guard.remaining()))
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
