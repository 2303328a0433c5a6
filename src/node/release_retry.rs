//! Releases until nothing is left to do about them: each is repeated until the node has answered, or until
//! the TTL has made it needless. The connection keeps those that were sent; those that have to be sent, or
//! sent again, are in the backlog.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use super::NodeConfig;
use super::commands::batch::BATCH_MAX;
use super::commands::command::Command;
use super::commands::lock::{DeleteReply, delete_key};
use crate::error::NodeFailure;
use crate::protocol::SetStatus;
use crate::types::sync::{AtomicBool, AtomicU64, AtomicUsize, Mutex, Notify};
use crate::types::{Claim, Epoch, KeySet, Moment, Token, Ttl};

/// Removes the keys of a claim that still have this token.
#[derive(Clone, Debug)]
pub(crate) struct Release {
    pub(crate) claim: Claim,
    pub(crate) token: Token,
    pub(crate) set_status: SetStatus,
    /// The keys for which the next waiter is notified.
    pub(crate) notify: KeySet,
    /// How long the key lives at most after it was set.
    pub(crate) ttl: Ttl,
    /// When the key has expired, if it exists now.
    pub(crate) expires: Moment,
}

impl Release {
    /// Updates the release before it is sent on the connection of `epoch`. A command of an older connection,
    /// which a stopped node has not read yet, may run now that the node is back. Its key then lives for a TTL
    /// from now.
    pub(crate) fn prepare(&mut self, epoch: Epoch, now: Moment) {
        match self.set_status {
            SetStatus::Unanswered(asked) if asked != epoch => {
                self.set_status = SetStatus::Stray;
                self.expires = now + self.ttl.as_duration();
            }
            SetStatus::Answered | SetStatus::Unanswered(_) | SetStatus::Stray => {}
        }
    }

    /// The command that removes the keys.
    pub(crate) fn command(&self, grace: Duration) -> Command<DeleteReply> {
        delete_key(&self.claim, self.token.as_bytes(), self.notify, grace)
    }

    /// Whether an answer on the connection for which the release was prepared settles the release.
    pub(crate) fn is_settled_by_an_answer(&self) -> bool {
        match self.set_status {
            SetStatus::Answered | SetStatus::Unanswered(_) => true,
            SetStatus::Stray => false,
        }
    }

    /// Updates the release after the node has refused it on the connection for which it was prepared. The
    /// command that may have set the key has been executed by then as well, so the key expires within a TTL
    /// from now.
    pub(super) fn handle_refusal(&mut self, now: Moment) {
        match self.set_status {
            SetStatus::Unanswered(_) => {
                self.set_status = SetStatus::Answered;
                self.expires = now + self.ttl.as_duration();
            }
            SetStatus::Answered | SetStatus::Stray => {}
        }
    }

    pub(super) fn is_needed(&self, now: Moment) -> bool {
        match self.set_status {
            SetStatus::Unanswered(_) => true,
            SetStatus::Answered | SetStatus::Stray => now < self.expires,
        }
    }
}

/// The releases of one node. Its handle, its connections and its supervisor share them.
pub(super) struct Releases {
    /// Those that have to be sent, or sent again.
    pub(super) backlog: Mutex<Backlog>,
    /// How many the connections keep.
    sent: AtomicUsize,
    /// Whether the supervisor waits until the connections keep none.
    is_awaited: AtomicBool,
    /// Notifies the supervisor.
    changed: Notify,
    /// A count that grows with each answer.
    pub(super) answers: AtomicU64,
    config: Arc<NodeConfig>,
}

impl Releases {
    pub(super) fn new(config: Arc<NodeConfig>) -> Self {
        Self {
            backlog: Mutex::default(),
            sent: AtomicUsize::new(0),
            is_awaited: AtomicBool::new(false),
            changed: Notify::new(),
            answers: AtomicU64::new(0),
            config,
        }
    }

    /// Adds a release that cannot be sent now.
    pub(super) fn postpone(&self, release: Release) {
        self.backlog
            .lock()
            .push(0, release, self.config.ambient.now());
        self.changed.notify_one();
    }

    /// A release is about to be sent on the connection of `epoch`, for the first time at `level` 0. It is sent again until
    /// the node has answered, whether or not the caller awaits the answer.
    pub(super) fn handle_sending(
        self: &Arc<Self>,
        mut release: Release,
        level: usize,
        epoch: Epoch,
    ) -> SentRelease {
        release.prepare(epoch, self.config.ambient.now());
        self.sent.fetch_add(1, Ordering::SeqCst);
        SentRelease {
            release,
            level,
            releases: Arc::clone(self),
        }
    }

    /// Returns when the backlog has changed; while the supervisor awaits all answers, also when the connections
    /// keep no release any more. Cancel safe.
    pub(super) async fn changed(&self) {
        self.changed.notified().await;
    }

    /// Says whether [`changed`](Self::changed) returns with the last answer.
    pub(super) fn await_all(&self, is_awaited: bool) {
        self.is_awaited.store(is_awaited, Ordering::SeqCst);
    }

    /// Returns when the connections keep no release any more.
    pub(super) async fn answered(&self) {
        self.await_all(true);
        while self.are_sent() {
            self.changed().await;
        }
    }

    /// How many releases the node has not answered yet.
    pub(super) fn len(&self) -> usize {
        self.sent.load(Ordering::SeqCst) + self.backlog.lock().len()
    }

    /// Whether the connections keep a release.
    pub(super) fn are_sent(&self) -> bool {
        self.sent.load(Ordering::SeqCst) > 0
    }
}

/// A release that was sent. The connection keeps it until the node has answered.
pub(super) struct SentRelease {
    release: Release,
    /// As in [`PendingRelease`].
    level: usize,
    releases: Arc<Releases>,
}

impl SentRelease {
    /// Handles the node's answer, or the end of the connection.
    pub(super) fn handle_answer(self, answer: &Result<DeleteReply, NodeFailure>) {
        let Self {
            mut release,
            level,
            releases,
        } = self;
        releases.answers.fetch_add(1, Ordering::Relaxed);
        let again = match answer {
            Ok(DeleteReply { notified, .. }) => {
                if !notified.is_empty()
                    && let Some(listener) = releases.config.notifications.listener.upgrade()
                {
                    listener.handle_wanted(&release.claim, *notified);
                }
                let is_settled = release.is_settled_by_an_answer();
                (!is_settled).then_some((level + 1).min(REPEATED))
            }
            Err(NodeFailure::ConnectionLost { .. }) => Some(0),
            Err(_) => {
                release.handle_refusal(releases.config.ambient.now());
                Some((level + 1).min(REFUSED))
            }
        };
        if let Some(level) = again {
            let now = releases.config.ambient.now();
            releases.backlog.lock().push(level, release, now);
        }
        let is_last = releases.sent.fetch_sub(1, Ordering::SeqCst) == 1;
        if again.is_some() || is_last && releases.is_awaited.load(Ordering::SeqCst) {
            releases.changed.notify_one();
        }
    }
}

/// The most releases in the backlog of a node. Above the limit the oldest release is dropped, and
/// its key expires with its TTL. The limit is about 20 MB at 150 bytes each; a client reaches it by dropping
/// more than 100,000 locks while a node is unreachable.
const RELEASES_MAX: usize = 131_072;
/// The least time between two writes of the backlog, because a server to which many clients have just
/// reconnected has other work to do. The pace still allows 6,400 releases a second.
const PACE: Duration = Duration::from_millis(20);
/// How long a release waits before it is sent for the second time, the third time, and so on. A `SET` from an
/// abandoned connection runs soon after the node resumes, if at all, and its key then lasts at most one pause
/// longer. The last pause is for a release that the node refuses: it will do so until an operator acts.
const PAUSES: [Duration; LEVELS - 1] = [
    Duration::from_secs(1),
    Duration::from_secs(2),
    Duration::from_secs(4),
    Duration::from_secs(8),
    Duration::from_secs(60),
];
const LEVELS: usize = 6;
/// The highest level of a release that is only repeated, and of one that is refused.
const REPEATED: usize = LEVELS - 2;
const REFUSED: usize = LEVELS - 1;

/// The backlog of one node.
#[derive(Default)]
pub(super) struct Backlog {
    /// The releases by the number of times that they were sent. The pause is the same within a level, so the
    /// first of a level is due first.
    levels: [VecDeque<(Moment, Release)>; LEVELS],
    /// When the next release may be sent.
    next: Option<Moment>,
}

impl Backlog {
    pub(super) fn len(&self) -> usize {
        self.levels.iter().map(VecDeque::len).sum()
    }

    /// Adds a release. One that has not reached the node is of level 0.
    fn push(&mut self, level: usize, release: Release, now: Moment) {
        if self.len() == RELEASES_MAX {
            // The oldest release is in the highest level, because it was sent most often.
            self.levels.iter_mut().rev().find_map(VecDeque::pop_front);
        }
        let due = level
            .checked_sub(1)
            .map_or(now, |pause| now + PAUSES[pause]);
        self.levels[level].push_back((due, release));
    }

    /// Makes all releases due on a new connection, because the commands of the old connection run now, if
    /// ever.
    pub(super) fn handle_connected(&mut self, now: Moment) {
        let all: Vec<_> = self.levels.iter_mut().flat_map(std::mem::take).collect();
        self.levels[0] = all.into_iter().map(|(_, release)| (now, release)).collect();
    }

    /// Returns the time until the next write; `None` when there is nothing to send.
    pub(super) fn wait(&self, now: Moment) -> Option<Duration> {
        let due = self
            .levels
            .iter()
            .filter_map(|level| level.front())
            .map(|(due, _)| *due)
            .min()?;
        Some(now.until(self.next.map_or(due, |next| due.max(next))))
    }

    /// Whether a release is due, regardless of the pace.
    pub(super) fn is_due(&self, now: Moment) -> bool {
        self.levels
            .iter()
            .filter_map(|level| level.front())
            .any(|(due, _)| *due <= now)
    }

    /// Takes the releases for the next write, as many as fit into one command; empty when nothing is due.
    /// Drops releases that are not needed any more.
    pub(super) fn take(&mut self, now: Moment) -> Vec<PendingRelease> {
        let mut taken = Vec::new();
        let mut keys = 0;
        if self.next.is_some_and(|next| now < next) {
            return taken;
        }
        for (level, releases) in self.levels.iter_mut().enumerate() {
            while let Some((due, release)) = releases.front()
                && *due <= now
                && (taken.is_empty() || keys + release.claim.keys().len() <= BATCH_MAX)
                && let Some((_, release)) = releases.pop_front()
            {
                if release.is_needed(now) {
                    keys += release.claim.keys().len();
                    taken.push(PendingRelease { release, level });
                }
            }
        }
        if !taken.is_empty() {
            self.next = Some(now + PACE);
        }
        taken
    }

    /// Drops releases whose keys would have expired by now if the node had been reachable all along. Used
    /// when the client is gone.
    pub(super) fn drop_expired(&mut self, now: Moment) {
        for level in &mut self.levels {
            level.retain(|(_, release)| now < release.expires);
        }
    }
}

/// A release of the backlog that is due.
#[derive(Debug)]
pub(super) struct PendingRelease {
    pub(super) release: Release,
    /// How often the release was sent before, as far as the pauses differ.
    pub(super) level: usize,
}

#[cfg(test)]
mod tests;
