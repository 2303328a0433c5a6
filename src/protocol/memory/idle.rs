//! What a client leaves to other clients of a node: to ask for the node's facts, and while it uses no lock, to observe it.
//!
//! `INFO` is most of what an observation costs. Whoever announces itself writes the facts that it has just read, and an
//! announcement is due after half an interval. So a record in which a client has nothing to change shows facts that are no
//! older than that, and the client need not ask for them.
//!
//! A client that uses no lock may doze. Of many idle clients that announce the same,
//! one is enough to keep the record: it notes evictions, lost durability and the distances of the clocks, and keeps the
//! list in use. The client that wrote last finds nobody else who did, so one client always stays awake. The others only
//! read a record now and then, and wake up when that client has gone.
//!
//! No lock rests on that. The observations of a client that dozes get too old, so it has no votes until it has looked again.

use std::time::Duration;

use super::intervals::observe_every;
use super::node_list::ChangeProgress;
use super::quarantine::NodeView;
use super::record::Record;
use crate::types::{Moment, Ttl, micros};

/// For how many observation intervals the announcement of another client shows that this client is still there.
const FRESH_FOR: u32 = 2;
/// After how many intervals a client that dozes reads the record of its next node. It may be one
/// interval late. With [`FRESH_FOR`] that is less than the eight intervals after which a list is out of use, so a list keeps
/// its age when the awake client dies.
const READS_AFTER: u32 = 4;
/// After how many intervals a client that dozes observes the node all the same, and facts are too old for an observation:
/// two minutes by default. A record does not tell every reason for which a node has no vote.
const OBSERVES_AFTER: u32 = 48;

/// What a client announces beside its list.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Announced {
    pub(crate) max_ttl: Ttl,
    /// In seconds.
    pub(crate) retention: u64,
}

impl Announced {
    /// Whether a client whose own facts have this age reads the record first, because it may have nothing to write. That is
    /// likely if it had not to renew its announcement in the observation `known`.
    pub(crate) fn may_share_facts(self, known: &NodeView, age: Duration) -> bool {
        let length = known.record.announced.get(&self.max_ttl.as_millis());
        length.is_some_and(|length| length.last < known.reading.clock)
            && age < observe_every(self.max_ttl) * OBSERVES_AFTER
    }

    /// Whether another client keeps the record for us: it has lately announced all that we do, and the record tells no
    /// news. `known` is our last observation, and `now` the node's clock when the record was read or written.
    pub(crate) fn is_kept_by_another(self, known: &NodeView, record: &Record, now: u64) -> bool {
        let every = observe_every(self.max_ttl);
        let before = &*known.record;
        let is_as_before = record.memory_since == before.memory_since
            && record.evicted == before.evicted
            && record.lists.keys().eq(before.lists.keys())
            && progress(record).eq(progress(before));
        // Our own observations write the time `known.reading.clock` or `now`.
        let is_theirs = |last: u64| {
            known.reading.clock < last && last < now && now - last <= micros(every * FRESH_FOR)
        };
        let list = record.lists.get(&known.told);
        let length = record.announced.get(&self.max_ttl.as_millis());
        let keeps_tokens = record.retention.is_some_and(|(longest, last)| {
            longest > self.retention || longest == self.retention && is_theirs(last)
        });
        is_as_before
            && list.is_some_and(|list| is_theirs(list.last))
            && length.is_some_and(|length| is_theirs(length.last))
            && keeps_tokens
    }

    /// When a client that dozes observes the node again, all the same.
    pub(crate) fn dozes_until(self, known: &NodeView) -> Moment {
        known.reading.sent + observe_every(self.max_ttl) * OBSERVES_AFTER
    }

    /// How long a client that dozes waits between two readings of records.
    pub(crate) fn pause(self) -> Duration {
        observe_every(self.max_ttl) * READS_AFTER
    }
}

/// How far each change of lists has got.
fn progress(record: &Record) -> impl Iterator<Item = ChangeProgress> {
    record.lists.values().map(|used| used.progress)
}
