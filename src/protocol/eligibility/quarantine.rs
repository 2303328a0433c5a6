//! The restart guard: which nodes' grants do not count, because the node may have forgotten locks, and for
//! how long.
//!
//! The Redlock specification asks operators for delayed restarts; here the clients enforce the delay. A node
//! that forgot a lock grants nothing that counts before that lock has expired anyway, so it cannot help a
//! second client to a quorum.
//!
//! An example with `max_ttl` 20 s and a drift factor of 0.01: a node that forgot everything at 90 s is in
//! quarantine until 90 + 20 + 0.2 + 2 = 112.2 s. Each lease that counted on the node was granted before 90 s
//! and has expired by 110.2 s.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use super::clock_history::ClockReading;
use super::intervals::{MARGIN, announced_late, observation_lasts, observe_every, span, used_for};
use super::membership::{ChangeProgress, ListRefusal, ListUse, NamedNodes, bar};
use super::record::{MemoryBreak, Record, RecordChange};
use crate::types::{Eviction, Guarding, Moment, Persistence, QuarantineCause, Ttl, micros};

/// Whether nodes that may have forgotten locks are quarantined, and by which settings.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct RestartGuard {
    pub(crate) guarding: Guarding,
    pub(crate) clock_drift_factor: f64,
    pub(crate) eviction: Eviction,
    /// The lease length that the client announces: its own `max_ttl`, up to [`ORDINARY_TTL`](super::intervals::ORDINARY_TTL).
    pub(crate) max_ttl: Ttl,
    /// Whether all nodes are addresses of this machine, which lead to no other server.
    pub(crate) are_here: bool,
}

/// A client's knowledge of one of its nodes.
#[derive(Clone, Debug)]
pub(crate) struct NodeView {
    pub(crate) record: Arc<Record>,
    pub(crate) persistence: Persistence,
    /// The node's clock at the observation.
    pub(crate) reading: ClockReading,
    /// Whether the node can be observed.
    pub(crate) is_up: bool,
    /// The list that we announced with the observation, or would have if we took locks.
    pub(crate) told: NamedNodes,
    /// Whether we did not announce that list, because it is [kept out](super::membership::whole_of).
    pub(crate) is_kept_out: bool,
    /// When this client met a node with another id under the same name.
    pub(crate) replaced: Option<Moment>,
}

/// What a node's answer is used for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Purpose {
    /// A lock is acquired. The node must not have forgotten who has it.
    Grant,
    /// A lock that a quorum has granted is renewed, extended or restored. The node has just said that the key
    /// is ours.
    Renewal,
}

/// Whether a node's answers count.
#[derive(Clone, Debug, Default)]
pub(crate) struct Standing {
    /// From when to when they count; empty where they do not.
    pub(crate) counts: Range<Moment>,
    /// Why they do not count because of a change of node lists.
    pub(crate) bar: Option<ListRefusal>,
    /// Why they do not count yet, or did not. `None` where no rule applies: a node that was not met, or a
    /// declared one without another cause.
    pub(crate) quarantine: Option<Quarantine>,
}

/// A quarantine: grants of the node do not count before `until`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Quarantine {
    /// The node may have forgotten what was set before.
    pub(crate) forgot: Moment,
    pub(crate) until: Moment,
    pub(crate) cause: QuarantineCause,
}

impl RestartGuard {
    /// Returns from when to when the answers of `node` count, by what the client knows of all its nodes.
    /// Nothing else in this library decides that, but for the node's clock.
    ///
    /// - The node and all others that can be observed know which nodes we use, by an observation that is not
    ///   too old. Without that, others would take our leases for over.
    /// - No change of the node lists speaks against it.
    /// - No client uses another server for the node. Grants also wait until such a client's leases are over.
    /// - Grants count only if the node remembers all leases.
    pub(crate) fn standing(
        self,
        node: usize,
        known: &[Option<NodeView>],
        purpose: Purpose,
    ) -> Standing {
        if self.guarding == Guarding::Off {
            return Standing {
                counts: Moment::default()..Moment::NEVER,
                ..Standing::default()
            };
        }
        let Some(own) = &known[node] else {
            return Standing::default();
        };
        let judge = Judge {
            guard: self,
            node,
            own,
            known,
            longest: longest_lease(known, self.max_ttl),
        };
        let quarantine = match purpose {
            Purpose::Grant => judge.quarantine(),
            Purpose::Renewal => judge.replaced(Duration::ZERO),
        };
        let bar = own
            .bar()
            .or_else(|| judge.is_kept_out().then_some(ListRefusal::OnlyAPart))
            .or_else(|| judge.is_in_dispute().then_some(ListRefusal::InDispute));
        let from = quarantine.map_or(Moment::default(), |quarantine| quarantine.until);
        let until = if bar.is_none() && is_introduced(node, known) {
            own.reading.sent + observation_lasts(observe_every(self.max_ttl))
        } else {
            Moment::default()
        };
        Standing {
            counts: from..until,
            bar,
            quarantine,
        }
    }
}

impl NodeView {
    /// The record of this view alone.
    #[cfg(test)]
    pub(crate) fn record_mut(&mut self) -> &mut Record {
        Arc::make_mut(&mut self.record)
    }

    /// The node's wall clock at `now`, in microseconds since 1970, extrapolated by our own clock.
    pub(crate) fn wall_micros(&self, now: Moment) -> u64 {
        self.reading
            .clock
            .saturating_add(micros(self.reading.received.until(now)))
    }

    /// Why the node has no vote for us because of a change of node lists.
    pub(crate) fn bar(&self) -> Option<ListRefusal> {
        bar(&self.told, &self.record, self.reading.clock)
    }

    /// Whether the node keeps out clients that use the present list of this change alone. A change back may
    /// have let them in again at a node that we have lost.
    pub(crate) fn has_closed(&self, change: &NamedNodes) -> bool {
        let progress = self.record.lists.get(change).map(|used| used.progress);
        self.is_up && progress >= Some(ChangeProgress::Closed)
    }
}

/// Returns the changes of a record that clients of these other nodes have met and that the record does not
/// know.
pub(crate) fn lacking<'a>(
    record: &Record,
    others: impl IntoIterator<Item = &'a NodeView>,
) -> Vec<RecordChange> {
    let told = others
        .into_iter()
        .filter_map(|other| other.record.met.get(&record.id));
    told.map(|met| &met.change)
        .filter(|change| !record.knows(change))
        .cloned()
        .collect()
}

/// Whether `node` and every other connected node know that we use `node`. Until then no record would show
/// that another server has taken the node's place while we hold leases that count on it, nor that we change
/// the node list.
pub(crate) fn is_introduced(node: usize, known: &[Option<NodeView>]) -> bool {
    known[node].as_ref().is_some_and(|own| {
        let id = &own.record.id;
        let mut reached = known.iter().flatten().filter(|view| view.is_up);
        own.told.has(id) && reached.all(|view| view.told.has(id))
    })
}

/// The longest lease that clients have announced to any of the nodes; at least `ours`.
pub(crate) fn longest_lease(known: &[Option<NodeView>], ours: Ttl) -> Ttl {
    known
        .iter()
        .flatten()
        .map(|known| known.record.longest())
        .fold(ours, Ttl::max)
}

struct Judge<'a> {
    guard: RestartGuard,
    node: usize,
    own: &'a NodeView,
    known: &'a [Option<NodeView>],
    /// The longest lease of all clients.
    longest: Ttl,
}

impl Judge<'_> {
    /// Returns when the quarantine of the node ends, or has ended.
    fn quarantine(&self) -> Option<Quarantine> {
        let forgotten = self.forgotten();
        let reasons = [
            forgotten,
            self.evicted(),
            self.replaced(self.span(self.longest)),
        ];
        let longest = reasons
            .into_iter()
            .flatten()
            .max_by_key(|quarantine| quarantine.until)?;
        // A wiped server also looks like a replacement, because it has a new id. Its own break of memory says
        // more, so the break is the reported cause if its quarantine ends last, or little before the last.
        let told =
            forgotten.filter(|own| own.until + announced_late(self.longest) * 2 >= longest.until);
        Some(Quarantine {
            until: longest.until,
            ..told.unwrap_or(longest)
        })
    }

    /// Since when the node remembers all leases, by our clock; `None` for one that was declared new.
    fn memory_since(&self) -> Option<Moment> {
        let record = &self.own.record;
        // A process that nobody had used has nothing to forget but what was there before it. On other machines an
        // idle server behind a changed name would look the same.
        let started = record.unused_since.filter(|_| self.guard.are_here);
        let since = started.unwrap_or(record.memory_since);
        (!record.is_declared).then(|| self.own.latest(since))
    }

    /// The node's memory is younger than the longest lease. With memory since 90 s: a `max_ttl` of 20 s that
    /// was announced at 0 s counts, and one of 60 s that was announced at 93 s does not.
    fn forgotten(&self) -> Option<Quarantine> {
        let memory_since = self.memory_since()?;
        let known = self.known.iter().flatten();
        // A lease of a length that was announced only after memory began cannot have been forgotten.
        let lengths = known.clone().flat_map(|known| {
            let announced = known.record.announced.iter();
            announced
                .filter(move |(_, told)| known.earliest(told.first) <= memory_since + MARGIN)
                .map(|(length, _)| *length)
        });
        // Where nobody had announced a length by then, as when only clients that look have met the node since
        // it forgot, the node may have forgotten leases like ours.
        let longest = lengths.max().map_or(self.guard.max_ttl, Ttl::from_millis);
        // Where another connected node was last observed before memory began, a longer lease may have been
        // announced there, and won, in between.
        let mut connected = known.filter(|known| known.is_up);
        let is_stale = connected.any(|known| known.reading.sent < memory_since);
        let since = if is_stale {
            self.own.reading.received
        } else {
            memory_since
        };
        Some(Quarantine {
            forgot: memory_since,
            until: since + self.span(longest),
            cause: self.own.cause(),
        })
    }

    /// Locks may have been evicted while the server's memory was full.
    fn evicted(&self) -> Option<Quarantine> {
        let evicted = self
            .own
            .record
            .evicted
            .filter(|_| self.guard.eviction == Eviction::Refused)?;
        let forgot = self.own.latest(evicted);
        Some(Quarantine {
            forgot,
            until: forgot + self.span(self.longest),
            cause: QuarantineCause::Evicted,
        })
    }

    /// Another server was the node before, and clients may hold leases that count on that server.
    ///
    /// The quarantine ends when two things are true for each other node whose record has such a list: nobody
    /// has used the other node without this one for a span, and the two have been used together for a span.
    /// `span` is how long leases may last that count on the other server, or zero where it is enough that
    /// there are no more.
    fn replaced(&self, span: Duration) -> Option<Quarantine> {
        let own = self.own;
        let by_us = own.replaced.map(|at| at + span);
        let by_others = self.others().filter_map(|other| {
            let last = self.lists_without(other).map(|used| used.last).max()?;
            // The clients of that list may be about to observe again, and one of them may just have won a
            // lease.
            let unused = other.latest(last) + announced_late(self.longest) + span;
            let joined = own.record.met.get(&other.record.id);
            let joined = joined.map_or(own.reading.received, |met| own.latest(met.first));
            Some(unused.max(joined + span))
        });
        let until = by_us.into_iter().chain(by_others).max()?;
        Some(Quarantine {
            forgot: own.replaced.unwrap_or_default(),
            until,
            cause: QuarantineCause::Replaced,
        })
    }

    /// Whether the node, or another one that can be observed, does not know our list because it is kept out.
    fn is_kept_out(&self) -> bool {
        let mut reached = self.others().filter(|other| other.is_up);
        self.own.is_kept_out || reached.any(|other| other.is_kept_out)
    }

    /// Whether clients go on using another of our nodes without this one, although both have been known to belong
    /// together for so long that each client of ours has noticed. Their list is another one then, and the
    /// quarantine lasts as long as they run.
    fn is_in_dispute(&self) -> bool {
        self.others().any(|other| {
            let Some(met) = other.record.met.get(&self.own.record.id) else {
                return false;
            };
            let noticed = met.first + micros(used_for(self.longest));
            self.lists_without(other).any(|used| {
                let is_used = used.is_in_use(other.reading.clock, announced_late(self.longest));
                is_used && !used.is_left && noticed < used.last
            })
        })
    }

    /// What we know of the other nodes.
    fn others(&self) -> impl Iterator<Item = &NodeView> {
        let others = self.known.iter().enumerate();
        others
            .filter(|(i, _)| *i != self.node)
            .filter_map(|(_, other)| other.as_ref())
    }

    /// The lists by which clients use `other` without the node, as far as they count.
    ///
    /// An example: the nodes of our client are `d`, `b` and `c`, the node is `d`, and `other` is `b`. The
    /// lists in the record of `b`:
    ///
    /// - `2 of a b c` from 0 s to 80 s, `2 of b c d` since 62 s: the first counts, because `d` took the place of
    ///   `a`, and leases may still count on `a`.
    /// - `2 of b c d` since 0 s, `2 of a b c` since 50 s: none counts, because the other client came later with
    ///   another list. That client has to wait: a client that joins must not block the clients that were there
    ///   before.
    /// - `2 of b c d` from 0 s to 60 s and now unused, `2 of a b c` from 62 s to 98 s: the second counts, because
    ///   only a list that is still in use has precedence.
    /// - `2 of b c d` and `2 of a x y` since 0 s: none counts, because `b` is not on the second list.
    /// - `2 of a b c` since 0 s, and ours is `2 of a b c > 2 of b c d`: none counts, because any quorum of ours
    ///   meets theirs.
    fn lists_without<'b>(&'b self, other: &'b NodeView) -> impl Iterator<Item = &'b ListUse> {
        let lists = other.record.lists.iter();
        lists
            .filter(|(list, used)| self.is_used_without(other, list, used))
            .map(|(_, used)| used)
    }

    /// Whether this list of `other` is one of [`lists_without`](Self::lists_without).
    fn is_used_without(&self, other: &NodeView, list: &NamedNodes, used: &ListUse) -> bool {
        let id = &self.own.record.id;
        let is_without = !list.has(id) && list.has(&other.record.id);
        if !is_without || other.told.has(id) && list.meets(&other.told) {
            return false;
        }
        let gap = other.record.gap();
        // Whether clients that use the node, and would miss those of the list, were there before the list.
        // The numbers are compared first, because they cost nothing.
        let is_late = other.record.lists.iter().any(|(with, theirs)| {
            theirs.first < used.first
                && theirs.is_in_use(other.reading.clock, gap)
                && with.has(id)
                && !with.meets(list)
        });
        !is_late && (list.is_complete() || self.is_strange(list))
    }

    /// Whether an incomplete list certainly means other nodes than ours: it has more ids that we do not know
    /// than we have unmet nodes. Our nodes `b`, `c` and `d` are all met: on `2 of b c ~` the unmet node may
    /// be `d`, so the list says nothing; on `2 of b x ~` the node `x` is none of ours.
    fn is_strange(&self, named: &NamedNodes) -> bool {
        let known: Vec<_> = self.known.iter().flatten().collect();
        let members = named.lists().flat_map(|list| list.members.iter());
        let strange = members.filter(|id| known.iter().all(|known| known.record.id != **id));
        strange.count() > self.known.len() - known.len()
    }

    fn span(&self, lease: Ttl) -> Duration {
        span(lease, self.guard.clock_drift_factor)
    }
}

impl NodeView {
    /// Converts a time of the node's clock to ours: the latest time that it can have been.
    fn latest(&self, at: u64) -> Moment {
        self.reading.received.ago(self.age(at))
    }

    /// Converts a time of the node's clock to ours: the earliest time that it can have been.
    fn earliest(&self, at: u64) -> Moment {
        self.reading.sent.ago(self.age(at))
    }

    fn age(&self, at: u64) -> Duration {
        Duration::from_micros(self.reading.clock.saturating_sub(at))
    }

    /// The cause to report: the first thing to change for the node to keep its vote the next time.
    fn cause(&self) -> QuarantineCause {
        match (self.record.broken_by, self.persistence) {
            (MemoryBreak::Promoted, _) => QuarantineCause::Promoted,
            // The record is a key as well, and may have been evicted with the locks.
            (MemoryBreak::Made, _) if self.record.evicted.is_some() => QuarantineCause::Evicted,
            // After a crash, such a server loads an old snapshot by itself.
            (_, Persistence::Weak) => QuarantineCause::NotDurable,
            (_, Persistence::NotTold) => QuarantineCause::DurabilityUnknown,
            (MemoryBreak::RolledBack, Persistence::Durable) => QuarantineCause::RolledBack,
            (MemoryBreak::Made, Persistence::Durable) => QuarantineCause::NewOrWiped,
            (MemoryBreak::Restarted, Persistence::Durable) => QuarantineCause::Restarted,
        }
    }
}

#[cfg(test)]
mod tests;
