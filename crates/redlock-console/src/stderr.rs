//! Non-blocking, infallible writes to stderr, through a bounded queue and a writer thread.
//!
//! The reader may have closed stderr or stopped reading, or the disk may be full. None of these may
//! delay acquiring, renewing or releasing a distributed lock.

use std::io::{self, Write};
use std::sync::mpsc::{Receiver, SyncSender, TrySendError, sync_channel};
use std::sync::{Mutex, OnceLock, PoisonError};
use std::thread;
use std::time::Duration;

/// The capacity of the writer thread's queue. Further messages are dropped.
const QUEUE_CAPACITY: usize = 1024;
/// How long an exiting process waits for its messages to be written. On an overloaded machine the
/// writer thread may not run for a while, and the last message is all that cron reports.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);
/// The pause and the number of tries while the message queue is full.
const FLUSH_PAUSE: Duration = Duration::from_millis(5);
const FLUSH_TRIES: u32 = 50;

static WRITER_QUEUE: OnceLock<SyncSender<WriterMessage>> = OnceLock::new();
/// Whether logging is enabled. The mutex is held while a line is queued, so that no line is queued
/// after [`end_log`] has returned.
static IS_LOG_ENABLED: Mutex<bool> = Mutex::new(true);

enum WriterMessage {
    Bytes(Vec<u8>),
    /// A marker that is acknowledged once everything before it has been written.
    Flush(SyncSender<()>),
}

/// The log subscriber's writer. It queues its input, and never blocks or fails.
#[derive(Clone, Copy, Debug)]
pub struct Stderr;

impl Write for Stderr {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if *IS_LOG_ENABLED
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
        {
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
    match writer_queue().try_send(WriterMessage::Bytes(bytes)) {
        // If the queue is full, the message is dropped.
        Ok(())
        | Err(TrySendError::Full(_) | TrySendError::Disconnected(WriterMessage::Flush(_))) => {}
        // The writer thread could not be started. Write directly: reporting a failure is worth the
        // risk of blocking.
        Err(TrySendError::Disconnected(WriterMessage::Bytes(bytes))) => {
            drop(io::stderr().write_all(&bytes));
        }
    }
}

/// Discards all further log lines, so that the final error message comes last. Otherwise the
/// client's background tasks would keep logging until the process exits.
pub fn end_log() {
    *IS_LOG_ENABLED
        .lock()
        .unwrap_or_else(PoisonError::into_inner) = false;
}

/// Waits a little over two seconds at most for the queued messages to be written.
pub fn flush() {
    let (sender, receiver) = sync_channel(1);
    for _ in 0..FLUSH_TRIES {
        match writer_queue().try_send(WriterMessage::Flush(sender.clone())) {
            Ok(()) => break,
            Err(TrySendError::Full(_)) => thread::sleep(FLUSH_PAUSE),
            Err(TrySendError::Disconnected(_)) => return,
        }
    }
    let _ = receiver.recv_timeout(FLUSH_TIMEOUT);
}

fn writer_queue() -> &'static SyncSender<WriterMessage> {
    WRITER_QUEUE.get_or_init(|| {
        let (sender, receiver) = sync_channel(QUEUE_CAPACITY);
        // If the thread cannot be started, the receiver is dropped. `say` then finds the queue
        // disconnected, and writes to stderr directly.
        let _ = thread::Builder::new()
            .name("stderr".to_owned())
            .spawn(move || run_writer(&receiver));
        sender
    })
}

fn run_writer(texts: &Receiver<WriterMessage>) {
    let mut stderr = io::stderr();
    for text in texts {
        match text {
            WriterMessage::Bytes(bytes) => drop(stderr.write_all(&bytes)),
            WriterMessage::Flush(done) => drop(done.send(())),
        }
    }
}
