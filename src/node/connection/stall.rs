//! Whether a server has stopped answering. The task that reads the stream decides that, right after it has read. In an
//! overloaded process, another task would take unread answers for silence, and a new connection would add to the load.

use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use futures::future::FutureExt as _;
use tokio::task::unconstrained;
use tokio::time::{Sleep, sleep};

/// The number of parts into which the limit is split. While our own process is paused, the peer's answers may arrive unread.
/// The pause makes one part seem to have passed, and the other parts leave time to read.
const PARTS: u32 = 4;

/// Bytes count, not commands, because a command whose caller has gone must be answered as well. Any bytes that are read
/// count as the answer to everything written before. A peer that answers half of it and then stops is noticed after the next
/// write.
#[derive(Default)]
pub(crate) struct Silence {
    is_unanswered: bool,
    /// How many parts have begun since bytes were read.
    parts: u32,
    /// Goes off when the present part ends. An answer does not stop it, because a timer for each write would cost too much.
    timer: Option<Pin<Box<Sleep>>>,
}

impl Silence {
    pub(crate) fn handle_written(&mut self) {
        self.is_unanswered = true;
    }

    pub(crate) fn handle_read(&mut self) {
        self.is_unanswered = false;
        self.parts = 0;
    }

    /// Ready when bytes were written and nothing was read for `limit`. Always the same task asks.
    pub(crate) fn poll_longer_than(&mut self, limit: Duration, cx: &mut Context<'_>) -> Poll<()> {
        while self.is_unanswered && self.timer.as_ref().is_none_or(|timer| timer.is_elapsed()) {
            if self.parts == PARTS {
                return Poll::Ready(());
            }
            self.parts += 1;
            // It is polled only this once, also if the task has used up its budget.
            let timer = self.timer.insert(Box::pin(sleep(limit / PARTS)));
            ready!(unconstrained(timer).poll_unpin(cx));
        }
        Poll::Pending
    }
}
