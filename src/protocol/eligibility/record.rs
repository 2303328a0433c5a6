//! The record of a node: since when its memory of locks is unbroken, and what clients have announced to it.
//!
//! A node's memory is unbroken while its data still holds every grant that the node has acknowledged. A
//! restarted server cannot know whether that is so. Clients therefore observe each node at short intervals
//! and write what they see into the node's record. Every exemption from a quarantine rests on this record.
//! Uptime, a creator or a replication id prove nothing, because they change, or stay, independently of the
//! memory of locks.
//!
//! The rules by example; `r1` to `r4` are server processes, and `memory_since` is the time since which memory
//! is unbroken:
//!
//! - 10 s: a client observes `r1`, which keeps every write (`appendfsync always`) and has no record. The
//!   record is made, with `memory_since` 10 by `Made`, durable.
//! - 50 s: `r2` has loaded the file of `r1` and keeps every write. `memory_since` stays 10, because nothing
//!   can be missing.
//! - 70 s: `r3` does not keep every write. `memory_since` becomes 70 by `Restarted`, not durable.
//! - 90 s: `r4` keeps every write. `memory_since` becomes 90 by `Restarted`, because `r3` may have lost some;
//!   durable from now on.
//!
//! All times are those of the node's own wall clock, in microseconds since 1970.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::clock_offsets::PeerClock;
use super::intervals::{ANNOUNCED_LATE_MAX, observe_every, span, used_for};
use super::membership::{ListUse, NamedNodes};
use crate::types::{Ttl, micros};

/// The number of earlier processes that a record remembers. A node that has been observed in more processes
/// since another node's record met it looks rolled back, and is quarantined without need.
const PAST_MAX: usize = 32;
/// The number of other nodes that a record remembers: the members of four of the largest lists.
const MET_MAX: usize = 64;
/// The number of other nodes whose clocks a record remembers.
const CLOCKS_MAX: usize = MET_MAX;
/// The number of lease lengths that a record remembers: the longest.
const ANNOUNCED_MAX: usize = 32;

/// The content of a node's record.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct Record {
    /// The node's own random name.
    pub(crate) id: String,
    /// The number of changes so far. Data from before a change that clients have met is older than it should
    /// be.
    pub(crate) sequence: u64,
    /// The server process (`run_id`) that was observed last.
    pub(crate) run: String,
    /// The last change in each earlier process, the latest process first.
    pub(crate) past: Vec<RecordChange>,
    pub(crate) replication_id: String,
    /// Whether the present process was observed to keep every write.
    pub(crate) is_durable: bool,
    /// When the record was made.
    pub(crate) made: u64,
    /// Since when the memory of locks is unbroken.
    pub(crate) memory_since: u64,
    /// The reason why memory began at `memory_since` and not earlier.
    pub(crate) broken_by: MemoryBreak,
    /// Whether an operator has declared that nobody held a lock on the node when its memory began.
    pub(crate) is_declared: bool,
    /// When the process started in which the memory began, if no client had used that process before; `None` if
    /// one may have.
    pub(crate) unused_since: Option<u64>,
    /// The number of keys that the present process has evicted.
    pub(crate) evicted_keys: u64,
    /// When `evicted_keys` was last seen to have grown.
    pub(crate) evicted: Option<u64>,
    /// How long leases of clients may last, in milliseconds, and when clients announced it.
    pub(crate) announced: BTreeMap<u64, Span>,
    /// The nodes that clients use together with this one.
    pub(crate) lists: BTreeMap<NamedNodes, ListUse>,
    /// The other nodes that clients use together with this one, by id.
    pub(crate) met: BTreeMap<String, MetNode>,
    /// How far the node's clock was from those of other nodes, by id.
    pub(crate) clocks: BTreeMap<String, PeerClock>,
    /// The longest time for which clients want fencing tokens to be kept, in seconds, and when it was last
    /// announced.
    pub(crate) retention: Option<(u64, u64)>,
}

/// Why the memory of a node begins when it does.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) enum MemoryBreak {
    /// The node had no record: the node is new, or lost its data.
    #[default]
    Made,
    /// Another process runs, and either the process before it or the present one was not seen to keep every
    /// write.
    Restarted,
    /// The node was a replica in between.
    Promoted,
    /// Clients have met a later state of the node's record, so the node's data is older than that.
    RolledBack,
}

/// The first and the last time of an announcement.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Span {
    pub(crate) first: u64,
    pub(crate) last: u64,
}

/// A change of a record. The process is part of it, because older data may reach the same number again.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct RecordChange {
    /// The server process in which the record was changed.
    pub(crate) run: String,
    pub(crate) sequence: u64,
}

/// Another node, as clients of both have announced it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct MetNode {
    /// When a client first announced the other node.
    pub(crate) first: u64,
    /// The latest change of the other node's record that a client met.
    pub(crate) change: RecordChange,
}

/// An observation: the facts that a client sees of a node, and what the client tells the node.
#[derive(Clone, Debug, Default)]
pub(crate) struct Observation<'a> {
    /// The node's clock.
    pub(crate) now: u64,
    pub(crate) run_id: &'a str,
    pub(crate) replication_id: &'a str,
    /// Whether the server has been a replica, as far as it remembers.
    pub(crate) was_replica: bool,
    pub(crate) durability: Durability,
    /// For how long the process had been running before anybody used it as a node; `None` if somebody may
    /// have.
    pub(crate) unused_for: Option<Duration>,
    pub(crate) evicted_keys: u64,
    /// Whether an operator has declared the node new before any client met it.
    pub(crate) is_declared: bool,
    /// The id of the node if it has none yet.
    pub(crate) new_id: String,
    /// Whether the record's id belongs to another node of the client, because one of them is a copy of the
    /// other's data.
    pub(crate) is_copy: bool,
    /// Changes that clients have met and the node's record does not know.
    pub(crate) lacks: Vec<RecordChange>,
    /// Whether the client takes no locks, so that nobody has to know its leases and its nodes.
    pub(crate) only_looks: bool,
    /// Whether the client wants locks, but has a list that is [kept out](super::membership::whole_of).
    pub(crate) is_kept_out: bool,
    /// How long its leases may last, up to [`ORDINARY_TTL`](super::intervals::ORDINARY_TTL).
    pub(crate) max_ttl: Ttl,
    /// The age of the client, during which it may have held such leases on other nodes.
    pub(crate) age: Duration,
    /// For how long the client keeps fencing tokens, in seconds.
    pub(crate) retention: u64,
    /// The nodes and the quorum that the client uses.
    pub(crate) list: NamedNodes,
    /// For how long that list has been in use on the client's other nodes.
    pub(crate) list_age: Duration,
    /// The list that the client has announced to this node last, if it uses another one now; otherwise empty.
    pub(crate) left: NamedNodes,
    /// Whether a quorum of the present list has closed it, for a client that changes lists.
    pub(crate) is_present_closed: bool,
    /// The other nodes of the client: their ids, and the latest change of their records that it met.
    pub(crate) met: Vec<(String, RecordChange)>,
    /// The records of the client's other nodes.
    pub(crate) records: Vec<Arc<Record>>,
    /// How far the node's clock is from those of others, by their ids.
    pub(crate) clocks: Vec<(String, PeerClock)>,
}

/// Whether a server's acknowledged writes survive its death, as its present state shows.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Durability {
    /// The server syncs an append-only file with every write, has no replicas, and is not managed by
    /// sentinels.
    pub(crate) syncs: bool,
    /// The append-only file is being rewritten. During the first rewrite there may be no file yet.
    pub(crate) is_rewriting: bool,
    /// The present process has rewritten the append-only file; otherwise the process has loaded it.
    pub(crate) was_rewritten: bool,
}

impl Observation<'_> {
    /// Whether the client tells the node of itself. One that only looks holds no lease, and may name any nodes, so it writes
    /// only what it sees of this node.
    pub(crate) fn announces(&self) -> bool {
        !self.only_looks && !self.is_kept_out
    }
}

impl Record {
    /// Returns the record after an observation; equal to `old` where there is nothing to write.
    pub(crate) fn after(old: Option<&Self>, look: &Observation<'_>) -> Self {
        let mut record = match old {
            Some(old) if !look.is_copy => old.clone(),
            Some(_) | None => Self::made(look),
        };
        record.handle_clock(look.now);
        record.handle_process(look);
        record.handle_eviction(look);
        record.handle_client(look, old);
        if old != Some(&record) {
            record.sequence += 1;
        }
        record
    }

    /// Returns the record without the announcements of clients: their node lists, their `max_ttl`s, and the
    /// other nodes. What they measured of clocks stays, because it stays true. Clients that still run
    /// announce theirs again with their next observation.
    pub(crate) fn without_clients(&self) -> Self {
        Self {
            sequence: self.sequence + 1,
            announced: BTreeMap::new(),
            lists: BTreeMap::new(),
            met: BTreeMap::new(),
            retention: None,
            ..self.clone()
        }
    }

    /// How long a list stays in use after its last announcement: the quarantine for the shortest announced
    /// lease. A client with other nodes cannot have had their votes earlier.
    pub(crate) fn gap(&self) -> Duration {
        let shortest = self.announced.keys().next().copied();
        span(shortest.map(Ttl::from_millis).unwrap_or_default(), 0.0)
    }

    /// The longest lease that clients have announced to the node.
    pub(crate) fn longest(&self) -> Ttl {
        let longest = self.announced.keys().next_back().copied();
        longest.map(Ttl::from_millis).unwrap_or_default()
    }

    /// How long after its last announcement leases of a list may last.
    pub(crate) fn lately(&self) -> Duration {
        used_for(self.longest())
    }

    fn made(look: &Observation<'_>) -> Self {
        Self {
            id: look.new_id.clone(),
            run: look.run_id.to_owned(),
            replication_id: look.replication_id.to_owned(),
            made: look.now,
            memory_since: look.now,
            broken_by: if look.was_replica {
                MemoryBreak::Promoted
            } else {
                MemoryBreak::Made
            },
            // Data that was copied from a master carries the declaration of that master.
            is_declared: look.is_declared && !look.is_copy && !look.was_replica,
            evicted_keys: look.evicted_keys,
            evicted: (look.evicted_keys > 0).then_some(look.now),
            ..Self::default()
        }
    }

    /// Cuts all times to `now`: after the clock was set back, nothing may seem to happen in the future.
    fn handle_clock(&mut self, now: u64) {
        let spans = self.announced.values_mut();
        let spans = spans.flat_map(|span| [&mut span.first, &mut span.last]);
        let lists = self.lists.values_mut();
        let lists = lists.flat_map(|list| [&mut list.first, &mut list.last]);
        let times = [&mut self.made, &mut self.memory_since]
            .into_iter()
            .chain(&mut self.evicted)
            .chain(&mut self.unused_since)
            .chain(self.retention.as_mut().map(|(_, last)| last))
            .chain(self.met.values_mut().map(|met| &mut met.first))
            .chain(spans)
            .chain(lists);
        for time in times {
            *time = now.min(*time);
        }
    }

    fn handle_process(&mut self, look: &Observation<'_>) {
        let Durability {
            syncs,
            is_rewriting,
            was_rewritten,
        } = look.durability;
        let is_same = self.run == look.run_id;
        let is_promoted = self.replication_id != look.replication_id && look.was_replica;
        // The present process has loaded a file to which the process before it was seen to write everything.
        let is_kept = self.is_durable && syncs && !is_rewriting && !was_rewritten;
        // Promotion is tested first, because a promoted replica that lagged behind lacks changes of its
        // record as well.
        // Others may tell only later what its master had not sent to it.
        let was_promoted = is_same && self.broken_by == MemoryBreak::Promoted;
        let is_behind = !look.lacks.is_empty();
        if is_promoted || is_behind && was_promoted {
            self.broken(look.now, MemoryBreak::Promoted);
        } else if is_behind {
            self.broken(look.now, MemoryBreak::RolledBack);
        } else if !is_same && !is_kept {
            self.broken(look.now, MemoryBreak::Restarted);
        }
        if !is_same {
            self.handle_past(self.change());
            look.run_id.clone_into(&mut self.run);
        }
        for lacking in &look.lacks {
            self.sequence = self.sequence.max(lacking.sequence);
            if lacking.run != self.run {
                self.handle_past(lacking.clone());
            }
        }
        // Of several first clients, another one may have noticed the break. Memory that is older than the process
        // was not broken by its start.
        if let Some(unused_for) = look.unused_for {
            let started = look.now.saturating_sub(micros(unused_for));
            if started <= self.memory_since {
                self.unused_since.get_or_insert(started);
            }
        }
        look.replication_id.clone_into(&mut self.replication_id);
        self.is_durable = syncs && (!is_rewriting || is_same && self.is_durable);
    }

    fn handle_past(&mut self, change: RecordChange) {
        self.past.retain(|known| known.run != change.run);
        self.past.insert(0, change);
        self.past.truncate(PAST_MAX);
    }

    /// Whether the record is at this change or after it. A record at `r3:12` with the past `r2:9 r1:4` knows
    /// `r3:12`, `r2:9` and `r1:3`. The record does not know `r1:5`: in its history `r2` followed `r1:4`. Nor
    /// does it know `r4:1`.
    pub(crate) fn knows(&self, change: &RecordChange) -> bool {
        let RecordChange { run, sequence } = change;
        if *run == self.run {
            return *sequence <= self.sequence;
        }
        self.past
            .iter()
            .any(|known| known.run == *run && *sequence <= known.sequence)
    }

    /// Returns the latest change.
    pub(crate) fn change(&self) -> RecordChange {
        RecordChange {
            run: self.run.clone(),
            sequence: self.sequence,
        }
    }

    fn broken(&mut self, now: u64, by: MemoryBreak) {
        self.memory_since = now;
        self.broken_by = by;
        self.is_declared = false;
        self.unused_since = None;
    }

    fn handle_eviction(&mut self, look: &Observation<'_>) {
        let is_new_process = look.evicted_keys < self.evicted_keys;
        if look.evicted_keys > self.evicted_keys || is_new_process && look.evicted_keys > 0 {
            self.evicted = Some(look.now);
        }
        self.evicted_keys = look.evicted_keys;
    }

    fn handle_client(&mut self, look: &Observation<'_>, old: Option<&Self>) {
        self.complete_changes(look);
        if look.announces() {
            self.handle_announcement(look);
            self.handle_retention(look);
            self.handle_list(look);
            self.handle_others(look, old);
        } else {
            self.forget_announced(look.now);
        }
    }

    fn handle_announcement(&mut self, look: &Observation<'_>) {
        let now = look.now;
        let first = now.saturating_sub(micros(look.age));
        let told = self
            .announced
            .entry(look.max_ttl.as_millis())
            .or_insert(Span { first, last: now });
        // An older client announces the same length, and may have held such leases on other nodes. Smaller
        // differences come from the observations of a single client, and are not written.
        if first + micros(ANNOUNCED_LATE_MAX) < told.first {
            told.first = first;
        }
        if is_due(told.last, look) {
            told.last = now;
        }
        self.forget_announced(now);
        limit(&mut self.announced, ANNOUNCED_MAX, |length, _| *length);
    }

    /// Notes how long tokens are to be kept: the longest of all clients, as long as its client may be there.
    fn handle_retention(&mut self, look: &Observation<'_>) {
        let kept = micros(self.lately());
        let is_kept = self.retention.is_some_and(|(longest, last)| {
            let is_there = look.now.saturating_sub(last) <= kept;
            let is_fresh = longest == look.retention && !is_due(last, look);
            is_there && (longest > look.retention || is_fresh)
        });
        if !is_kept {
            self.retention = Some((look.retention, look.now));
        }
    }

    /// Forgets the lease lengths that no client has announced for longer than such a lease may last.
    fn forget_announced(&mut self, now: u64) {
        self.announced
            .retain(|ttl, told| now - told.last <= micros(used_for(Ttl::from_millis(*ttl))));
    }

    /// Writes the changes of other nodes' records, and the distances of clocks, only along with another change
    /// of this record, or with a node that is new to it. Otherwise writing would never end, because each
    /// written record is a change to all the others.
    fn handle_others(&mut self, look: &Observation<'_>, old: Option<&Self>) {
        let is_new = look.met.iter().any(|(id, _)| !self.met.contains_key(id))
            || look
                .clocks
                .iter()
                .any(|(id, _)| !self.clocks.contains_key(id));
        if old == Some(&*self) && !is_new {
            return;
        }
        for (id, change) in &look.met {
            let met = MetNode {
                first: look.now,
                change: change.clone(),
            };
            let met = self.met.entry(id.clone()).or_insert(met);
            if met.change.sequence < change.sequence {
                met.change.clone_from(change);
            }
        }
        self.clocks.extend(look.clocks.iter().cloned());
        limit(&mut self.met, MET_MAX, |id, met| {
            let is_ours = look.met.iter().any(|(ours, _)| ours == id);
            (is_ours, met.first)
        });
        limit(&mut self.clocks, CLOCKS_MAX, |_, clock| clock.at);
    }
}

/// Removes those of the lowest rank, until no more than `max` are left.
pub(super) fn limit<K: Clone + Ord, V, R: Ord>(
    all: &mut BTreeMap<K, V>,
    max: usize,
    rank: impl Fn(&K, &V) -> R,
) {
    while all.len() > max {
        let lowest = all
            .iter()
            .min_by_key(|(key, value)| rank(key, value))
            .map(|(key, _)| key.clone());
        lowest.map(|key| all.remove(&key));
    }
}

/// Whether a time is old enough to be written again. Not every observation writes, because each write costs a
/// node with `appendfsync always` one sync.
pub(super) fn is_due(last: u64, look: &Observation<'_>) -> bool {
    look.now - last >= micros(observe_every(look.max_ttl) / 2)
}

#[cfg(test)]
mod tests;
