//! The user's own program, which works under the same faults as the clients.

use std::ffi::OsString;
use std::io;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use redlock_console::{Exit, Failure};
use rustix::process::{Pid, Signal, kill_process_group};
use tokio::process::{Child, Command};
use tokio::time::timeout;

/// How long the program may take to end after SIGTERM.
const END_LIMIT: Duration = Duration::from_secs(10);

/// A program that is started once, and ended with the run. Dropped, it is killed with its children.
pub(crate) struct Program {
    command: Vec<OsString>,
    /// The URLs by which it reaches the nodes.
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

    /// Starts the program. What it prints goes to stderr, because stdout has the verdict.
    pub(crate) fn start(&mut self) -> Result<(), Failure> {
        let Some((program, arguments)) = self.command.split_first() else {
            return Ok(());
        };
        let started = Command::new(program)
            .args(arguments)
            .env("REDLOCK_NODES", self.nodes.join(","))
            .stdin(Stdio::null())
            .stdout(io::stderr())
            // In a process group of its own, which is ended as a whole.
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

    /// What is wrong if the program has ended by itself, and not with success.
    pub(crate) fn trouble(&mut self) -> Option<String> {
        let status = self.child.as_mut()?.try_wait().ok().flatten()?;
        self.child = None;
        (!status.success()).then(|| self.told(status))
    }

    /// Ends the program by SIGTERM, and kills it if it stays. What is wrong if it ended neither with success
    /// nor by that signal.
    pub(crate) async fn end(&mut self) -> Option<String> {
        if let Some(trouble) = self.trouble() {
            return Some(trouble);
        }
        let group = group(self.child.as_ref()?);
        signal(group, Signal::TERM);
        let ended = timeout(END_LIMIT, self.child.as_mut()?.wait()).await;
        // Its children may have stayed.
        signal(group, Signal::KILL);
        self.child = None;
        let Ok(ended) = ended else {
            return Some(format!(
                "{} did not end within {END_LIMIT:?} of SIGTERM",
                self.name()
            ));
        };
        let status = ended.ok()?;
        let is_expected =
            status.success() || Exit::of_command(status) == Exit::by_signal(Signal::TERM);
        (!is_expected).then(|| self.told(status))
    }

    fn told(&self, status: ExitStatus) -> String {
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
            signal(group(child), Signal::KILL);
        }
    }
}

/// The process group of a program; `None` once it has ended, because another one may have its number then.
fn group(child: &Child) -> Option<Pid> {
    Pid::from_raw(child.id()?.cast_signed())
}

fn signal(group: Option<Pid>, signal: Signal) {
    // An error only means that nobody is left.
    let _ = group.map(|group| kill_process_group(group, signal));
}

#[cfg(test)]
mod tests;
