//! The protocol between `redlock run` and its guardian. Each message is one line of JSON.

use std::io;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader, Lines};
use tokio::net::UnixStream;
use tokio::net::unix::{OwnedReadHalf, OwnedWriteHalf};

/// A message from `redlock run` to the guardian.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum ToGuardian {
    /// The lease deadline, in nanoseconds of [`redlock_console::clock`]. The guardian ends the
    /// command by that time unless a later deadline has arrived. So the command ends with the
    /// lease even if `redlock run` is paused, as by SIGSTOP.
    LeaseUntil(u64),
    /// Forward the signal with this number to the command.
    Signal(i32),
    /// End the wait for background processes, or skip it if it has not begun.
    StopWaiting,
    /// Terminate the command and its descendants.
    End,
}

/// A message from the guardian to `redlock run`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum FromGuardian {
    /// The command has started with this process id.
    Started(i32),
    /// The command's process could not be spawned. Holds the OS error number.
    NotStarted(i32),
    /// The command has exited with this raw `waitpid` status. Its descendants may still be running.
    Ended(i32),
    /// Only the lead time is left until the last deadline that the guardian received, and the
    /// guardian is terminating the command. The lease may still be renewed.
    DeadlinePassed,
    /// `max_hold` has passed, and the guardian is terminating the command.
    HeldTooLong,
    /// The command has succeeded, and the guardian begins to wait for these background processes.
    Awaited(Vec<String>),
    /// The wait has ended before these background processes, and the guardian is terminating them.
    CutShort(Vec<String>, BackgroundLimit),
    /// The command left these processes running, and the guardian is terminating them.
    Left(Vec<String>),
    /// These processes have outlived `--kill-after` after a forwarded SIGTERM, and the guardian is
    /// killing them.
    Overdue(Vec<String>),
    /// No descendant of the command is left.
    Gone,
    /// These processes could not be killed, and the guardian has given up.
    Stuck(Vec<String>),
}

/// The limit that has ended the wait for background processes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum BackgroundLimit {
    /// `--wait-for-background`, which [`ToGuardian::StopWaiting`] can shorten.
    Wait,
    MaxHold,
}

/// One end of the socket between `redlock run` and the guardian. When either process dies, the
/// other reads EOF.
#[derive(Debug)]
pub(super) struct Channel {
    lines: Lines<BufReader<OwnedReadHalf>>,
    writer: OwnedWriteHalf,
}

impl Channel {
    pub(super) fn new(stream: UnixStream) -> Self {
        let (reader, writer) = stream.into_split();
        Self {
            lines: BufReader::new(reader).lines(),
            writer,
        }
    }

    /// Sends a message. An error is ignored, because it means that the peer has died.
    pub(super) async fn send(&mut self, message: &impl Serialize) {
        if let Ok(line) = serde_json::to_string(message) {
            let _ = self.writer.write_all(format!("{line}\n").as_bytes()).await;
        }
    }

    /// Receives the next message, or `None` if the peer has died. Cancel safe.
    pub(super) async fn receive<T: DeserializeOwned>(&mut self) -> Option<T> {
        let line = self.lines.next_line().await;
        let message = line.and_then(|line| line.ok_or_else(|| io::ErrorKind::UnexpectedEof.into()));
        message
            .ok()
            .and_then(|line| serde_json::from_str(&line).ok())
    }
}
