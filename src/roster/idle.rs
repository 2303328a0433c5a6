//! What the client leaves to others; the rules are in `protocol/memory/idle.rs`.

use std::sync::atomic::Ordering;
use std::time::Duration;

use super::{Member, Roster};
use crate::protocol::{Announced, Record};
use crate::types::{Guarding, Moment, NodeId};

/// In the place of the time of the last use, while the client dozes.
const DOZES: u64 = u64::MAX;

/// Who keeps the record of a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum KeptBy {
    #[default]
    Us,
    /// Another client does, and we observe the node as well.
    Both,
    /// We have left out an observation.
    Another,
}

impl Roster {
    fn announced(&self) -> Announced {
        Announced {
            max_ttl: self.guard.max_ttl,
            retention: self.terms.retention,
        }
    }

    /// The client is used at `now`. Returns whether the nodes have to be observed first, because it has dozed or its process
    /// has stood still.
    pub(crate) fn handle_use(&self, now: Moment) -> bool {
        self.used.swap(now.as_nanos(), Ordering::Relaxed) == DOZES || self.is_outdated(now)
    }

    pub(crate) fn dozes(&self) -> bool {
        self.used.load(Ordering::Relaxed) == DOZES
    }

    /// Has all nodes observed, if the client dozes. It may doze again at once.
    pub(crate) fn wake(&self) {
        let order = Ordering::Relaxed;
        if self.used.compare_exchange(DOZES, 0, order, order).is_ok() {
            self.clocks.jumps.set(());
        }
    }

    /// An observation of `node` is due, while the client holds no lock and waits for none. Returns whether it is left out.
    pub(crate) fn leaves_out(&self, node: NodeId, now: Moment) -> bool {
        self.members.note(|members| {
            let known = members[node.0].up();
            let may = known.is_some_and(|known| now < self.announced().dozes_until(known));
            let leaves_out = may && self.doze(members, now);
            if leaves_out {
                members[node.0].kept_by = KeptBy::Another;
            }
            leaves_out
        })
    }

    /// Whether a client that dozes reads the record of `node` now. The connected nodes take turns, because a client that has
    /// gone is missed on each of them.
    pub(crate) fn takes_turn(&self, node: NodeId, now: Moment) -> bool {
        self.members.note(|members| {
            let connected = members.iter().filter(|member| member.up().is_some());
            let reads: Vec<_> = connected.map(Member::last_read).collect();
            let is_next = reads.iter().min() == Some(&members[node.0].last_read());
            let pause = self.announced().pause();
            let takes_turn = is_next && reads.iter().all(|read| *read + pause <= now);
            if takes_turn {
                members[node.0].read = now;
            }
            takes_turn
        })
    }

    /// Whether the client's view of `node` may be old, because it leaves the observations to another client.
    pub(crate) fn has_left_out(&self, node: NodeId) -> bool {
        self.members.with(|members| {
            let member = &members[node.0];
            member.up().is_some() && member.kept_by == KeptBy::Another
        })
    }

    /// Whether another client writes the record of `node`, as far as we know.
    pub(crate) fn is_written_by_another(&self, node: NodeId) -> bool {
        self.dozes() || self.may_share_facts(node, Duration::ZERO)
    }

    /// See [`Announced::may_share_facts`]. Also for a node that has counted as down while its connection was made usable.
    pub(crate) fn may_share_facts(&self, node: NodeId, age: Duration) -> bool {
        self.members.with(|members| {
            let known = members[node.0].known.as_ref();
            known.is_some_and(|known| self.announced().may_share_facts(known, age))
        })
    }

    /// Whether another client keeps the record of `node`, which we have read or written at this time of the node's clock.
    pub(crate) fn is_kept_by_another(&self, node: NodeId, record: &Record, clock: u64) -> bool {
        self.members.with(|members| {
            let known = members[node.0].up();
            known.is_some_and(|known| self.announced().is_kept_by_another(known, record, clock))
        })
    }

    /// Begins to doze if all is well, and no lease of ours can be left. Returns whether the client dozes.
    fn doze(&self, members: &[Member], now: Moment) -> bool {
        let used = self.used.load(Ordering::Relaxed);
        if used == DOZES {
            return true;
        }
        // Without the restart guard, old observations would count. Who only looks is there to watch the nodes.
        let may_doze = self.guard.guarding == Guarding::On && !self.terms.only_looks;
        let is_idle = Moment::from_nanos(used) + self.guard.max_ttl.as_duration() < now;
        let mut connected = members.iter().filter(|member| member.up().is_some());
        let is_all_well =
            connected.all(|member| member.kept_by == KeptBy::Both && member.votes(now));
        if !may_doze || !is_idle || !is_all_well || self.clocks.gains.are_any(now) {
            return false;
        }
        let order = Ordering::Relaxed;
        let dozes = self.used.compare_exchange(used, DOZES, order, order);
        dozes.is_ok()
    }
}

impl Member {
    /// When we last asked for the node's record.
    fn last_read(&self) -> Moment {
        let observed = self.known.as_ref().map(|known| known.reading.sent);
        self.read.max(observed.unwrap_or_default())
    }
}
