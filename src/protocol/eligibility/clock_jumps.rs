//! The log of clock jumps, and their effect on leases and grants. A clock jump is the amount by
//! which a node's clock has moved ahead of ours, beyond the allowed drift.
//!
//! A jump has two possible causes: the node's clock was set forward, or our clock stopped, as on a
//! virtual machine that its host has frozen. In both cases the node expires keys earlier than our
//! clock suggests. Therefore:
//!
//! - **Our leases** on the node end earlier by the jump, if their last command was sent before we
//!   noticed the jump.
//! - **Our grants** from the node count later by the jump, because the key may have belonged to
//!   another client, whose lease outlasts its key by that time.
//!
//! A jump delays grants until the leases from before the jump have expired.
//!
//! The exception is a jump that is common to so many nodes that every quorum includes one of them.
//! We attribute it to a stop of our own clock, which affects no other client. It delays grants only
//! for [`ALL_CLIENTS_OBSERVE_WITHIN`]. If in fact all node clocks were set forward equally, the
//! other clients have noticed that by then, and have shortened their leases.
//!
//! Example: a lease of 10 s is acquired at 0 s, and our clock then stops for 3 s. The first
//! readings afterwards, at 5 s on our clock, show a jump of 3 s. The lease now ends at 7 s. A grant
//! at 6 s counts from 9 s on, and a grant at 11 s counts immediately.

use std::cmp::Reverse;
use std::sync::atomic::Ordering;
use std::time::Duration;

use super::clock_history::ClockReading;
use super::intervals::{ALL_CLIENTS_OBSERVE_WITHIN, LONGEST_LEASE};
use crate::protocol::Quorum;
use crate::types::sync::{AtomicU64, Mutex, MutexGuard};
use crate::types::{Moment, NodeId};

/// The log keeps one merged entry per node and period for old jumps. This is the period's length.
/// Without merging the log could grow very large, because a clock may jump at every reading.
const MERGE_PERIOD: Duration = Duration::from_secs(10 * 60);

/// The clock jumps that one client has noticed on all its nodes. The client's leases share this
/// value.
#[derive(Debug)]
pub(crate) struct ClockJumps {
    quorum: Quorum,
    /// The largest jump that cannot be told apart from normal drift between two clock readings.
    undetectable_jump: Duration,
    /// When the latest jump was noticed, in nanoseconds on our clock, or 0 if there was none.
    /// Provides a lock-free fast path, because there is almost never a jump to account for.
    latest_noticed: AtomicU64,
    log: Mutex<JumpLog>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct JumpLog {
    /// How long the longest lease of any client may last.
    longest_lease: Duration,
    jumps: Vec<ClockJump>,
    /// The jumps derived from recorded clock offsets: the node, how far it is ahead of the other
    /// nodes, and until when that matters.
    ahead_of_peers: Vec<(NodeId, Duration, Moment)>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct ClockJump {
    node: NodeId,
    /// The lower bound of the jump's size.
    size: Duration,
    /// How much larger than `size` the jump may be. The node read its clock at an unknown moment
    /// within this round trip.
    round_trip: Duration,
    noticed: Moment,
}

impl JumpLog {
    /// Compacts the log: drops jumps that are older than the longest possible lease, and merges old
    /// jumps of one node that fall into the same period.
    ///
    /// A merged entry gets the time of its latest jump, which errs on the safe side. A lease that
    /// was last renewed between the merged jumps is shortened by all of them.
    fn compact(&mut self, now: Moment) {
        let kept_since = now.saturating_sub(LONGEST_LEASE);
        let apart_since = now.saturating_sub(self.longest_lease * 2);
        let mut kept: Vec<ClockJump> = Vec::new();
        for gain in self.jumps.drain(..) {
            if gain.noticed < kept_since {
                continue;
            }
            let period = gain.noticed.align_down(MERGE_PERIOD);
            let earlier = kept.iter_mut().find(|earlier| {
                earlier.node == gain.node && earlier.noticed.align_down(MERGE_PERIOD) == period
            });
            match earlier {
                Some(earlier) if gain.noticed < apart_since => {
                    earlier.size += gain.size;
                    earlier.round_trip = earlier.round_trip.max(gain.round_trip);
                    earlier.noticed = gain.noticed;
                }
                Some(_) | None => kept.push(gain),
            }
        }
        self.jumps = kept;
    }

    /// Returns a lower bound for the sum of the node's jumps noticed since `at`.
    fn min_jump_since(&self, node: NodeId, at: Moment) -> Duration {
        self.jumps
            .iter()
            .filter(|gain| gain.node == node && at <= gain.noticed)
            .map(|gain| gain.size)
            .sum()
    }

    /// Returns an upper bound for the sum of the node's jumps noticed since `at`.
    fn max_jump_since(&self, node: NodeId, at: Moment) -> Duration {
        let jumps = self.jumps.iter();
        let hidden = jumps
            .filter(|gain| gain.node == node && at <= gain.noticed)
            .map(|gain| gain.round_trip)
            .max();
        self.min_jump_since(node, at) + hidden.unwrap_or_default()
    }
}

/// The delay that a clock jump imposes on a node's grants.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct GrantDelay {
    /// The time from which a grant made now counts. By then, no other client's lease can rely on
    /// the same key.
    pub(crate) counts_from: Moment,
    /// The time from which grants count immediately again.
    pub(crate) ends_at: Moment,
}

impl ClockJumps {
    /// Creates an empty log. `lasts` is how long the longest lease of any client may last.
    pub(crate) fn new(quorum: Quorum, hidden: Duration, lasts: Duration) -> Self {
        let log = JumpLog {
            longest_lease: lasts,
            jumps: Vec::new(),
            ahead_of_peers: Vec::new(),
        };
        Self {
            quorum,
            undetectable_jump: hidden,
            latest_noticed: AtomicU64::new(0),
            log: Mutex::new(log),
        }
    }

    /// Records that `reading` showed a jump of `by`, which is zero for most readings. Returns
    /// whether the clocks of all nodes must be read now, because our own clock may have stopped.
    pub(crate) fn handle_reading(&self, node: NodeId, reading: ClockReading, by: Duration) -> bool {
        if by.is_zero() {
            return false;
        }
        let noticed = reading.received;
        let mut log = self.lock_log();
        log.compact(noticed);
        log.jumps.push(ClockJump {
            node,
            size: by,
            round_trip: reading.round_trip(),
            noticed,
        });
        self.latest_noticed
            .fetch_max(noticed.as_nanos(), Ordering::AcqRel);
        by > self.undetectable_jump
    }

    /// Stores the jumps found at `now` from the clock offsets in the node records. Each entry of
    /// `ahead` has a node, its clock's lead over the other nodes, and the time until which that
    /// lead matters. `lasts` is how long the longest lease may last.
    pub(crate) fn handle_recorded_offsets(
        &self,
        lasts: Duration,
        ahead: Vec<(NodeId, Duration, Moment)>,
        now: Moment,
    ) {
        let mut log = self.lock_log();
        if !ahead.is_empty() {
            self.latest_noticed
                .fetch_max(now.as_nanos(), Ordering::AcqRel);
        }
        log.longest_lease = lasts;
        log.ahead_of_peers = ahead;
    }

    /// Returns an upper bound for how far the node's clock has jumped since `at`.
    ///
    /// A jump that is attributed to a stop of our own clock applies to all nodes, including nodes
    /// that have not replied since. A jump noticed exactly at `at` is included, because a stopped
    /// clock shows the same time before and after the stop.
    pub(crate) fn max_jump_since(&self, node: NodeId, at: Moment) -> Duration {
        if self.latest_noticed.load(Ordering::Acquire) < at.as_nanos() {
            return Duration::ZERO;
        }
        let log = self.lock_log();
        let shared = self.common_jump(|node| log.max_jump_since(node, at));
        log.max_jump_since(node, at).max(shared)
    }

    /// Returns the largest duration `d` such that every quorum includes a node whose clock has
    /// jumped by at least `d`.
    fn common_jump(&self, jump_of: impl Fn(NodeId) -> Duration) -> Duration {
        let shared = self
            .quorum
            .highest_reached_by_quorum(|node| Some(Reverse(jump_of(node))));
        shared.unwrap_or_default().0
    }

    /// Returns the delay for the node's grants, or `None` if they count immediately. Grants are
    /// delayed while other clients' leases may outlast their keys on the node.
    pub(crate) fn grant_delay(&self, node: NodeId, now: Moment) -> Option<GrantDelay> {
        if !self.has_recent_jump(now) {
            return None;
        }
        let log = self.lock_log();
        let jumps = log.jumps.iter().filter(|gain| gain.node == node);
        let last = jumps.map(|gain| gain.noticed).max().unwrap_or_default();
        let fresh = log.min_jump_since(node, now.saturating_sub(ALL_CLIENTS_OBSERVE_WITHIN));
        let fresh_until = last + ALL_CLIENTS_OBSERVE_WITHIN;
        let fresh = GrantDelay {
            counts_from: fresh_until.min(now + fresh),
            ends_at: fresh_until,
        };
        // A jump of this node alone delays a grant by the full size of the jump. The delay is not
        // cut off at `ends_at`, which is only an estimate: a client may just have acquired a longer
        // lease than we know of.
        let since = now.saturating_sub(log.longest_lease);
        let alone = log
            .min_jump_since(node, since)
            .saturating_sub(self.common_jump(|node| log.min_jump_since(node, since)));
        let alone = (alone > self.undetectable_jump).then(|| GrantDelay {
            counts_from: now + alone,
            ends_at: last + log.longest_lease,
        });
        let ahead = log
            .ahead_of_peers
            .iter()
            .filter(|(ahead, ..)| *ahead == node);
        let ahead = ahead.map(|(_, by, over)| GrantDelay {
            counts_from: now + *by,
            ends_at: *over,
        });
        ahead
            .chain(alone)
            .chain([fresh])
            .filter(|delay| now < delay.counts_from && now < delay.ends_at)
            .reduce(|one, other| GrantDelay {
                counts_from: one.counts_from.max(other.counts_from),
                ends_at: one.ends_at.max(other.ends_at),
            })
    }

    /// Whether any jump is so recent that a lease may still be valid although its key has expired
    /// on a node.
    pub(crate) fn has_recent_jump(&self, now: Moment) -> bool {
        let latest = self.latest_noticed.load(Ordering::Acquire);
        latest > 0 && now < Moment::from_nanos(latest) + self.lock_log().longest_lease
    }

    fn lock_log(&self) -> MutexGuard<'_, JumpLog> {
        self.log.lock()
    }
}

#[cfg(test)]
mod tests;

/// Test support. The model checks clone, compare and hash lease states. A lease state contains
/// `ClockJumps`, which therefore needs these traits too.
#[cfg(test)]
mod state {
    use std::hash::{Hash, Hasher};

    use super::*;

    impl ClockJumps {
        /// Returns an empty log, for clocks that never jump.
        pub(crate) fn none() -> std::sync::Arc<Self> {
            let quorum = Quorum::new(
                crate::protocol::NODES_MAX,
                crate::protocol::QuorumSize::Majority,
            );
            std::sync::Arc::new(Self::new(quorum.unwrap(), Duration::ZERO, Duration::ZERO))
        }
    }

    impl Clone for ClockJumps {
        fn clone(&self) -> Self {
            let latest = AtomicU64::new(self.latest_noticed.load(Ordering::Relaxed));
            Self {
                latest_noticed: latest,
                log: Mutex::new(self.lock_log().clone()),
                ..*self
            }
        }
    }

    impl PartialEq for ClockJumps {
        fn eq(&self, other: &Self) -> bool {
            std::ptr::eq(self, other) || *self.lock_log() == *other.lock_log()
        }
    }

    impl Eq for ClockJumps {}

    impl Hash for ClockJumps {
        fn hash<H: Hasher>(&self, state: &mut H) {
            self.lock_log().hash(state);
        }
    }
}
