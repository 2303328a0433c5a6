//! The user's own program (`redlock chaos -- COMMAND`), which runs under the same faults as the
//! clients.

use std::ffi::OsString;
use std::io;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use redlock_console::{Exit, Failure};
use rustix::process::{Pid, Signal, kill_process_group};
use tokio::process::{Child, Command};
use tokio::time::timeout;

/// How long the program may take to exit after SIGTERM.
const EXIT_TIMEOUT: Duration = Duration::from_secs(10);

/// The user's program, which is started once and stopped at the end of the run. Dropping this value
/// kills the program and its children.
pub(crate) struct Program {
    command: Vec<OsString>,
    /// The URLs through which the program reaches the nodes.
    nodes: Vec<String>,
    child: Option<Child>,
}

impl Program {
    pub(crate) fn new(command: Vec<OsString>, nodes: Vec<String>) -> Self {
        Self {
            command,
            nodes,
            child: None,
        }
    }

    /// Starts the program. Its output is redirected to stderr, because stdout is reserved for the
    /// verdict.
    pub(crate) fn start(&mut self) -> Result<(), Failure> {
        let Some((program, arguments)) = self.command.split_first() else {
            return Ok(());
        };
        let started = Command::new(program)
            .args(arguments)
            .env("REDLOCK_NODES", self.nodes.join(","))
            .stdin(Stdio::null())
            .stdout(io::stderr())
            // A separate process group lets the program be signalled together with its children.
            .process_group(0)
            .kill_on_drop(true)
            .spawn();
        let failed = |source| Failure::Command {
            program: program.clone(),
            source,
        };
        self.child = Some(started.map_err(failed)?);
        Ok(())
    }

    /// Returns a failure message if the program has already exited unsuccessfully. Does not block.
    pub(crate) fn poll_failure(&mut self) -> Option<String> {
        let status = self.child.as_mut()?.try_wait().ok().flatten()?;
        self.child = None;
        (!status.success()).then(|| self.exit_message(status))
    }

    /// Stops the program with SIGTERM, and kills it if it does not exit in time. Returns a failure
    /// message unless the program exited successfully or because of that SIGTERM.
    pub(crate) async fn terminate(&mut self) -> Option<String> {
        if let Some(trouble) = self.poll_failure() {
            return Some(trouble);
        }
        let group = process_group_of(self.child.as_ref()?);
        signal_group(group, Signal::TERM);
        let ended = timeout(EXIT_TIMEOUT, self.child.as_mut()?.wait()).await;
        // The program's children may still be running.
        signal_group(group, Signal::KILL);
        self.child = None;
        let Ok(ended) = ended else {
            return Some(format!(
                "{} did not end within {EXIT_TIMEOUT:?} of SIGTERM",
                self.name()
            ));
        };
        let status = ended.ok()?;
        let is_expected =
            status.success() || Exit::of_command(status) == Exit::by_signal(Signal::TERM);
        (!is_expected).then(|| self.exit_message(status))
    }

    fn exit_message(&self, status: ExitStatus) -> String {
        format!("{} ended with {status}", self.name())
    }

    fn name(&self) -> String {
        self.command
            .first()
            .map(|program| program.to_string_lossy().into_owned())
            .unwrap_or_default()
    }
}

impl Drop for Program {
    fn drop(&mut self) {
        if let Some(child) = &self.child {
            signal_group(process_group_of(child), Signal::KILL);
        }
    }
}

/// Returns the program's process group, or `None` once the program has been reaped, because its id
/// may then be reused.
fn process_group_of(child: &Child) -> Option<Pid> {
    Pid::from_raw(child.id()?.cast_signed())
}

fn signal_group(group: Option<Pid>, signal: Signal) {
    // An error only means that no process is left in the group.
    let _ = group.map(|group| kill_process_group(group, signal));
}

#[cfg(test)]
mod tests;
