//! The guardian: a small supervisor process between `redlock run` and the command.
//!
//! Every descendant of the command is also a descendant of the guardian. The guardian outlives
//! `redlock run`, even if that is killed, so it can always terminate them.

use std::ffi::OsString;
use std::fs::File;
use std::io;
use std::os::unix::net;
use std::os::unix::process::CommandExt as _;
use std::process::{Child, Command};

use redlock_console::processes::{Descendants, Reaper, adopt_orphans};
use redlock_console::signals::{ALL, Signals};
use redlock_console::{Exit, Failure};
use rustix::process::{Pid, Signal, getpid, setpgid, setsid};
use rustix::stdio::{dup2_stderr, dup2_stdin, dup2_stdout};
use tokio::net::UnixStream;

use super::guardian_driver::GuardianDriver;
use super::guardian_protocol::{Channel, FromGuardian, GoAhead};
use super::guardian_state::Event;
use super::now;
use super::platform::{own_executable_command, socket_address};
use super::policy::GuardianConfig;

/// The options with which `redlock run` starts the guardian.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// The socket on which `redlock run` listens.
    #[arg(long)]
    socket: String,
    /// As JSON.
    #[arg(long, value_parser = |text: &str| serde_json::from_str::<GuardianConfig>(text))]
    supervision: GuardianConfig,
    /// The guardian has inherited the process group of `redlock run`, and passes it on to the command.
    /// Without this option, the command gets a new group.
    #[arg(long)]
    on_terminal: bool,
    #[arg(last = true, required = true)]
    command: Vec<OsString>,
}

pub(crate) async fn run(args: Args) -> Result<Exit, Failure> {
    let failed = Failure::refused("guard the command");
    let reaper = Reaper::start()?;
    // The guardian must survive the signals that end `redlock run`, which are often sent to all
    // processes of a service. Install handlers instead of ignoring the signals, because the command
    // would inherit the "ignore" setting.
    let signals = Signals::listen(ALL)?;
    adopt_orphans();
    let mut channel = Channel::new(connect(&args.socket).map_err(failed)?).await;
    if channel.receive::<GoAhead>().await.is_none() {
        return Ok(Exit::SYSTEM);
    }
    let Spawned { command, group } = match spawn_command(&args) {
        Ok(spawned) => spawned,
        Err(error) => {
            let number = error.raw_os_error().unwrap_or_default();
            channel.send(&FromGuardian::NotStarted(number));
            return Ok(Exit::SYSTEM);
        }
    };
    // Close our copies of the standard streams, so that readers of the command's pipes see EOF when
    // the command exits.
    let _ = close_standard_streams();
    channel.send(&FromGuardian::Started {
        pid: command.as_raw_pid(),
        group: group.map(Pid::as_raw_pid),
    });
    let mut descendants = Descendants::default();
    descendants.set_command(command, group);
    if args.on_terminal {
        // Leave the group, to survive a signal that stops or kills it. Leave the session too: the
        // kernel ignores Ctrl-Z where no shell can resume the group, but would take a parent in
        // another group of the same session for a shell.
        setsid().map_err(io::Error::from).map_err(failed)?;
    }
    let driver = GuardianDriver::new(args.supervision, descendants);
    supervise(driver, channel, reaper, signals).await;
    Ok(Exit::SUCCESS)
}

/// The guardian's event loop.
async fn supervise(
    mut driver: GuardianDriver,
    mut channel: Channel,
    mut reaper: Reaper,
    mut signals: Signals,
) {
    let mut has_tool = true;
    while !driver.is_finished() {
        let first = tokio::select! {
            biased;
            message = channel.receive(), if has_tool => Some(message.map_or(Event::ToolDied, Event::Message)),
            () = driver.wait(&mut reaper) => None,
        };
        has_tool &= first != Some(Event::ToolDied);
        let now = now();
        let unread = channel.receive_unread().await;
        let inputs = first
            .into_iter()
            .chain(unread.into_iter().map(Event::Message));
        driver.handle(inputs, now, &mut |message| channel.send(&message));
        // A signal that preceded the command's exit is reported before the search for work can end.
        if signals.take_arrived().await.contains(&Signal::TERM) {
            channel.send(&FromGuardian::TermReceived);
        }
    }
    channel.flush().await;
}

fn connect(socket: &str) -> io::Result<UnixStream> {
    let stream = net::UnixStream::connect_addr(&socket_address(socket)?)?;
    stream.set_nonblocking(true)?;
    UnixStream::from_std(stream)
}

struct Spawned {
    command: Pid,
    /// The process group that was made for the command.
    group: Option<Pid>,
}

fn spawn_command(args: &Args) -> io::Result<Spawned> {
    let mut command = own_executable_command()?;
    command
        .args(["run-exec", "--socket", &args.socket, "--parent"])
        .arg(getpid().as_raw_nonzero().to_string());
    command.arg("--").args(&args.command);
    if !args.on_terminal {
        return spawn_in_new_group(&mut command);
    }
    Ok(Spawned {
        command: Pid::from_child(&command.spawn()?),
        group: None,
    })
}

/// Spawns `command` in a new process group that it does not lead. A leader cannot start a session, so
/// `setsid work` would fork and exit, and its work would count as a daemon.
///
/// The leader is a process that is killed at once. Its group exists until it is reaped.
#[cfg(target_os = "linux")]
fn spawn_in_new_group(command: &mut Command) -> io::Result<Spawned> {
    let mut leader = own_executable_command()?;
    leader.arg("--version").stdout(std::process::Stdio::piped());
    let mut leader = spawn_in_group(&mut leader, None)?;
    let _ = leader.kill();
    let group = Pid::from_child(&leader);
    let spawned = spawn_in_group(command, Some(group));
    let _ = leader.wait();
    Ok(Spawned {
        command: Pid::from_child(&spawned?),
        group: Some(group),
    })
}

/// Spawns `command` as the leader of a new process group. Here nothing else would show that the group's
/// id has not passed to another program.
#[cfg(not(target_os = "linux"))]
fn spawn_in_new_group(command: &mut Command) -> io::Result<Spawned> {
    let command = Pid::from_child(&spawn_in_group(command, None)?);
    Ok(Spawned {
        command,
        group: Some(command),
    })
}

/// Spawns `command` in `group`, or else as the leader of a new group, and returns once it is a member.
///
/// `posix_spawn` may return before the child has set its group, and does so under QEMU. Like a shell,
/// the parent therefore sets the group too.
fn spawn_in_group(command: &mut Command, group: Option<Pid>) -> io::Result<Child> {
    let child = command.process_group(Pid::as_raw(group)).spawn()?;
    // Fails if the child has called `exec`, and so has already set its group.
    let _ = setpgid(Some(Pid::from_child(&child)), group);
    Ok(child)
}

fn close_standard_streams() -> io::Result<()> {
    let null = File::options().read(true).write(true).open("/dev/null")?;
    dup2_stdin(&null)?;
    dup2_stdout(&null)?;
    dup2_stderr(&null)?;
    Ok(())
}
