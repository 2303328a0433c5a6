//! The handle on a command of the user that runs under a [launcher](crate::chaos::launcher).

use std::ffi::OsString;
use std::io;
use std::os::unix::process::ExitStatusExt as _;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use redlock_console::{Failure, clock, mask_logins_in_output};
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::process::{ChildStderr, ChildStdin, ChildStdout, Command};
use tokio::sync::{Mutex, mpsc, watch};
use tokio::time::timeout;

use super::environment::Environment;
use super::log::{OutputLine, Source};
use super::{ServiceEvent, launcher_failure};
use crate::chaos::launcher::{Notice, Request};

/// The maximum length of a line of output. A longer line is split.
const LINE_BYTES_MAX: u64 = 4096;
/// How long killed processes may take to close their output. A process of another user cannot be
/// killed, and may never close it.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(10);

/// A running command with all its descendants. Dropping this value kills them.
#[derive(Debug)]
pub(super) struct ProcessTree {
    /// The connection to the launcher; `None` once the tree has been killed.
    control: Mutex<Option<Control>>,
    exit_status: watch::Receiver<Option<ExitStatus>>,
    /// Closes when the launcher and the whole tree have exited, and their output is forwarded.
    output_open: watch::Receiver<()>,
}

#[derive(Debug)]
struct Control {
    requests: ChildStdin,
    replies: mpsc::Receiver<Notice>,
}

impl ProcessTree {
    /// Starts a command. Each line of its stdout and stderr is sent to `events`.
    pub(super) async fn start(
        command: &[OsString],
        environment: &Environment,
        source: Source,
        events: mpsc::Sender<ServiceEvent>,
    ) -> Result<Self, Failure> {
        let mut launcher = Command::new(std::env::current_exe().map_err(launcher_failure)?);
        environment.apply_to(&mut launcher);
        let mut child = launcher
            .args(["chaos-launcher", "--"])
            .args(command)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            // A separate process group keeps Ctrl-C from reaching the launcher.
            .process_group(0)
            .spawn()
            .map_err(launcher_failure)?;
        let (Some(requests), Some(notices), Some(output)) =
            (child.stdin.take(), child.stdout.take(), child.stderr.take())
        else {
            return Err(launcher_failure(io::ErrorKind::BrokenPipe.into()));
        };
        let (reply_sender, mut replies) = mpsc::channel(1);
        let (status_sender, exit_status) = watch::channel(None);
        let (open_sender, output_open) = watch::channel(());
        tokio::spawn(forward_notices(notices, reply_sender, status_sender));
        tokio::spawn(async move {
            forward_output(output, source, events).await;
            let _ = child.wait().await;
            drop(open_sender);
        });
        match replies.recv().await {
            Some(Notice::Done) => Ok(Self {
                control: Mutex::new(Some(Control { requests, replies })),
                exit_status,
                output_open,
            }),
            Some(Notice::Failed { errno }) => Err(Failure::Command {
                program: command.first().cloned().unwrap_or_default(),
                source: errno.map_or(
                    io::ErrorKind::InvalidInput.into(),
                    io::Error::from_raw_os_error,
                ),
            }),
            Some(Notice::Exited { .. }) | None => {
                Err(launcher_failure(io::ErrorKind::UnexpectedEof.into()))
            }
        }
    }

    /// Has the launcher carry out a request. Does nothing if the whole tree has exited.
    pub(super) async fn request(&self, request: Request) {
        let line = format!("{}\n", serde_json::json!(request));
        if let Some(control) = &mut *self.control.lock().await
            && control.requests.write_all(line.as_bytes()).await.is_ok()
        {
            control.replies.recv().await;
        }
    }

    /// Returns the command's exit status, if it has exited by itself.
    pub(super) fn exit_status(&self) -> Option<ExitStatus> {
        *self.exit_status.borrow()
    }

    /// Waits up to `limit` for the command to exit, and returns its exit status.
    pub(super) async fn wait_for_exit(&self, limit: Duration) -> Option<ExitStatus> {
        let mut status = self.exit_status.clone();
        let _ = timeout(limit, status.wait_for(Option::is_some)).await;
        self.exit_status()
    }

    /// Waits up to `limit` until all processes have exited.
    pub(super) async fn wait_for_descendants(&self, limit: Duration) {
        let _ = timeout(limit, self.output_open.clone().changed()).await;
    }

    /// Kills all processes, and waits until their output has been forwarded.
    pub(super) async fn kill(&self) {
        *self.control.lock().await = None;
        self.wait_for_descendants(CLOSE_TIMEOUT).await;
    }
}

async fn forward_notices(
    notices: ChildStdout,
    replies: mpsc::Sender<Notice>,
    exit_status: watch::Sender<Option<ExitStatus>>,
) {
    let mut lines = BufReader::new(notices).lines();
    while let Ok(Some(line)) = lines.next_line().await {
        match serde_json::from_str(&line) {
            Ok(Notice::Exited { wait_status }) => {
                exit_status.send_replace(Some(ExitStatus::from_raw(wait_status)));
            }
            // An error means that the tree is being killed.
            Ok(reply @ (Notice::Done | Notice::Failed { .. })) => drop(replies.send(reply).await),
            Err(_) => return,
        }
    }
}

async fn forward_output(output: ChildStderr, source: Source, events: mpsc::Sender<ServiceEvent>) {
    let mut output = BufReader::new(output);
    loop {
        let mut bytes = Vec::new();
        let mut limited = (&mut output).take(LINE_BYTES_MAX);
        if !matches!(limited.read_until(b'\n', &mut bytes).await, Ok(1..)) {
            return;
        }
        let line = OutputLine {
            at: clock::now(),
            text: to_plain_text(&bytes),
        };
        // An error means that the run is over. The pipe is still drained, so that no writer blocks.
        let _ = events.send(ServiceEvent::Output { source, line }).await;
    }
}

/// Returns a line of output without escape sequences, control characters other than tabs, and the
/// passwords that the URLs in `REDLOCK_NODES` may contain.
fn to_plain_text(line: &[u8]) -> String {
    let text = anstream::adapter::strip_str(&String::from_utf8_lossy(line)).to_string();
    let text = text.replace(|c: char| c.is_control() && c != '\t', " ");
    mask_logins_in_output(text.trim_end())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn output_loses_its_escape_sequences_and_control_characters() {
        for (line, expected) in [
            ("\x1b[2m12:00\x1b[0m \x1b[33mWARN\x1b[0m\n", "12:00 WARN"),
            ("\x1b]0;title\x07sold\x08 twice\rok\r\n", "sold twice ok"),
            ("a\u{9b}b", "a b"),
            ("größe\t[2m", "größe\t[2m"),
        ] {
            assert_eq!(to_plain_text(line.as_bytes()), expected);
        }
    }
}
