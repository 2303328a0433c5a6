//! The quarantine that a fault causes. The planner and the judge both allow for it.

use std::collections::BTreeSet;
use std::time::Duration;

use redlock_testing::{Data, Nemesis};

#[derive(Debug, Clone, Default)]
pub(crate) struct Quarantine {
    /// How long a node does not vote after it may have lost locks.
    pub(crate) length: Duration,
    /// The nodes that are not known to persist every write.
    pub(crate) volatile_nodes: BTreeSet<usize>,
}

impl Quarantine {
    /// Returns how long `node` stays in quarantine after `nemesis` has been healed.
    pub(crate) fn after(&self, node: usize, nemesis: &Nemesis) -> Duration {
        let may_lose_locks = if let Nemesis::Kill { data } | Nemesis::Restart { data } = nemesis {
            *data == Data::Lost || self.volatile_nodes.contains(&node)
        } else {
            *nemesis == Nemesis::FlushAll
        };
        if may_lose_locks {
            self.length
        } else {
            Duration::ZERO
        }
    }
}
