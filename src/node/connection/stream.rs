//! The byte stream under a connection, and what it tells of the server: a fault, or the reason for which it closes.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::failure;
use crate::error::NodeFailure;
use crate::types::sync::{AtomicBool, Notify, OnceLock};

/// The byte stream of a connection, over any transport.
pub(crate) trait Stream: AsyncRead + AsyncWrite + Send + Unpin {
    /// Makes the coming drop discard data that the peer has not read yet, where the transport can do that.
    fn abandon(&mut self);
}

/// Stands in for a stream that is about to be wrapped.
impl Stream for tokio::io::Empty {
    fn abandon(&mut self) {}
}

/// What the supervisor, the driver and the callers of one connection tell each other.
#[derive(Debug, Default)]
pub(crate) struct Activity {
    abandoned: AtomicBool,
    heard: AtomicBool,
    fault: OnceLock<NodeFailure>,
    distrusted: Notify,
}

impl Activity {
    /// An answer showed that the node has changed since we connected.
    pub(crate) fn distrust(&self) {
        self.distrusted.notify_one();
    }

    /// Returns when the node must be observed anew. Cancel safe.
    pub(crate) async fn distrusted(&self) {
        self.distrusted.notified().await;
    }

    /// Makes the drop of the stream a reset instead of an orderly end.
    pub(crate) fn abandon(&self) {
        self.abandoned.store(true, Ordering::Relaxed);
    }

    /// The cause that broke the stream, if it was TLS, nonsense or silence, or if the server said why it closes.
    /// Nobody else learns of bytes that arrive or errors that occur while nothing is awaited, and a server
    /// may refuse us before we have sent anything.
    pub(crate) fn fault(&self) -> Option<NodeFailure> {
        self.fault.get().cloned()
    }

    fn handle_read(&self, bytes: &[u8]) {
        if !self.heard.swap(true, Ordering::Relaxed)
            && let Some(fault) = failure::of_first_bytes(bytes)
        {
            let _ = self.fault.set(fault);
        }
    }

    fn handle_error(&self, error: io::Error) -> io::Error {
        if let Some(fault) = failure::of_tls(&error) {
            // The first fault is the cause of those that follow.
            let _ = self.fault.set(fault);
        }
        error
    }
}

/// A stream that reports its [`Activity`].
pub(crate) struct WatchedStream {
    stream: Box<dyn Stream>,
    activity: Arc<Activity>,
}

impl WatchedStream {
    pub(crate) fn new(stream: Box<dyn Stream>) -> Self {
        Self {
            stream,
            activity: Arc::default(),
        }
    }

    /// Goes on over a stream that is made of the present one.
    pub(crate) fn wrap<S: Stream + 'static>(&mut self, wrap: fn(Box<dyn Stream>) -> S) {
        let stream = std::mem::replace(&mut self.stream, Box::new(tokio::io::empty()));
        self.stream = Box::new(wrap(stream));
    }

    pub(crate) fn activity(&self) -> &Arc<Activity> {
        &self.activity
    }

    /// Whether the connection was given up.
    pub(crate) fn is_abandoned(&self) -> bool {
        self.activity.abandoned.load(Ordering::Relaxed)
    }

    /// The peer has sent what no server sends to us, or nothing for too long.
    pub(crate) fn handle_fault(&self, failure: NodeFailure) {
        let _ = self.activity.fault.set(failure);
    }
}

impl Drop for WatchedStream {
    fn drop(&mut self) {
        if self.is_abandoned() {
            self.stream.abandon();
        }
    }
}

impl AsyncRead for WatchedStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let before = buf.filled().len();
        let read = ready!(Pin::new(&mut self.stream).poll_read(cx, buf));
        read.map_err(|error| self.activity.handle_error(error))?;
        if buf.filled().len() > before {
            self.activity.handle_read(&buf.filled()[before..]);
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for WatchedStream {
    fn poll_write(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        buf: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = ready!(Pin::new(&mut self.stream).poll_write(cx, buf));
        Poll::Ready(written.map_err(|error| self.activity.handle_error(error)))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let flushed = ready!(Pin::new(&mut self.stream).poll_flush(cx));
        Poll::Ready(flushed.map_err(|error| self.activity.handle_error(error)))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
