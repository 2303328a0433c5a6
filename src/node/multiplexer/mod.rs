//! The multiplexer, through which any number of callers share one connection after the login.
//! Commands are written in the order in which they were queued, and replies arrive in the same
//! order.
//!
//! The path of a command:
//!
//! 1. [`Multiplexer::send`] queues the encoded command in [`PendingCalls`], and wakes the driver.
//! 2. [`Driver`], the connection's task, takes all queued commands, batches them into as few as
//!    possible (`commands/batch.rs`), and sends them in one write.
//! 3. The driver decodes the replies (`connection/decode.rs`) and distributes them to the calls. A
//!    call whose script the node did not run is queued again.
//! 4. [`PendingReply`] returns the result to the caller.
//!
//! redis-rs only encodes rare commands and decodes rare replies. Its own multiplexed connection
//! costs a channel per reply and two task wake-ups per command.

mod driver;
mod shutdown;

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use futures::future::FutureExt as _;
use redis::{PushInfo, RedisError, RedisResult, Value};

use super::classify_errors;
use super::commands::command::{Command, CompareAndDelete, EncodedCall, Replies};
use super::commands::lock::{DeleteReply, parse_delete};
use super::commands::script_call::ScriptCall;
use super::connection::{ConnectionStatus, MonitoredStream, PendingCalls, Pipeline, Request};
use super::release_retry::SentRelease;
use crate::error::NodeFailure;
use crate::protocol::ClockReading;
use crate::types::Moment;
use crate::types::sync::Mutex;
use driver::Driver;
use shutdown::DetachedStream;

/// Maximum number of retries of a call whose script the node did not run. There is one retry for
/// each cause. If another call made the batch fail, the retry is sent unbatched. If the node has
/// dropped the script from its cache, the retry carries the script's text.
const RETRIES_MAX: u8 = 2;

/// The callbacks through which a connection's driver reaches the client.
pub(super) trait DriverCallbacks: Send + Sync + 'static {
    /// Called before commands are written. Returns the current time.
    fn handle_write(&self) -> Moment;

    /// Called after bytes were read. Returns the current time.
    fn handle_read(&self) -> Moment;

    /// Called once for each reading of the node's clock, before the calls that requested it
    /// complete.
    fn handle_reading(&self, reading: ClockReading);

    /// Called for each push message from the node.
    fn handle_push(&self, push: PushInfo);

    /// Returns a script call that garbage-collects old fencing tokens, if there are any. The call
    /// is piggybacked on a write of new tokens.
    fn step_along(&self) -> Option<ScriptCall>;
}

/// A cheaply cloneable handle through which callers send commands on a shared connection.
#[derive(Clone)]
pub(crate) struct Multiplexer(Arc<Shared>);

struct Shared {
    state: Mutex<State>,
    activity: Arc<ConnectionStatus>,
}

/// The state that callers and the driver share.
struct State {
    calls: PendingCalls<CallState>,
    /// The driver's waker. `None` unless the driver is waiting for commands.
    driver: Option<Waker>,
    /// A new compare-and-delete command, which the driver adopts at its next write.
    delete: Option<CompareAndDelete>,
    /// The stall timeout, after which the connection is abandoned. `None` waits indefinitely.
    stall_timeout: Option<Duration>,
    /// Whether the driver yields before its next write, so that runnable tasks can queue their
    /// commands first. Set after a write of several calls. Without yielding, a runtime with two
    /// threads hardly batches, because an idle thread runs the driver at once: with 64 tasks, a
    /// write carried only 5 commands.
    waits_for_more: bool,
    /// Why the connection has closed; `None` while it is open.
    ended: Option<RedisError>,
    /// The detached stream, kept for releases after the driver was dropped.
    detached: Option<DetachedStream>,
}

/// The commands of one call, and their replies.
struct CallState {
    packed: EncodedCall,
    replies: Replies,
    /// The number of replies that are still outstanding.
    outstanding_replies: usize,
    /// How often the call has been retried.
    retries: u8,
    /// The release that this call performs, kept until the call is finished.
    release: Option<SentRelease>,
}

/// Work to do after unlocking the `state` mutex: report the result of a release, and then wake a
/// caller or the driver.
struct DeferredWake(
    Option<(SentRelease, Result<DeleteReply, NodeFailure>)>,
    Option<Waker>,
);

impl DeferredWake {
    /// Reports the release's result and wakes the task. Do not hold the `state` mutex, because both
    /// steps run code outside the multiplexer.
    fn run(self) {
        if let Some((release, answer)) = self.0 {
            release.handle_reply(&answer);
        }
        if let Some(waker) = self.1 {
            waker.wake();
        }
    }
}

impl Multiplexer {
    /// Creates a multiplexer for a logged-in stream. The returned driver is a future that performs
    /// the IO, and completes when the connection closes.
    pub(super) fn new(stream: MonitoredStream, client: Arc<dyn DriverCallbacks>) -> (Self, Driver) {
        let state = State {
            calls: PendingCalls::new(),
            driver: None,
            delete: None,
            stall_timeout: None,
            waits_for_more: false,
            ended: None,
            detached: None,
        };
        let shared = Arc::new(Shared {
            state: Mutex::new(state),
            activity: Arc::clone(stream.status()),
        });
        (
            Self(Arc::clone(&shared)),
            Driver::new(shared, stream, client),
        )
    }

    /// Queues a command. It is ordered before every command that is queued later on this
    /// connection.
    pub(crate) fn send<R>(&self, command: Command<R>) -> PendingReply<R> {
        self.send_with_release(command, None)
    }

    /// Like [`send`](Self::send), for a command that releases a lock. Passes the node's reply, or
    /// the loss of the connection, to `release`, which decides whether to retry.
    pub(super) fn send_with_release<R>(
        &self,
        command: Command<R>,
        release: Option<SentRelease>,
    ) -> PendingReply<R> {
        PendingReply {
            call: self.enqueue_call(command.packed, release),
            read: command.read,
        }
    }

    /// Sends a request and awaits its reply. An error reply is returned as `Err`.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future has the same effect as dropping a [`PendingReply`].
    pub(super) async fn request(&self, request: &Request) -> RedisResult<Value> {
        let mut replies = self.enqueue_call(request.into(), None).await?;
        replies.take_first()?.extract_error()
    }

    /// Sends the commands of a pipeline, and awaits the replies to all of them.
    ///
    /// # Cancel safety
    ///
    /// Dropping the future has the same effect as dropping a [`PendingReply`].
    pub(super) async fn request_all(&self, pipeline: Pipeline) -> RedisResult<Vec<Value>> {
        Ok(self
            .enqueue_call(pipeline.into(), None)
            .await?
            .into_values())
    }

    pub(super) fn status(&self) -> &ConnectionStatus {
        &self.0.activity
    }

    /// Sets the compare-and-delete command for releases. It is used until the server refuses it.
    pub(super) fn set_delete_command(&self, delete: CompareAndDelete) {
        self.0.state.lock().delete = Some(delete);
    }

    /// Sets the stall timeout: from the next write on, the connection is abandoned if no reply
    /// arrives for this long.
    pub(super) fn set_stall_timeout(&self, stall_timeout: Duration) {
        self.0.state.lock().stall_timeout = Some(stall_timeout);
    }

    /// Hints that this process is about to queue more commands: another release, or an attempt on
    /// the released lock. The driver then tries to send them in one write, which saves the server a
    /// wake-up.
    pub(crate) fn hint_more_commands(&self) {
        self.0.state.lock().waits_for_more = true;
    }

    /// Queues a call. On a closed connection the call fails at once, but a release is still written
    /// if the stream was detached during runtime shutdown.
    fn enqueue_call(&self, packed: EncodedCall, release: Option<SentRelease>) -> Call {
        let mut state = self.0.state.lock();
        let is_ended = state.ended.is_some();
        let late = (is_ended && packed.is_release()).then(|| packed.clone());
        let slot = state.calls.insert(CallState {
            outstanding_replies: packed.reply_count(),
            packed,
            replies: Replies::default(),
            retries: 0,
            release,
        });
        let ready = if is_ended {
            state.finish(slot)
        } else {
            state.enqueue(slot)
        };
        drop(state);
        if late.is_some() {
            self.0.drive_detached(late);
        }
        ready.run();
        Call {
            shared: Arc::clone(&self.0),
            slot: Some(slot),
        }
    }
}

/// A future for the reply to a queued command.
///
/// # Cancel safety
///
/// Dropping the future withdraws the command if it has not been written yet, unless it is a
/// release. A command that has been written may or may not run, and is not sent again.
pub(crate) struct PendingReply<R> {
    call: Call,
    read: fn(Replies) -> Result<R, NodeFailure>,
}

impl<R> PendingReply<R> {
    /// Cancels the call, as dropping it does. Returns `true` if no byte of the command has left the
    /// process.
    pub(crate) fn withdraw(mut self) -> bool {
        self.call.withdraw()
    }
}

impl<R> Future for PendingReply<R> {
    type Output = Result<R, NodeFailure>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let replies =
            ready!(self.call.poll_unpin(cx)).map_err(classify_errors::from_command_error)?;
        let answer = (self.read)(replies);
        if let Err(NodeFailure::ReadOnly { .. } | NodeFailure::Cluster { .. }) = answer {
            // The server has stopped being the master since we observed it.
            self.call.shared.activity.signal_node_changed();
        }
        Poll::Ready(answer)
    }
}

/// A future for all replies to a call. Fails if the connection closes first.
struct Call {
    shared: Arc<Shared>,
    /// `None` once the replies were taken.
    slot: Option<usize>,
}

impl Call {
    fn withdraw(&mut self) -> bool {
        let slot = self.slot.take();
        slot.is_some_and(|slot| !self.shared.state.lock().calls.cancel(slot))
    }
}

impl Future for Call {
    type Output = RedisResult<Replies>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let Self { shared, slot } = &mut *self;
        let Some(at) = *slot else {
            return Poll::Pending;
        };
        let mut state = shared.state.lock();
        let exchange = ready!(state.calls.poll(at, cx));
        *slot = None;
        let cause = state
            .ended
            .as_ref()
            .filter(|_| exchange.outstanding_replies > 0)
            .cloned();
        drop(state);
        Poll::Ready(cause.map_or(Ok(exchange.replies), Err))
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        self.withdraw();
    }
}

impl State {
    fn enqueue(&mut self, slot: usize) -> DeferredWake {
        self.calls.enqueue(slot);
        DeferredWake(None, self.driver.take())
    }

    /// Handles the last reply to a call: finishes the call, or queues it again if the node did not
    /// run its script.
    fn handle_replied(&mut self, slot: usize) -> DeferredWake {
        let exchange = self.calls.get(slot);
        let may_go_again = exchange.packed.is_retryable() && exchange.retries < RETRIES_MAX;
        if !exchange.replies.needs_retry || !may_go_again {
            return self.finish(slot);
        }
        exchange.retries += 1;
        exchange.replies = Replies::default();
        exchange.outstanding_replies = exchange.packed.reply_count();
        self.enqueue(slot)
    }

    fn finish(&mut self, slot: usize) -> DeferredWake {
        let CallState {
            release, replies, ..
        } = self.calls.get(slot);
        let release = release
            .take()
            .map(|release| (release, parse_delete(replies)));
        DeferredWake(release, self.calls.finish(slot))
    }
}

#[cfg(test)]
mod tests;

#[cfg(test)]
mod batch_tests;

#[cfg(all(test, redlock_shuttle))]
mod shuttle_tests;
