//! The protocol between `redlock run` and its guardian. Each message is one line of JSON.

use std::io;

use redlock_console::processes::POLL_INTERVAL;
use rustix::io::ioctl_fionread;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncBufReadExt as _, BufReader, Lines};
use tokio::net::UnixStream;
use tokio::net::unix::{OwnedReadHalf, OwnedWriteHalf};
use tokio::time::timeout;

use super::Moment;

/// The most messages that are received at once, so that a flood of them cannot starve the timers.
/// A socket's buffer has room for a few hundred.
const BATCH_MAX: usize = 1024;

/// The first message to the guardian, which starts no command without it. `redlock run` sends it once
/// nothing can keep it from supervising the command.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct GoAhead;

/// A later message from `redlock run` to the guardian.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) enum ToGuardian {
    /// The lease deadline. The guardian ends the command by that time unless a later deadline has
    /// arrived. So the command ends with the lease even if `redlock run` is paused, as by SIGSTOP.
    LeaseUntil(Moment),
    /// `redlock run` has received the signal with this number.
    Signal(i32, Delivery),
    /// Terminate the command and its descendants.
    End,
}

/// How a signal reaches the command.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) enum Delivery {
    Forward,
    /// The terminal has sent it to the command as well.
    Done,
}

/// A message from the guardian to `redlock run`.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) enum FromGuardian {
    /// The command has started.
    Started {
        pid: i32,
        /// The command's process group, unless it shares that of `redlock run`.
        group: Option<i32>,
    },
    /// The command's process could not be spawned. Holds the OS error number.
    NotStarted(i32),
    /// The command has exited. Its descendants may still be running.
    Ended(CommandExit),
    /// The guardian itself has received SIGTERM, so the sender has not chosen `redlock run` alone.
    TermReceived,
    /// Only the lead time is left until the last deadline that the guardian received, and the
    /// guardian is terminating the command. The lease may still be renewed.
    DeadlinePassed,
    /// `max_hold` has passed, and the guardian is terminating the command.
    HeldTooLong,
    /// The command has succeeded, and has left these background processes. They may have exited
    /// together with it.
    WorkFound(Vec<String>),
    /// No background process is left, or there was none. Daemons may still be running.
    WorkEnded,
    /// These background processes need longer than daemons get, and the guardian waits for them.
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
    /// The guardian leaves the descendants alone, because of `--leave-running`.
    Detached,
    /// These processes could not be killed, and the guardian has given up.
    Stuck(Vec<String>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) struct CommandExit {
    /// The raw `waitpid` status.
    pub(super) status: i32,
    /// When the command was reaped.
    pub(super) at: Moment,
    /// How many [ending signals](redlock_console::signals::ENDING) the guardian had received by then.
    /// Later ones have not reached the command, but may have reached its background processes.
    pub(super) ending_signals: u32,
}

/// The limit that has ended the wait for background processes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(super) enum BackgroundLimit {
    /// `--wait-for-background`.
    Wait,
    MaxHold,
    /// The signal with this number.
    Signal(i32),
}

/// One end of the socket between `redlock run` and the guardian. When either process dies, the
/// other reads EOF.
#[derive(Debug)]
pub(super) struct Channel {
    lines: Lines<BufReader<OwnedReadHalf>>,
    writer: OwnedWriteHalf,
    /// What has not fitted into the socket, because the peer is paused.
    unsent: Vec<u8>,
}

impl Channel {
    pub(super) async fn new(stream: UnixStream) -> Self {
        // Until then, tokio would refuse to write. An error shows in the first read.
        let _ = stream.writable().await;
        let (reader, writer) = stream.into_split();
        Self {
            lines: BufReader::new(reader).lines(),
            writer,
            unsent: Vec::new(),
        }
    }

    /// Sends a message. Never waits, because a paused peer must not delay a signal.
    pub(super) fn send(&mut self, message: &impl Serialize) {
        if let Ok(line) = serde_json::to_vec(message) {
            self.unsent.extend(line);
            self.unsent.push(b'\n');
            self.write_unsent();
        }
    }

    /// Waits until all messages have been sent, or the peer has died.
    pub(super) async fn flush(&mut self) {
        while !self.unsent.is_empty() && self.writer.writable().await.is_ok() {
            self.write_unsent();
        }
    }

    fn write_unsent(&mut self) {
        match self.writer.try_write(&self.unsent) {
            Ok(written) => drop(self.unsent.drain(..written)),
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => {}
            // The peer has died.
            Err(_) => self.unsent.clear(),
        }
    }

    /// Receives the next message, or `None` if the peer has died. Cancel safe.
    pub(super) async fn receive<T: DeserializeOwned>(&mut self) -> Option<T> {
        loop {
            tokio::select! {
                line = self.lines.next_line() => return serde_json::from_str(&line.ok()??).ok(),
                Ok(()) = self.writer.writable(), if !self.unsent.is_empty() => self.write_unsent(),
            }
        }
    }

    /// Receives the messages that have already arrived.
    pub(super) async fn receive_unread<T: DeserializeOwned>(&mut self) -> Vec<T> {
        let mut messages = Vec::new();
        // The peer can be paused in the middle of a line.
        while messages.len() < BATCH_MAX
            && self.has_unread()
            && let Ok(Some(message)) = timeout(POLL_INTERVAL, self.receive()).await
        {
            messages.push(message);
        }
        messages
    }

    /// Asks the kernel, because after a pause the runtime can fire a timer before it notices data.
    fn has_unread(&mut self) -> bool {
        !self.lines.get_ref().buffer().is_empty()
            || ioctl_fionread(self.writer.as_ref()).is_ok_and(|bytes| bytes > 0)
    }
}

#[cfg(test)]
mod tests {
    #![allow(clippy::unwrap_used, reason = "a test says what went wrong by failing")]

    use super::*;

    /// The guardian sends the names of a large job while the tool is paused, and must still act on time.
    #[tokio::test]
    async fn messages_beyond_the_sockets_capacity_neither_block_nor_get_lost() {
        let (near, far) = UnixStream::pair().unwrap();
        let mut guardian = Channel::new(near).await;
        let mut tool = Channel::new(far).await;
        let large = FromGuardian::Awaited(vec!["a process (4711)".to_owned(); 100_000]);
        assert!(!tool.has_unread());
        guardian.send(&large);
        guardian.send(&FromGuardian::Gone);
        assert!(tool.has_unread());
        assert!(!guardian.unsent.is_empty());

        let sending = async move { guardian.flush().await };
        let receiving = async {
            for expected in [Some(large), Some(FromGuardian::Gone), None] {
                assert_eq!(tool.receive().await, expected);
            }
        };
        tokio::join!(sending, receiving);
    }
}
