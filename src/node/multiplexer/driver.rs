//! The driver: the task of a connection, which writes queued commands and delivers the replies.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use redis::{ErrorKind, PushInfo, PushKind, RedisResult, Value};
use tokio::io::AsyncWrite;

use super::{DeferredWake, DriverCallbacks, EncodedCall, Shared};
use crate::node::classify_errors;
use crate::node::commands::batch::Batcher;
use crate::node::connection::{
    MonitoredStream, ReadBuffer, StallDetector, closed_connection_error,
};

/// Maximum number of read and write rounds in one poll before the driver yields. Without a limit, a
/// peer that keeps sending would starve other tasks.
const TURNS_MAX: usize = 16;

/// The size in bytes at which a write stops taking further commands. The rest stay queued, where
/// their callers can still withdraw them. Without the limit, a node that hangs for a while would
/// afterwards receive a burst of commands that their callers have cancelled.
const WRITE_BYTES_MAX: usize = 64 * 1024;

/// A future that performs a connection's IO until the connection closes. If runtime shutdown drops
/// the driver earlier, the stream is kept for sending releases.
pub(crate) struct Driver {
    shared: Arc<Shared>,
    client: Arc<dyn DriverCallbacks>,
    batcher: Batcher,
    /// The stream; `None` once the connection has closed.
    stream: Option<MonitoredStream>,
    read_buffer: ReadBuffer,
    stall_detector: StallDetector,
    /// A copy of the stall timeout in the shared state, taken at the last write.
    stall_timeout: Option<Duration>,
    /// Scratch buffers for decoded replies and the resulting wake-ups. Empty between polls.
    replies: Vec<Value>,
    ready: Vec<DeferredWake>,
    /// Scratch buffer for the calls of the next write. Empty between polls.
    calls: Vec<(usize, EncodedCall)>,
    /// How many of the batcher's bytes have been written.
    written: usize,
    is_flushed: bool,
    /// Whether the driver has already yielded to let callers queue more commands for the next
    /// write. It yields only once per write. Otherwise callers could delay the write by repeatedly
    /// hinting that more commands follow.
    has_yielded: bool,
}

impl Drop for Driver {
    /// Keeps the stream open, so that releases can still be sent during runtime shutdown. After a
    /// partial write the stream is closed instead, because nothing can follow half a command. A
    /// write that has not begun is discarded, because it may acquire locks.
    fn drop(&mut self) {
        let is_between_writes = self.written == 0 || self.written == self.batcher.bytes.len();
        let stream = self
            .stream
            .take()
            .filter(|stream| is_between_writes && !stream.is_abandoned());
        self.shared.close(closed_connection_error(), stream);
    }
}

impl Future for Driver {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<()> {
        let Some(mut stream) = self.stream.take() else {
            return Poll::Ready(());
        };
        let advanced = self.read_and_write(&mut stream, cx);
        let Err(cause) = advanced.and_then(|()| self.check_stall(&stream, cx)) else {
            self.stream = Some(stream);
            return Poll::Pending;
        };
        if cause.kind() == ErrorKind::Parse {
            stream.handle_fault(classify_errors::from_command_error(&cause));
        }
        self.shared.close(cause, None);
        Poll::Ready(())
    }
}

impl Driver {
    pub(super) fn new(
        shared: Arc<Shared>,
        stream: MonitoredStream,
        client: Arc<dyn DriverCallbacks>,
    ) -> Self {
        Self {
            shared,
            client,
            batcher: Batcher::new(),
            stream: Some(stream),
            read_buffer: ReadBuffer::default(),
            stall_detector: StallDetector::default(),
            stall_timeout: None,
            replies: Vec::new(),
            ready: Vec::new(),
            calls: Vec::new(),
            written: 0,
            is_flushed: true,
            has_yielded: false,
        }
    }

    /// Calls every script by its hash, as if the connection had already sent all of them.
    #[cfg(test)]
    pub(super) fn assume_cached_scripts(&mut self) {
        self.batcher.uncached = crate::node::commands::scripts::UncachedScripts::none();
    }

    /// Reads and writes as much as possible without blocking. The two alternate, because a peer may
    /// stop reading until we read its replies.
    fn read_and_write(
        &mut self,
        stream: &mut MonitoredStream,
        cx: &mut Context<'_>,
    ) -> RedisResult<()> {
        let mut reads = true;
        let mut writes = true;
        for _ in 0..TURNS_MAX {
            reads = reads && self.poll_read(stream, cx)?.is_ready();
            writes = writes && self.poll_write(stream, cx)?.is_ready();
            if !reads && !writes {
                return Ok(());
            }
        }
        cx.waker().wake_by_ref();
        Ok(())
    }

    /// Abandons the connection if it has stalled.
    fn check_stall(&mut self, stream: &MonitoredStream, cx: &mut Context<'_>) -> RedisResult<()> {
        if let Some(limit) = self.stall_timeout
            && self.stall_detector.poll_stalled(limit, cx).is_ready()
        {
            stream.handle_fault(classify_errors::from_stall(limit));
            stream.status().abandon();
            return Err(closed_connection_error());
        }
        Ok(())
    }

    /// Reads once, and delivers the complete replies to their calls.
    fn poll_read(
        &mut self,
        stream: &mut MonitoredStream,
        cx: &mut Context<'_>,
    ) -> Poll<RedisResult<()>> {
        ready!(self.read_buffer.poll_fill(cx, stream))?;
        self.stall_detector.handle_read();
        let received = self.client.handle_read();
        loop {
            if self.batcher.is_time_reply_at(self.replies.len())
                && let Some(time) = self.read_buffer.next_time_reply()
            {
                self.replies.push(time);
                continue;
            }
            match self.read_buffer.next_reply()? {
                // The reply to `SUBSCRIBE` is also a push, but is handled as an ordinary reply.
                Some(Value::Push { kind, data }) if kind != PushKind::Subscribe => {
                    self.client.handle_push(PushInfo { kind, data });
                }
                Some(reply) => self.replies.push(reply),
                None => break,
            }
        }
        self.batcher.check_reply_shapes(&self.replies)?;
        // Report clock readings before taking the `state` mutex, because the callback runs code
        // outside the multiplexer.
        for reading in self.batcher.clock_readings(&self.replies, received) {
            self.client.handle_reading(reading);
        }
        let mut state = self.shared.state.lock();
        for reply in self.replies.drain(..) {
            let (mut answers, calls) = self.batcher.handle_reply(reply, received);
            for (slot, keys) in calls {
                let exchange = state.calls.get(slot);
                answers.deliver_next(keys, &mut exchange.replies);
                exchange.outstanding_replies -= 1;
                if exchange.outstanding_replies == 0 {
                    self.ready.push(state.handle_replied(slot));
                }
            }
        }
        drop(state);
        self.ready.drain(..).for_each(DeferredWake::run);
        Poll::Ready(Ok(()))
    }

    /// Writes once. If there is nothing to write, returns `Pending` until a caller queues a
    /// command.
    fn poll_write(
        &mut self,
        stream: &mut MonitoredStream,
        cx: &mut Context<'_>,
    ) -> Poll<RedisResult<()>> {
        if self.written == self.batcher.bytes.len() {
            if !self.is_flushed {
                ready!(Pin::new(&mut *stream).poll_flush(cx))?;
                self.is_flushed = true;
            }
            ready!(self.poll_encode_calls(cx));
        }
        match ready!(Pin::new(stream).poll_write(cx, &self.batcher.bytes[self.written..]))? {
            0 => Poll::Ready(Err(closed_connection_error())),
            written => {
                self.written += written;
                self.is_flushed = false;
                self.stall_detector.handle_written();
                Poll::Ready(Ok(()))
            }
        }
    }

    /// Encodes the queued calls for the next write. Returns `Pending` if there are none, or if more
    /// are expected shortly.
    fn poll_encode_calls(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let mut state = self.shared.state.lock();
        if state.calls.is_any_queued()
            && std::mem::take(&mut state.waits_for_more)
            && !self.has_yielded
        {
            drop(state);
            self.has_yielded = true;
            cx.waker().wake_by_ref();
            return Poll::Pending;
        }
        self.has_yielded = false;
        let mut bytes = 0;
        while bytes < WRITE_BYTES_MAX
            && let Some((slot, exchange)) =
                state.calls.dequeue_next(|call| call.packed.is_release())
        {
            bytes += exchange.packed.len();
            self.calls.push((slot, exchange.packed.clone()));
        }
        if self.calls.is_empty() {
            state.driver = Some(cx.waker().clone());
            return Poll::Pending;
        }
        state.waits_for_more = self.calls.len() > 1;
        self.stall_timeout = state.stall_timeout;
        self.batcher.delete = state.delete.take().unwrap_or(self.batcher.delete);
        drop(state);
        let sent = self.client.handle_write();
        self.written = 0;
        self.batcher
            .encode(self.calls.drain(..), sent, || self.client.step_along());
        Poll::Ready(())
    }
}
