//! Stall detection: decides whether a server has stopped replying.
//!
//! The task that reads the stream makes this decision, right after reading. In an overloaded
//! process, any other task would mistake unread replies for a stall, and reconnecting would add to
//! the load.

use std::pin::Pin;
use std::task::{Context, Poll, ready};

use futures::future::FutureExt as _;
use tokio::task::unconstrained;
use tokio::time::{Sleep, sleep};

use crate::types::SilenceTimeouts;

/// The silence timeout is split into this many intervals, so that a pause of our own process does not
/// look like a stall. Replies may arrive and stay unread during such a pause. A pause of any length
/// uses up only one interval. The remaining intervals leave time to read the replies.
const INTERVALS_PER_TIMEOUT: u32 = 4;

/// Detects a connection on which bytes were written but nothing has been read for too long.
///
/// The detector tracks bytes rather than commands, because a command must get a reply even if its
/// caller has dropped it. Any read counts as the reply to everything written before. If a server
/// replies to only some commands and then stops, the stall is detected after the next write.
#[derive(Default)]
pub(crate) struct StallDetector {
    awaits_reply: bool,
    /// The number of intervals that have begun since the last read.
    intervals: u32,
    /// Fires at the end of the current interval. A reply does not cancel the timer, because a new
    /// timer for each write would cost too much.
    timer: Option<Pin<Box<Sleep>>>,
}

impl StallDetector {
    pub(crate) fn handle_written(&mut self) {
        self.awaits_reply = true;
    }

    pub(crate) fn handle_read(&mut self) {
        self.awaits_reply = false;
        self.intervals = 0;
    }

    /// Whether the last poll has found that the silence timeout has passed.
    pub(crate) fn is_silent(&self) -> bool {
        self.intervals > INTERVALS_PER_TIMEOUT
    }

    /// Returns `Ready` once a write has been followed by no read for the stall timeout. Must always
    /// be polled by the same task.
    pub(crate) fn poll_stalled(
        &mut self,
        timeouts: SilenceTimeouts,
        cx: &mut Context<'_>,
    ) -> Poll<()> {
        while self.awaits_reply && self.timer.as_ref().is_none_or(|timer| timer.is_elapsed()) {
            let interval = timeouts.silent / INTERVALS_PER_TIMEOUT;
            let left = timeouts.stalled.saturating_sub(interval * self.intervals);
            if left.is_zero() {
                return Poll::Ready(());
            }
            self.intervals += 1;
            // The timer is polled only once, so this poll must register the waker even if the task
            // has exhausted tokio's cooperative scheduling budget.
            let timer = self.timer.insert(Box::pin(sleep(interval.min(left))));
            ready!(unconstrained(timer).poll_unpin(cx));
        }
        Poll::Pending
    }
}
