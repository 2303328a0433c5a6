//! What the clocks of nodes have gained on ours, beyond what two clocks may run apart.
//!
//! A gain has two explanations: the node's clock was put ahead, or ours stood still, as on a machine that its
//! host has frozen. In both, the node ends keys earlier than we would think without the reading. Therefore
//!
//! - **our leases** on the node end earlier by the gain, if their last command was sent before we noticed it;
//! - **our grants** there count later by the gain, because the key may have been another client's, whose
//!   lease lasts longer than its key by that time.
//!
//! Grants heed a gain until the leases from before it are over. What so many nodes have gained that no quorum
//! can do without one of them is a standstill of our own clock, and concerns nobody else. Such a gain is
//! heeded for [`ALL_READ_WITHIN`] only: if all clocks were put ahead alike, their other clients have noticed
//! by then.
//!
//! An example with leases of 10 s, of which one was acquired at 0 s: our clock stands still for 3 s. The
//! first readings afterwards, at 5 s of our clock, show a gain of 3 s. The lease ends at 7 s. A grant of 6 s
//! counts from 9 s on, and one of 11 s at once.

use std::cmp::Reverse;
use std::sync::atomic::Ordering;
use std::time::Duration;

use super::clock_history::ClockReading;
use super::intervals::{ALL_READ_WITHIN, LONGEST_LEASE};
use crate::protocol::Quorum;
use crate::types::sync::{AtomicU64, Mutex, MutexGuard};
use crate::types::{Moment, NodeId};

/// Older gains of a node are added up for each such time, because a clock may gain at every reading.
const ADDED_UP_FOR: Duration = Duration::from_secs(10 * 60);

/// The gains of all nodes, as one client has noticed them. Shared by its leases.
#[derive(Debug)]
pub(crate) struct Gains {
    quorum: Quorum,
    /// What the time between two readings may hide of a gain.
    hidden: Duration,
    /// When the last one was noticed, in nanoseconds of our clock; 0 for never. Nearly always there is none
    /// to add up.
    latest: AtomicU64,
    log: Mutex<Log>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Log {
    /// How long the longest lease of all clients may last.
    lasts: Duration,
    gains: Vec<Gain>,
    /// How far nodes are ahead of the others, by what clients have written down, and until when that matters.
    ahead: Vec<(NodeId, Duration, Moment)>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct Gain {
    node: NodeId,
    /// At least.
    by: Duration,
    /// By so much more, at most: the node read its clock at any moment of the round trip.
    round_trip: Duration,
    noticed: Moment,
}

impl Log {
    /// Keeps the gains as long as a lease may last, and adds up the older ones of a node that came soon after each
    /// other. A lease that nobody has renewed since then may end earlier by that than it must.
    fn add_up(&mut self, now: Moment) {
        let kept_since = now.ago(LONGEST_LEASE);
        let apart_since = now.ago(self.lasts * 2);
        let mut kept: Vec<Gain> = Vec::new();
        for gain in self.gains.drain(..) {
            if gain.noticed < kept_since {
                continue;
            }
            let period = gain.noticed.align_down(ADDED_UP_FOR);
            let earlier = kept.iter_mut().find(|earlier| {
                earlier.node == gain.node && earlier.noticed.align_down(ADDED_UP_FOR) == period
            });
            match earlier {
                Some(earlier) if gain.noticed < apart_since => {
                    earlier.by += gain.by;
                    earlier.round_trip = earlier.round_trip.max(gain.round_trip);
                    earlier.noticed = gain.noticed;
                }
                Some(_) | None => kept.push(gain),
            }
        }
        self.gains = kept;
    }

    /// What the node has gained since `at`.
    fn since(&self, node: NodeId, at: Moment) -> Duration {
        self.gains
            .iter()
            .filter(|gain| gain.node == node && at <= gain.noticed)
            .map(|gain| gain.by)
            .sum()
    }

    /// What the node has gained since `at`, at most.
    fn at_most_since(&self, node: NodeId, at: Moment) -> Duration {
        let gains = self.gains.iter();
        let hidden = gains
            .filter(|gain| gain.node == node && at <= gain.noticed)
            .map(|gain| gain.round_trip)
            .max();
        self.since(node, at) + hidden.unwrap_or_default()
    }
}

/// What a gain means for grants of the node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Delay {
    /// When a key that the node grants now can be no other client's any more.
    pub(crate) counts_from: Moment,
    /// From when on grants count at once.
    pub(crate) over: Moment,
}

impl Gains {
    /// `lasts` is how long the longest lease of all clients may last.
    pub(crate) fn new(quorum: Quorum, hidden: Duration, lasts: Duration) -> Self {
        let log = Log {
            lasts,
            gains: Vec::new(),
            ahead: Vec::new(),
        };
        Self {
            quorum,
            hidden,
            latest: AtomicU64::new(0),
            log: Mutex::new(log),
        }
    }

    /// Handles a reading that shows a gain of `by`, which is zero for most. Returns whether all nodes have to
    /// be read now, because our clock may have stood still.
    pub(crate) fn handle_reading(&self, node: NodeId, reading: ClockReading, by: Duration) -> bool {
        if by.is_zero() {
            return false;
        }
        let noticed = reading.received;
        let mut log = self.log();
        log.add_up(noticed);
        log.gains.push(Gain {
            node,
            by,
            round_trip: reading.round_trip(),
            noticed,
        });
        self.latest.fetch_max(noticed.as_nanos(), Ordering::AcqRel);
        by > self.hidden
    }

    /// Handles what other clients have written down by `now`: how long the longest lease may last, and which
    /// nodes are ahead of the others, by how much, and until when that matters.
    pub(crate) fn handle_written(
        &self,
        lasts: Duration,
        ahead: Vec<(NodeId, Duration, Moment)>,
        now: Moment,
    ) {
        let mut log = self.log();
        if !ahead.is_empty() {
            self.latest.fetch_max(now.as_nanos(), Ordering::AcqRel);
        }
        log.lasts = lasts;
        log.ahead = ahead;
    }

    /// What the node's clock has gained since `at`, at most. What is a standstill of our own clock counts for all
    /// nodes, also for those that have not answered since. A clock that stood still shows the same time before
    /// and after.
    pub(crate) fn since(&self, node: NodeId, at: Moment) -> Duration {
        if self.latest.load(Ordering::Acquire) < at.as_nanos() {
            return Duration::ZERO;
        }
        let log = self.log();
        let shared = self.shared(|node| log.at_most_since(node, at));
        log.at_most_since(node, at).max(shared)
    }

    /// What so many nodes have gained that no quorum can do without one of them.
    fn shared(&self, gained: impl Fn(NodeId) -> Duration) -> Duration {
        let shared = self
            .quorum
            .highest_of_enough(|node| Some(Reverse(gained(node))));
        shared.unwrap_or_default().0
    }

    /// When the node's grants count, if not at once: leases of other clients may outlast their keys there.
    pub(crate) fn delay(&self, node: NodeId, now: Moment) -> Option<Delay> {
        if !self.are_any(now) {
            return None;
        }
        let log = self.log();
        let gains = log.gains.iter().filter(|gain| gain.node == node);
        let last = gains.map(|gain| gain.noticed).max().unwrap_or_default();
        let fresh = log.since(node, now.ago(ALL_READ_WITHIN));
        let fresh_until = last + ALL_READ_WITHIN;
        let fresh = Delay {
            counts_from: fresh_until.min(now + fresh),
            over: fresh_until,
        };
        // Of the others it is not known for certain how long they matter: somebody may just have taken a
        // longer lease.
        let since = now.ago(log.lasts);
        let alone = log
            .since(node, since)
            .saturating_sub(self.shared(|node| log.since(node, since)));
        let alone = (alone > self.hidden).then(|| Delay {
            counts_from: now + alone,
            over: last + log.lasts,
        });
        let ahead = log.ahead.iter().filter(|(ahead, ..)| *ahead == node);
        let ahead = ahead.map(|(_, by, over)| Delay {
            counts_from: now + *by,
            over: *over,
        });
        ahead
            .chain(alone)
            .chain([fresh])
            .filter(|delay| now < delay.counts_from && now < delay.over)
            .reduce(|one, other| Delay {
                counts_from: one.counts_from.max(other.counts_from),
                over: one.over.max(other.over),
            })
    }

    /// Whether a lease may be left that has outlasted its key on a node.
    pub(crate) fn are_any(&self, now: Moment) -> bool {
        let latest = self.latest.load(Ordering::Acquire);
        latest > 0 && now < Moment::from_nanos(latest) + self.log().lasts
    }

    fn log(&self) -> MutexGuard<'_, Log> {
        self.log.lock()
    }
}

#[cfg(test)]
mod tests;

/// Models hash states that hold leases.
#[cfg(test)]
mod state {
    use std::hash::{Hash, Hasher};

    use super::*;

    impl Gains {
        /// Of clocks that run alike.
        pub(crate) fn none() -> std::sync::Arc<Self> {
            let quorum = Quorum::new(
                crate::protocol::NODES_MAX,
                crate::protocol::QuorumSize::Majority,
            );
            std::sync::Arc::new(Self::new(quorum.unwrap(), Duration::ZERO, Duration::ZERO))
        }
    }

    impl Clone for Gains {
        fn clone(&self) -> Self {
            let latest = AtomicU64::new(self.latest.load(Ordering::Relaxed));
            Self {
                latest,
                log: Mutex::new(self.log().clone()),
                ..*self
            }
        }
    }

    impl PartialEq for Gains {
        fn eq(&self, other: &Self) -> bool {
            std::ptr::eq(self, other) || *self.log() == *other.log()
        }
    }

    impl Eq for Gains {}

    impl Hash for Gains {
        fn hash<H: Hasher>(&self, state: &mut H) {
            self.log().hash(state);
        }
    }
}
