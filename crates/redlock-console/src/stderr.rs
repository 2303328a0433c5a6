//! Non-blocking, infallible writes to stderr, through a bounded queue and a writer thread.
//!
//! The reader may have closed stderr or stopped reading, or the disk may be full. None of these may
//! delay a lock.

use std::io::{self, Write};
use std::sync::mpsc::{Receiver, SyncSender, TrySendError, sync_channel};
use std::sync::{Mutex, OnceLock, PoisonError};
use std::thread;
use std::time::Duration;

/// The capacity of the writer thread's queue. Further messages are dropped.
const WAITING_MAX: usize = 1024;
/// How long an exiting process waits for a slow reader. It may wait this long twice: for space in
/// the queue, and for the queue to be written.
const FLUSH_LIMIT: Duration = Duration::from_millis(250);
const FLUSH_PAUSE: Duration = Duration::from_millis(5);
const FLUSH_TRIES: u32 = 50;

static TEXTS: OnceLock<SyncSender<Text>> = OnceLock::new();
/// Whether logging is enabled. The mutex is held while a line is queued, so that no line is queued
/// after [`end_log`] has returned.
static LOG: Mutex<bool> = Mutex::new(true);

enum Text {
    Bytes(Vec<u8>),
    /// A marker that is acknowledged once everything before it has been written.
    Flush(SyncSender<()>),
}

/// The log subscriber's writer. It queues its input, and never blocks or fails.
#[derive(Clone, Copy, Debug)]
pub struct Stderr;

impl Write for Stderr {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if *LOG.lock().unwrap_or_else(PoisonError::into_inner) {
            say(bytes.to_vec());
        }
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Queues a message for stderr, and returns immediately.
pub fn say(bytes: Vec<u8>) {
    match writer_queue().try_send(Text::Bytes(bytes)) {
        // If the queue is full, the message is dropped.
        Ok(()) | Err(TrySendError::Full(_) | TrySendError::Disconnected(Text::Flush(_))) => {}
        // The writer thread could not be started. Write directly: reporting a failure is worth the
        // risk of blocking.
        Err(TrySendError::Disconnected(Text::Bytes(bytes))) => drop(io::stderr().write_all(&bytes)),
    }
}

/// Discards all further log lines. The client's tasks log until the process exits, and the final
/// error message should come last.
pub fn end_log() {
    *LOG.lock().unwrap_or_else(PoisonError::into_inner) = false;
}

/// Waits until everything has been written, for at most half a second.
pub fn flush() {
    let (sender, receiver) = sync_channel(1);
    for _ in 0..FLUSH_TRIES {
        match writer_queue().try_send(Text::Flush(sender.clone())) {
            Ok(()) => break,
            Err(TrySendError::Full(_)) => thread::sleep(FLUSH_PAUSE),
            Err(TrySendError::Disconnected(_)) => return,
        }
    }
    let _ = receiver.recv_timeout(FLUSH_LIMIT);
}

fn writer_queue() -> &'static SyncSender<Text> {
    TEXTS.get_or_init(|| {
        let (sender, receiver) = sync_channel(WAITING_MAX);
        // If the thread cannot be started, the receiver is dropped.
        let _ = thread::Builder::new()
            .name("stderr".to_owned())
            .spawn(move || write(&receiver));
        sender
    })
}

fn write(texts: &Receiver<Text>) {
    let mut stderr = io::stderr();
    for text in texts {
        match text {
            Text::Bytes(bytes) => drop(stderr.write_all(&bytes)),
            Text::Flush(done) => drop(done.send(())),
        }
    }
}
