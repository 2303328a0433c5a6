//! What still goes out when the driver of a connection is dropped because its runtime ends: releases, and
//! nothing else. Without them, others would wait for the locks until the TTL has passed.
//!
//! A runtime drops its oldest tasks first, so that drivers go before most tasks that hold locks. The stream
//! therefore stays with the wire until the runtime has ended altogether.
//!
//! No reply is read, so a `NOSCRIPT` would go unnoticed. Therefore each script goes out as text
//! with its first release, and releases that were written but not answered are repeated.
//!
//! Nobody waits, so that a node may miss releases: one that hangs with full buffers, or one that answers an
//! earlier command after the connection was closed and has not received all releases by then. These keys
//! expire with their TTL.

use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::sync::{Arc, Weak};
use std::task::{Context, Poll, Wake, Waker};

use redis::RedisError;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::task::unconstrained;

use super::{Exchange, Packed, Ready, Shared};
use crate::node::commands::scripts::Uncached;
use crate::node::connection::{Calls, WatchedStream};

/// Asks the server for no replies. They would meet a closed connection, and the server would then drop the
/// releases that it has not read: it reads 16 KB at once, about a hundred of them.
const SILENCE: &[u8] = b"*3\r\n$6\r\nCLIENT\r\n$5\r\nREPLY\r\n$3\r\nOFF\r\n";

/// How often the stream is read in a row, a kilobyte at most each time. A peer that sends more is not
/// listened to any longer.
const READS_MAX: usize = 256;

/// What is left of a connection whose driver was dropped.
pub(super) struct Orphan {
    /// `None` while a thread attends to the stream.
    stream: Option<WatchedStream>,
    /// The releases that go out next, encoded.
    releases: Vec<u8>,
    uncached: Uncached,
    /// Whether there is something to do since the thread has looked.
    has_news: bool,
}

impl Orphan {
    fn new(stream: WatchedStream, calls: &mut Calls<Exchange>) -> Self {
        let mut releases = Vec::new();
        let mut uncached = Uncached::default();
        for slot in calls.slots() {
            let call = calls.get(slot);
            if call.missing > 0 && call.packed.is_release() {
                call.packed.write_alone(&mut releases, &mut uncached);
            }
        }
        Self {
            stream: Some(stream),
            releases,
            uncached,
            has_news: false,
        }
    }
}

impl Shared {
    /// Ends all calls. If the stream is still of use, sends the unanswered releases among them.
    pub(super) fn close(self: &Arc<Self>, cause: RedisError, stream: Option<WatchedStream>) {
        let mut state = self.state.lock();
        state.ended.get_or_insert(cause);
        state.orphan = stream.map(|stream| Orphan::new(stream, &mut state.calls));
        let slots = state.calls.slots().into_iter();
        let ready: Vec<_> = slots.map(|slot| state.finish(slot)).collect();
        drop(state);
        self.attend(None);
        ready.into_iter().for_each(Ready::hand_over);
    }

    /// Sends a release after the driver was dropped, and reads what has arrived, until nothing is left to do.
    /// Does nothing if the stream is closed, and leaves the rest to a thread that attends to it already. The
    /// state is unlocked meanwhile, because the stream calls other code.
    pub(super) fn attend(self: &Arc<Self>, release: Option<Packed>) {
        let mut state = self.state.lock();
        let Some(orphan) = &mut state.orphan else {
            return;
        };
        if let Some(release) = release {
            release.write_alone(&mut orphan.releases, &mut orphan.uncached);
        }
        orphan.has_news = true;
        let Some(mut stream) = orphan.stream.take() else {
            return;
        };
        drop(state);
        let waker = Waker::from(Arc::new(Attendant(Arc::downgrade(self))));
        loop {
            let mut state = self.state.lock();
            let Some(orphan) = &mut state.orphan else {
                return;
            };
            if !std::mem::take(&mut orphan.has_news) {
                orphan.stream = Some(stream);
                return;
            }
            let releases = std::mem::take(&mut orphan.releases);
            drop(state);
            if !exchange(&mut stream, &releases, &waker) {
                self.state.lock().orphan = None;
                return;
            }
        }
    }
}

/// Attends to the stream in the place of a task. The runtime wakes it when something has arrived, and at last
/// when it closes all streams: one that stayed open would still be notified of free locks.
struct Attendant(Weak<Shared>);

impl Wake for Attendant {
    fn wake(self: Arc<Self>) {
        if let Some(shared) = self.0.upgrade() {
            shared.attend(None);
        }
    }
}

/// Writes releases, and reads what has arrived. Never waits. Returns whether the stream is still of use.
fn exchange(stream: &mut WatchedStream, releases: &[u8], waker: &Waker) -> bool {
    let mut bytes = Vec::new();
    if !releases.is_empty() {
        bytes.extend_from_slice(SILENCE);
        bytes.extend_from_slice(releases);
    }
    let exchange = poll_fn(|cx| Poll::Ready(write(stream, &bytes, cx) && read(stream, cx)));
    // The task that drops a lock may have used up its budget, and the stream would then refuse to do
    // anything.
    let exchange = pin!(unconstrained(exchange));
    matches!(
        exchange.poll(&mut Context::from_waker(waker)),
        Poll::Ready(true)
    )
}

/// Returns whether all bytes were written.
fn write(stream: &mut WatchedStream, mut bytes: &[u8], cx: &mut Context<'_>) -> bool {
    while !bytes.is_empty() {
        let Poll::Ready(Ok(written @ 1..)) = Pin::new(&mut *stream).poll_write(cx, bytes) else {
            return false;
        };
        bytes = &bytes[written..];
    }
    matches!(Pin::new(stream).poll_flush(cx), Poll::Ready(Ok(())))
}

/// Drops all that has arrived, because a stream that is closed with unread bytes is reset, which may cost the
/// peer what we have written. Returns whether the stream is still open.
fn read(stream: &mut WatchedStream, cx: &mut Context<'_>) -> bool {
    for _ in 0..READS_MAX {
        let mut unread = [0; 1024];
        let mut unread = ReadBuf::new(&mut unread);
        match Pin::new(&mut *stream).poll_read(cx, &mut unread) {
            Poll::Pending => return true,
            Poll::Ready(Ok(())) if !unread.filled().is_empty() => {}
            Poll::Ready(Ok(()) | Err(_)) => return false,
        }
    }
    false
}
