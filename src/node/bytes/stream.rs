//! The byte stream under a connection, and what it tells of the server: silence, a fault, or the reason for
//! which it closes.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use super::failure;
use crate::error::NodeFailure;
use crate::types::sync::{AtomicBool, AtomicU64, Notify, OnceLock};

/// The number of parts into which the limit of a peer's silence is split. While our own process is paused,
/// the peer's answers may arrive unread. The pause makes one part seem to have passed, and the other parts
/// leave time to read.
const SILENCE_PARTS: u32 = 4;

/// The byte stream of a connection, over any transport.
pub(crate) trait Stream: AsyncRead + AsyncWrite + Send + Unpin {
    /// Makes the coming drop discard data that the peer has not read yet, where the transport can do that.
    fn abandon(&mut self);
}

/// Stands in for a stream that is about to be wrapped.
impl Stream for tokio::io::Empty {
    fn abandon(&mut self) {}
}

/// The activity of a connection: bytes written and bytes read, counted for the supervisor, which is not on
/// the data path.
#[derive(Debug, Default)]
pub(crate) struct Activity {
    written: AtomicU64,
    /// The value of `written` when bytes were last read.
    answered: AtomicU64,
    watched: AtomicBool,
    woken: Notify,
    abandoned: AtomicBool,
    heard: AtomicBool,
    fault: OnceLock<NodeFailure>,
    distrusted: Notify,
}

impl Activity {
    /// Returns when bytes were written and nothing was read for `limit`; at most twice `limit` after the
    /// write. No timer runs while nothing is unanswered.
    ///
    /// Bytes count, not commands, because a command whose caller has gone must be answered as well. Any bytes
    /// that are read count as the answer to everything written before. A peer that answers half of it and
    /// then stops is noticed after the next write.
    pub(crate) async fn hung(&self, limit: Duration) {
        loop {
            self.anything_unanswered().await;
            if self.is_silent(limit).await {
                return;
            }
        }
    }

    /// Whether nothing is read within `limit`.
    async fn is_silent(&self, limit: Duration) -> bool {
        let written = self.written.load(Ordering::SeqCst);
        for _ in 0..SILENCE_PARTS {
            tokio::time::sleep(limit / SILENCE_PARTS).await;
            if self.answered.load(Ordering::SeqCst) >= written {
                return false;
            }
        }
        true
    }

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

    /// The cause that broke the stream, if it was TLS or nonsense, or if the server said why it closes.
    /// Nobody else learns of bytes that arrive or errors that occur while nothing is awaited, and a server
    /// may refuse us before we have sent anything.
    pub(crate) fn fault(&self) -> Option<NodeFailure> {
        self.fault.get().cloned()
    }

    async fn anything_unanswered(&self) {
        loop {
            // The order matters: a write after the store notifies us, and a write before the store is seen by
            // the load.
            self.watched.store(false, Ordering::SeqCst);
            if self.written.load(Ordering::SeqCst) > self.answered.load(Ordering::SeqCst) {
                return;
            }
            self.woken.notified().await;
        }
    }

    fn handle_written(&self, bytes: usize) {
        self.written.fetch_add(bytes as u64, Ordering::SeqCst);
        if !self.watched.load(Ordering::SeqCst) && !self.watched.swap(true, Ordering::SeqCst) {
            self.woken.notify_one();
        }
    }

    fn handle_read(&self, bytes: &[u8]) {
        if !self.heard.swap(true, Ordering::Relaxed)
            && let Some(fault) = failure::of_first_bytes(bytes)
        {
            let _ = self.fault.set(fault);
        }
        self.answered
            .store(self.written.load(Ordering::SeqCst), Ordering::SeqCst);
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

    /// The peer has sent what no server sends to us.
    pub(crate) fn handle_nonsense(&self, failure: NodeFailure) {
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
        let written = written.map_err(|error| self.activity.handle_error(error))?;
        self.activity.handle_written(written);
        Poll::Ready(Ok(written))
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let flushed = ready!(Pin::new(&mut self.stream).poll_flush(cx));
        Poll::Ready(flushed.map_err(|error| self.activity.handle_error(error)))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(all(test, redlock_shuttle))]
#[path = "stream_schedules_tests.rs"]
mod schedules;

#[cfg(test)]
mod tests {
    use futures::future::FutureExt as _;

    use super::*;

    const LIMIT: Duration = Duration::from_secs(1);

    #[tokio::test(start_paused = true)]
    async fn a_single_unanswered_write_is_enough() {
        let activity = Activity::default();
        let mut hung = std::pin::pin!(activity.hung(LIMIT));
        assert!((&mut hung).now_or_never().is_none());
        tokio::time::advance(LIMIT * 100).await;
        assert!(
            (&mut hung).now_or_never().is_none(),
            "silence is fine while nothing was asked"
        );
        activity.handle_written(10);
        for _ in 0..SILENCE_PARTS {
            assert!((&mut hung).now_or_never().is_none());
            tokio::time::advance(LIMIT / SILENCE_PARTS).await;
        }
        assert!((&mut hung).now_or_never().is_some());
    }

    /// The bug: answers that had arrived while our process was stopped were read only after our timers had
    /// fired.
    #[tokio::test(start_paused = true)]
    async fn a_pause_of_our_own_is_no_sign_of_a_hung_peer() {
        let activity = Activity::default();
        let mut hung = std::pin::pin!(activity.hung(LIMIT));
        activity.handle_written(10);
        assert!((&mut hung).now_or_never().is_none());
        tokio::time::advance(LIMIT * 10).await;
        assert!((&mut hung).now_or_never().is_none());
        activity.handle_read(b"+OK");
        assert!(
            tokio::time::timeout(LIMIT * 10, hung).await.is_err(),
            "all was answered"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn answers_keep_it_quiet_and_their_end_is_noticed_within_two_limits() {
        let activity = Activity::default();
        let mut hung = std::pin::pin!(activity.hung(LIMIT));
        for _ in 0..50 {
            activity.handle_written(10);
            assert!((&mut hung).now_or_never().is_none());
            tokio::time::advance(LIMIT / 2).await;
            activity.handle_read(b"+OK");
        }
        for _ in 0..4 {
            activity.handle_written(10);
            assert!((&mut hung).now_or_never().is_none());
            tokio::time::advance(LIMIT / 4).await;
        }
        let from_here = tokio::time::timeout(LIMIT * 2, hung).await;
        assert!(from_here.is_ok());
    }

    #[tokio::test(start_paused = true)]
    async fn silence_after_the_last_answer_is_no_sign_of_a_hung_peer() {
        let activity = Activity::default();
        let mut hung = std::pin::pin!(activity.hung(LIMIT));
        assert!((&mut hung).now_or_never().is_none());
        activity.handle_written(10);
        assert!((&mut hung).now_or_never().is_none());
        activity.handle_read(b"+OK");
        tokio::time::advance(LIMIT / 2).await;
        activity.handle_written(10);
        activity.handle_read(b"+OK");
        assert!(
            tokio::time::timeout(LIMIT * 10, hung).await.is_err(),
            "all was answered"
        );
    }
}
