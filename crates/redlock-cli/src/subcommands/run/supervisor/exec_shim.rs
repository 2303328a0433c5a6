//! The hidden `run-exec` subcommand, which runs first in the command's process. It asks the kernel
//! to kill the process when its parent dies, and then calls `exec` on the command.
//!
//! It connects to `redlock run` before the `exec`, and sends the error number if that call fails.

use std::ffi::OsString;
use std::io::{self, Read as _, Write as _};
use std::os::unix::net::{UnixListener, UnixStream};
use std::os::unix::process::CommandExt as _;
use std::process::Command;
use std::time::Duration;

use redlock_console::{Exit, Failure};
use rustix::process::{Pid, getppid};

use super::platform::{die_with_parent, is_trusted_peer, socket_address};

/// Timeout for reading the error number of a failed `exec` from the socket. The read should not
/// block, because both `exec` and the exit of `run-exec` close the connection.
const READ_TIMEOUT: Duration = Duration::from_secs(1);

/// The environment variables in which systemd passes a pid. `LISTEN_PID` names the process that
/// receives systemd's sockets. `WATCHDOG_PID` names the process that must send watchdog pings.
pub(super) const SYSTEMD_PID_VARIABLES: [&str; 2] = ["LISTEN_PID", "WATCHDOG_PID"];
/// The value that `redlock run` gives the [`SYSTEMD_PID_VARIABLES`], because the command's pid is
/// not known yet. `run-exec` replaces it with its own pid, which the command keeps after `exec`.
pub(super) const PID_PLACEHOLDER: &str = "the command of redlock run";

/// The options of the program that the guardian starts.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// The socket for the error of a command that cannot be executed.
    #[arg(long)]
    socket: String,
    /// The process whose death kills the command.
    #[arg(long)]
    parent: i32,
    #[arg(last = true, required = true)]
    command: Vec<OsString>,
}

/// Replaces this process with the command. Returns only on failure.
pub(crate) fn run(args: Args) -> Result<Exit, Failure> {
    let Args {
        socket,
        parent,
        command,
    } = args;
    die_with_parent().map_err(Failure::refused(
        "request a signal for the exit of the parent process",
    ))?;
    if getppid() != Pid::from_raw(parent) {
        // The parent died before `die_with_parent` took effect, so the kernel will not kill us.
        return Ok(Exit::INTERNAL);
    }
    let Some((program, arguments)) = command.split_first() else {
        return Ok(Exit::INTERNAL);
    };
    let mut process = Command::new(program);
    process.args(arguments);
    for name in SYSTEMD_PID_VARIABLES {
        if std::env::var(name).is_ok_and(|value| value == PID_PLACEHOLDER) {
            process.env(name, std::process::id().to_string());
        }
    }
    // Connecting and sending fail if `redlock run` has died.
    let stream = socket_address(&socket).and_then(|address| UnixStream::connect_addr(&address));
    let error = process.exec();
    let number = error.raw_os_error().unwrap_or_default().to_string();
    let _ = stream.and_then(|mut stream| stream.write_all(number.as_bytes()));
    Ok(Failure::Command {
        program: program.clone(),
        source: error,
    }
    .exit())
}

/// How far the command's process has got.
#[derive(Debug)]
pub(super) enum ExecOutcome {
    /// `run-exec` has not connected.
    NotReached,
    Failed(io::Error),
    Executed,
}

/// Receives the report of `run-exec` from `listener`, once the command's process has ended.
pub(super) fn receive_outcome(listener: &UnixListener) -> ExecOutcome {
    let mut outcome = ExecOutcome::NotReached;
    while let Ok((mut stream, _)) = listener.accept() {
        if !is_trusted_peer(&stream, None) {
            continue;
        }
        let _ = stream.set_nonblocking(false);
        let _ = stream.set_read_timeout(Some(READ_TIMEOUT));
        let mut number = String::new();
        let _ = stream.read_to_string(&mut number);
        if let Ok(number) = number.parse::<i32>() {
            return ExecOutcome::Failed(io::Error::from_raw_os_error(number));
        }
        outcome = ExecOutcome::Executed;
    }
    outcome
}
