//! The hidden `run-exec` subcommand, which runs first in the command's process. It asks the kernel
//! to kill the process when its parent dies, and then calls `exec` on the command.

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
/// block, because `run-exec` writes the number right after connecting.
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
    let error = process.exec();
    // Sending fails if `redlock run` has died.
    let _ = send_exec_error(&socket, &error);
    Ok(Failure::Command {
        program: program.clone(),
        source: error,
    }
    .exit())
}

fn send_exec_error(socket: &str, error: &io::Error) -> io::Result<()> {
    let number = error.raw_os_error().unwrap_or_default();
    UnixStream::connect_addr(&socket_address(socket)?)?.write_all(number.to_string().as_bytes())
}

/// Receives the error of a failed `exec` from `listener`. `None` if the process ended for another
/// reason.
pub(super) fn receive_exec_error(listener: &UnixListener) -> Option<io::Error> {
    while let Ok((mut stream, _)) = listener.accept() {
        if !is_trusted_peer(&stream, None) {
            continue;
        }
        let _ = stream.set_nonblocking(false);
        let _ = stream.set_read_timeout(Some(READ_TIMEOUT));
        let mut number = String::new();
        let _ = stream.read_to_string(&mut number);
        if let Ok(number) = number.parse::<i32>() {
            return Some(io::Error::from_raw_os_error(number));
        }
    }
    None
}
