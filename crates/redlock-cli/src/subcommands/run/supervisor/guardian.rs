//! The guardian: a small supervisor process between `redlock run` and the command.
//!
//! Every descendant of the command is also a descendant of the guardian. The guardian outlives
//! `redlock run`, even if that is killed, so it can always terminate them.
//!
//! A command may handle SIGTERM and exit with 0, so its status does not show that it was cut short.
//! The guardian therefore sends its reason before each signal that `redlock run` has not asked for.
//! This table lists all signals other than forwarded ones:
//!
//! | cause | message | `redlock run` then |
//! |---|---|---|
//! | the lock is lost | receives [`ToGuardian::End`] | reports the loss, and exits with 74 |
//! | the guardian's deadline passes | [`FromGuardian::DeadlinePassed`] | does the same |
//! | `max_hold` passes | [`FromGuardian::HeldTooLong`] | names the limit, and exits with 74 |
//! | background processes outlast their wait or `max_hold` | [`FromGuardian::CutShort`] | names them, and fails |
//! | the command has exited before its other descendants | [`FromGuardian::Left`] | names them, and exits with the command's code |
//! | `--kill-after` passes after a forwarded SIGTERM | [`FromGuardian::Overdue`] | does the same |
//! | the guardian dies | EOF at `redlock run` | terminates the rest, says so, and fails |
//! | `redlock run` dies | EOF at the guardian | has the status of a killed process |
//!
//! The guardian's deadline is the lead time before the last end of the lease that it has received.
//! Its passing counts as a lost lock even if a renewal succeeds later, because the command was cut
//! short.

use std::ffi::OsString;
use std::fs::File;
use std::io;
use std::os::unix::net;
use std::os::unix::process::CommandExt as _;
use std::time::Duration;

use redlock_console::processes::{Descendants, POLL_INTERVAL, Reaper, adopt_orphans, now};
use redlock_console::signals::{ALL, Signals};
use redlock_console::{Exit, Failure, clock};
use rustix::process::{Pid, Signal, getpid, kill_process};
use rustix::stdio::{dup2_stderr, dup2_stdin, dup2_stdout};
use serde::{Deserialize, Serialize};
use tokio::net::UnixStream;
use tokio::time::{Instant, sleep, timeout};

use super::child_handle::TerminationPolicy;
use super::guardian_protocol::{BackgroundLimit, Channel, FromGuardian, ToGuardian};
use super::platform::{GROUP_OUTSIDE_NAMESPACE, own_executable_command, socket_address};

/// How long descendants may take to exit by themselves after the command has exited: long enough to
/// drain a pipe.
const LINGER: Duration = Duration::from_millis(500);
/// How long before the end of the lease the processes get SIGKILL, because they take time to die.
pub(super) const KILL_MARGIN: Duration = Duration::from_millis(50);
/// The longest interval between checks of the lease deadline. One long timer is not enough, because
/// timers do not advance while the machine is suspended.
const LEASE_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// The options with which `redlock run` starts the guardian.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// The socket on which `redlock run` listens.
    #[arg(long)]
    socket: String,
    /// As JSON.
    #[arg(long, value_parser = |text: &str| serde_json::from_str::<GuardianConfig>(text))]
    charge: GuardianConfig,
    #[arg(last = true, required = true)]
    command: Vec<OsString>,
}

/// The guardian's initial configuration, passed on its command line.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct GuardianConfig {
    /// The process group that the command joins. [`GROUP_OUTSIDE_NAMESPACE`] means the guardian's
    /// own group, and `None` gives the command a new group.
    pub(super) group: Option<i32>,
    /// The lease deadline, in the format of [`ToGuardian::LeaseUntil`].
    pub(super) lease_until: u64,
    /// When `max_hold` has passed, in the same format.
    pub(super) hold_until: u64,
    pub(super) ending: TerminationPolicy,
}

pub(crate) async fn run(args: Args) -> Result<Exit, Failure> {
    let failed = Failure::refused("guard the command");
    let mut reaper = Reaper::start()?;
    // The guardian must survive the signals that end `redlock run`, which are often sent to all
    // processes of a service. Install handlers instead of ignoring the signals, because the command
    // would inherit the "ignore" setting.
    let _handlers = Signals::listen(ALL)?;
    adopt_orphans();
    let mut channel = Channel::new(connect(&args.socket).map_err(failed)?);
    let command = match spawn_command(&args) {
        Ok(command) => command,
        Err(error) => {
            channel
                .send(&FromGuardian::NotStarted(
                    error.raw_os_error().unwrap_or_default(),
                ))
                .await;
            return Ok(Exit::SYSTEM);
        }
    };
    // Close our copies of the standard streams, so that readers of the command's pipes see EOF when
    // the command exits.
    let _ = close_standard_streams();
    channel
        .send(&FromGuardian::Started(command.as_raw_nonzero().get()))
        .await;
    let mut descendants = Descendants::default();
    descendants.set_command(command, args.charge.group.is_none());
    let guardian = Guardian {
        config: args.charge,
        channel,
        descendants,
        state: State::Running,
        kill_at: None,
        parent: Parent::Lives,
        has_terminated_daemons: false,
    };
    guardian.supervise(&mut reaper).await;
    Ok(Exit::SUCCESS)
}

fn connect(socket: &str) -> io::Result<UnixStream> {
    let stream = net::UnixStream::connect_addr(&socket_address(socket)?)?;
    stream.set_nonblocking(true)?;
    UnixStream::from_std(stream)
}

fn spawn_command(args: &Args) -> io::Result<Pid> {
    let mut command = own_executable_command()?;
    command
        .args(["run-exec", "--socket", &args.socket, "--parent"])
        .arg(getpid().as_raw_nonzero().to_string());
    command.arg("--").args(&args.command);
    let group = args.charge.group;
    if group != Some(GROUP_OUTSIDE_NAMESPACE) {
        command.process_group(group.unwrap_or(0));
    }
    Ok(Pid::from_child(&command.spawn()?))
}

fn close_standard_streams() -> io::Result<()> {
    let null = File::options().read(true).write(true).open("/dev/null")?;
    dup2_stdin(&null)?;
    dup2_stdout(&null)?;
    dup2_stderr(&null)?;
    Ok(())
}

struct Guardian {
    config: GuardianConfig,
    channel: Channel,
    descendants: Descendants,
    state: State,
    /// When the remaining processes get SIGKILL. A forwarded SIGTERM may set this while the command
    /// is still running.
    kill_at: Option<Instant>,
    parent: Parent,
    /// Whether the daemons have got SIGTERM ahead of the background processes.
    has_terminated_daemons: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Running,
    /// The command has exited by itself. Its descendants have until this instant to exit too.
    Lingering(Instant),
    /// The command has succeeded. Its background processes have until this instant to finish.
    Awaiting(Instant),
    /// The command and its descendants have been sent SIGTERM or SIGKILL.
    Terminating,
}

/// Whether the `redlock run` process is still alive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Parent {
    Lives,
    Died,
}

/// Whether the guardian keeps running or exits.
enum LoopControl {
    Continue,
    Exit,
}

impl Guardian {
    /// The guardian's event loop. Runs until no descendant is left.
    async fn supervise(mut self, reaper: &mut Reaper) {
        loop {
            if let LoopControl::Exit = self.reap_children().await {
                return;
            }
            self.read_pending_messages().await;
            if let LoopControl::Exit = self.handle_timers(now()).await {
                return;
            }
            let pause = self.time_to_next_event(now());
            let Self {
                channel, parent, ..
            } = &mut self;
            tokio::select! {
                () = reaper.wait_for_child_exit() => {}
                message = channel.receive(), if *parent == Parent::Lives => self.handle_message(message),
                () = sleep(pause) => {}
            }
        }
    }

    /// If the lease appears to have expired, reads the pending messages from `redlock run`. A later
    /// deadline may have arrived while this process was paused.
    async fn read_pending_messages(&mut self) {
        while self.parent == Parent::Lives
            && self.state != State::Terminating
            && self.time_to_deadline().is_zero()
            && let Ok(message) = timeout(POLL_INTERVAL, self.channel.receive()).await
        {
            self.handle_message(message);
        }
    }

    async fn reap_children(&mut self) -> LoopControl {
        if let Some(status) = self.descendants.reap() {
            self.channel.send(&FromGuardian::Ended(status)).await;
            if self.state == State::Running {
                if self.config.ending.leave_running {
                    return LoopControl::Exit;
                }
                if status != 0 {
                    self.config.ending.background_wait = Duration::ZERO;
                }
                self.state = State::Lingering(now() + LINGER);
            }
        }
        if !self.descendants.have_all_exited() {
            return LoopControl::Continue;
        }
        self.channel.send(&FromGuardian::Gone).await;
        LoopControl::Exit
    }

    async fn handle_timers(&mut self, now: Instant) -> LoopControl {
        // A renewal after SIGTERM postpones this, so the command keeps all of `kill_after`.
        if self.state == State::Terminating
            && !self.config.ending.may_outlast_lease
            && time_until(self.config.lease_until) <= KILL_MARGIN
        {
            self.schedule_kill_by(now);
        }
        if self.kill_at.is_some_and(|kill_at| now >= kill_at) {
            if self.state != State::Terminating {
                let names = self.descendants.running_names();
                self.channel.send(&FromGuardian::Overdue(names)).await;
                self.state = State::Terminating;
            }
            if self.descendants.kill() {
                return LoopControl::Continue;
            }
            let names = self.descendants.running_names();
            self.channel.send(&FromGuardian::Stuck(names)).await;
            return LoopControl::Exit;
        }
        let termination = self.config.ending;
        match self.state {
            State::Terminating => {}
            State::Running if time_until(self.config.hold_until).is_zero() => {
                self.channel.send(&FromGuardian::HeldTooLong).await;
                self.terminate(now);
            }
            _ if self.time_to_deadline().is_zero() => {
                self.channel.send(&FromGuardian::DeadlinePassed).await;
                self.terminate(now);
            }
            State::Lingering(until) if now >= until => {
                let background = self.descendants.background_names();
                if termination.background_wait.is_zero() || background.is_empty() {
                    self.terminate_leftovers(now).await;
                } else {
                    self.channel.send(&FromGuardian::Awaited(background)).await;
                    let rest = termination.background_wait.saturating_sub(LINGER);
                    self.state = State::Awaiting(now + rest);
                }
            }
            State::Awaiting(until) => {
                let background = self.descendants.background_names();
                if background.is_empty() {
                    self.terminate_leftovers(now).await;
                } else if now >= until {
                    self.cut_short(background, BackgroundLimit::Wait, now).await;
                } else if time_until(self.config.hold_until).is_zero() {
                    self.cut_short(background, BackgroundLimit::MaxHold, now)
                        .await;
                } else if !self.has_terminated_daemons {
                    let names = self.descendants.terminate_feeding_daemons();
                    self.has_terminated_daemons = !names.is_empty();
                    self.channel.send(&FromGuardian::Left(names)).await;
                }
            }
            State::Running | State::Lingering(_) => {}
        }
        LoopControl::Continue
    }

    async fn cut_short(&mut self, names: Vec<String>, limit: BackgroundLimit, now: Instant) {
        self.channel
            .send(&FromGuardian::CutShort(names, limit))
            .await;
        self.terminate(now);
    }

    async fn terminate_leftovers(&mut self, now: Instant) {
        let names = self.descendants.running_names();
        self.channel.send(&FromGuardian::Left(names)).await;
        self.terminate(now);
    }

    /// The time until the command must begin to stop, unless the lease is renewed.
    fn time_to_deadline(&self) -> Duration {
        time_until(self.config.lease_until).saturating_sub(self.config.ending.lead_time)
    }

    fn stop_waiting(&mut self, now: Instant) {
        let wait = &mut self.config.ending.background_wait;
        match self.state {
            State::Running => *wait = Duration::ZERO,
            State::Lingering(_) => *wait = LINGER.min(*wait),
            State::Awaiting(_) => self.state = State::Awaiting(now),
            State::Terminating => {}
        }
    }

    fn handle_message(&mut self, message: Option<ToGuardian>) {
        let now = now();
        match message {
            Some(ToGuardian::LeaseUntil(until)) => self.config.lease_until = until,
            Some(ToGuardian::StopWaiting) => self.stop_waiting(now),
            Some(ToGuardian::End) => self.terminate(now),
            Some(ToGuardian::Signal(number)) => {
                if let Some(signal) = Signal::from_named_raw(number) {
                    self.forward_signal(signal, now);
                }
            }
            None => {
                self.parent = Parent::Died;
                // Nobody renews the lease any more, so send SIGKILL by the lease deadline at the
                // latest.
                self.config.ending.may_outlast_lease = false;
                self.terminate(now);
            }
        }
    }

    /// Forwards a signal. By default only the command gets it, as it would without redlock: the
    /// command knows best which work its children must finish before they stop.
    fn forward_signal(&mut self, signal: Signal, now: Instant) {
        if self.config.ending.signal_descendants {
            self.descendants.signal_all(signal);
        } else if let Some(command) = self.descendants.command() {
            let _ = kill_process(command, signal);
        }
        if signal == Signal::TERM && self.config.ending.limit_passed_on {
            self.schedule_kill_by(now + self.config.ending.kill_after);
        }
    }

    fn terminate(&mut self, now: Instant) {
        self.schedule_kill_by(now + self.config.ending.kill_after);
        if self.state != State::Terminating {
            self.descendants.terminate();
            self.state = State::Terminating;
        }
    }

    fn schedule_kill_by(&mut self, at: Instant) {
        let earlier = self.kill_at.unwrap_or(at);
        self.kill_at = Some(at.min(earlier));
    }

    /// Returns how long to sleep until the next timed event.
    fn time_to_next_event(&self, now: Instant) -> Duration {
        let until = |at: Instant| at.saturating_duration_since(now);
        let lease = self.time_to_deadline();
        let lease = lease.min(LEASE_CHECK_INTERVAL);
        let hold = time_until(self.config.hold_until);
        let next = match self.state {
            // Poll, because outside Linux we are not notified when an orphan exits.
            State::Terminating => POLL_INTERVAL,
            State::Lingering(at) => until(at).min(lease),
            State::Awaiting(at) => until(at).min(LINGER).min(lease).min(hold),
            State::Running => lease.min(hold),
        };
        let kill = self.kill_at.map(|at| until(at).max(POLL_INTERVAL));
        kill.map_or(next, |kill| kill.min(next))
    }
}

/// Returns the time until a reading of [`clock`].
fn time_until(nanos: u64) -> Duration {
    Duration::from_nanos(nanos.saturating_sub(clock::now()))
}
