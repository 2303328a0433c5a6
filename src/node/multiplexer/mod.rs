//! One connection after the login: commands of any number of callers go out in the order in which they
//! were sent, and come back as replies in the same order.
//!
//! The way of a command:
//!
//! 1. [`Wire::send`] queues it, already encoded, among the [`Calls`], and wakes the driver.
//! 2. [`Driver`] is the task of the connection. It takes all commands that are queued, has `commands/merge.rs` make as
//!    few as possible of them, and writes these at once.
//! 3. When replies arrive, `bytes/decode.rs` cuts them out of the bytes, and the driver gives each call its answers. A
//!    call whose script the node has not run is queued again.
//! 4. [`Pending`] takes the replies from there.
//!
//! redis-rs encodes rare commands and decodes rare replies. Its own multiplexed connection takes a channel for
//! each reply and two tasks' wake-ups for each command.

mod driver;
mod shutdown;

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

use futures::future::FutureExt as _;
use redis::{PushInfo, RedisError, RedisResult, Value};

use super::commands::command::{Command, CompareAndDelete, Packed, Replies};
use super::commands::lock::{DeleteReply, deleted};
use super::commands::script_call::Part;
use super::connection::{Activity, Calls, Pipeline, Question, WatchedStream};
use super::failure;
use super::release_retry::SentRelease;
use crate::counters::NodeCounts;
use crate::error::NodeFailure;
use crate::protocol::ClockReading;
use crate::types::Moment;
use crate::types::sync::Mutex;
use driver::Driver;
use shutdown::Orphan;

/// How often a command goes out again because the node has not run its script: once by itself, because a command that was
/// merged with it may be at fault, and once with the script's text, which the node may have forgotten.
const AGAIN_MAX: u8 = 2;

/// The client, as one of its connections sees it.
pub(super) trait Client: Send + Sync + 'static {
    fn now(&self) -> Moment;

    fn counts(&self) -> &NodeCounts;

    /// Called once for each reading of the node's clock, before the calls that asked for it are answered.
    fn handle_reading(&self, reading: ClockReading);

    /// The node says something unasked.
    fn handle_push(&self, push: PushInfo);

    /// What removes old fencing tokens and goes out along with new ones, if there are old ones.
    fn step_along(&self) -> Option<Part>;
}

/// A cheap handle on a connection.
#[derive(Clone)]
pub(crate) struct Wire(Arc<Shared>);

struct Shared {
    state: Mutex<State>,
    activity: Arc<Activity>,
}

/// What callers and the driver share.
struct State {
    calls: Calls<Exchange>,
    /// Wakes the driver. None unless it waits for commands.
    driver: Option<Waker>,
    /// How keys are removed from the next write on, if that changes.
    delete: Option<CompareAndDelete>,
    /// After how long a silence the connection ends; `None` for a server that is waited for.
    hung_after: Option<Duration>,
    /// Whether the next write waits until the tasks that are ready now have queued their commands, as it does
    /// after a write of several. Without that, two threads write each command by itself, because a thread
    /// that looks for work finds the driver at once: 5 commands a write with 64 tasks.
    waits_for_more: bool,
    /// Why the connection has ended.
    ended: Option<RedisError>,
    /// What is left of the connection when the driver was dropped.
    orphan: Option<Orphan>,
}

/// The commands of one call, and their replies.
struct Exchange {
    packed: Packed,
    replies: Replies,
    /// The number of replies that have not arrived.
    missing: usize,
    /// How often the commands went out again.
    repeated: u8,
    /// What is released, until the reply has settled it.
    release: Option<SentRelease>,
}

/// Who goes on: a caller or the driver, and before that a release that was answered.
struct Ready(
    Option<(SentRelease, Result<DeleteReply, NodeFailure>)>,
    Option<Waker>,
);

impl Ready {
    /// Call this without the state's lock, because other code runs.
    fn hand_over(self) {
        if let Some((release, answer)) = self.0 {
            release.handle_answer(&answer);
        }
        if let Some(waker) = self.1 {
            waker.wake();
        }
    }
}

impl Wire {
    /// Takes over a stream after the login. The returned future moves the bytes, and ends with the
    /// connection.
    pub(super) fn new(stream: WatchedStream, client: Arc<dyn Client>) -> (Self, Driver) {
        let state = State {
            calls: Calls::new(),
            driver: None,
            delete: None,
            hung_after: None,
            waits_for_more: false,
            ended: None,
            orphan: None,
        };
        let shared = Arc::new(Shared {
            state: Mutex::new(state),
            activity: Arc::clone(stream.activity()),
        });
        (
            Self(Arc::clone(&shared)),
            Driver::new(shared, stream, client),
        )
    }

    /// Queues a command, ahead of everything that is sent on this connection later.
    pub(crate) fn send<R>(&self, command: Command<R>) -> Pending<R> {
        self.send_for(command, None)
    }

    /// As [`send`](Self::send). The connection keeps what is released until the node has answered.
    pub(super) fn send_for<R>(
        &self,
        command: Command<R>,
        release: Option<SentRelease>,
    ) -> Pending<R> {
        Pending {
            call: self.call(command.packed, release),
            read: command.read,
        }
    }

    /// Sends a command and awaits its reply. The error of a server is an error.
    ///
    /// # Cancel safety
    ///
    /// As [`Pending`].
    pub(super) async fn ask(&self, question: &Question) -> RedisResult<Value> {
        let mut replies = self.call(question.into(), None).await?;
        replies.one()?.extract_error()
    }

    /// Sends the commands of a pipeline, and awaits the replies to all of them.
    ///
    /// # Cancel safety
    ///
    /// As [`Pending`].
    pub(super) async fn ask_all(&self, pipeline: Pipeline) -> RedisResult<Vec<Value>> {
        Ok(self.call(pipeline.into(), None).await?.all())
    }

    pub(super) fn activity(&self) -> &Activity {
        &self.0.activity
    }

    /// Removes keys by this command from now on, until the server refuses it.
    pub(super) fn delete_by(&self, delete: CompareAndDelete) {
        self.0.state.lock().delete = Some(delete);
    }

    /// From the next write on, the connection ends when nothing is answered for this time.
    pub(super) fn give_up_after(&self, silence: Duration) {
        self.0.state.lock().hung_after = Some(silence);
    }

    /// Says that this process is about to queue more: another release, or an attempt at the lock that is released. All go
    /// out with one write if they can, which saves the server a wake-up.
    pub(crate) fn expect_more(&self) {
        self.0.state.lock().waits_for_more = true;
    }

    /// While the runtime ends, a release goes out at once.
    fn call(&self, packed: Packed, release: Option<SentRelease>) -> Call {
        let mut state = self.0.state.lock();
        let is_ended = state.ended.is_some();
        let late = (is_ended && packed.is_release()).then(|| packed.clone());
        let slot = state.calls.insert(Exchange {
            missing: packed.replies(),
            packed,
            replies: Replies::default(),
            repeated: 0,
            release,
        });
        let ready = if is_ended {
            state.finish(slot)
        } else {
            state.queue(slot)
        };
        drop(state);
        if late.is_some() {
            self.0.attend(late);
        }
        ready.hand_over();
        Call {
            shared: Arc::clone(&self.0),
            slot: Some(slot),
        }
    }
}

/// The pending answer to a command that is queued.
///
/// # Cancel safety
///
/// When the answer is dropped, a command that has not left the process is withdrawn, unless it is a release. Any other may
/// or may not run, and is not sent again.
pub(crate) struct Pending<R> {
    call: Call,
    read: fn(Replies) -> Result<R, NodeFailure>,
}

impl<R> Pending<R> {
    /// As a drop. Returns whether no byte of the command has left the process.
    pub(crate) fn withdraw(mut self) -> bool {
        self.call.withdraw()
    }
}

impl<R> Future for Pending<R> {
    type Output = Result<R, NodeFailure>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let replies = ready!(self.call.poll_unpin(cx)).map_err(failure::of_command)?;
        let answer = (self.read)(replies);
        if let Err(NodeFailure::ReadOnly { .. } | NodeFailure::Cluster { .. }) = answer {
            // The server is not the master any more that it was when we observed it.
            self.call.shared.activity.distrust();
        }
        Poll::Ready(answer)
    }
}

/// All replies to a call, or the end of the connection.
struct Call {
    shared: Arc<Shared>,
    /// `None` once the replies were taken.
    slot: Option<usize>,
}

impl Call {
    fn withdraw(&mut self) -> bool {
        let slot = self.slot.take();
        slot.is_some_and(|slot| !self.shared.state.lock().calls.handle_gone(slot))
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
            .filter(|_| exchange.missing > 0)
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
    fn queue(&mut self, slot: usize) -> Ready {
        self.calls.queue(slot);
        Ready(None, self.driver.take())
    }

    /// The last reply to a call has come.
    fn handle_replied(&mut self, slot: usize) -> Ready {
        let exchange = self.calls.get(slot);
        let may_go_again = exchange.packed.may_go_again() && exchange.repeated < AGAIN_MAX;
        if !exchange.replies.is_unanswered || !may_go_again {
            return self.finish(slot);
        }
        exchange.repeated += 1;
        exchange.replies = Replies::default();
        exchange.missing = exchange.packed.replies();
        self.queue(slot)
    }

    fn finish(&mut self, slot: usize) -> Ready {
        let Exchange {
            release, replies, ..
        } = self.calls.get(slot);
        let release = release.take().map(|release| (release, deleted(replies)));
        Ready(release, self.calls.finish(slot))
    }
}

#[cfg(test)]
mod tests;

#[cfg(test)]
mod batch_tests;

#[cfg(all(test, redlock_shuttle))]
mod shuttle_tests;
