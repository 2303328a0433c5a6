//! Runs in which some servers are Kvrocks, and all clients set `dangerous_allow_lost_writes`.
//! Mutual exclusion must hold under every fault that clients can still detect.

use std::time::Duration;

use rand::RngExt as _;
use redlock_sim::{Settings, Version};

use super::fault_kind::{DataLoss, FaultKind};
use super::fault_schedule::Fault;
use crate::verification::simulation::independent_rng;

/// The share of such runs.
const LOST_WRITES_SHARE: f64 = 0.1;
/// The share of the servers that are Kvrocks in such a run.
const KVROCKS_SHARE: f64 = 0.6;
/// The time before which the restart of a node that was declared new can be missed: the 2 s that
/// the rustdoc of `dangerous_allow_lost_writes` states, counted from the node's first use at the
/// start of the run.
const RESTARTS_NOTICED_FROM: Duration = Duration::from_millis(2200);

/// The servers of a run that are Kvrocks.
pub(crate) struct KvrocksServers(Vec<usize>);

impl KvrocksServers {
    pub(crate) fn draw(seed: u64, servers: usize) -> Self {
        let mut random = independent_rng(seed, 28);
        let is_enabled = random.random_bool(LOST_WRITES_SHARE);
        let chosen = (0..servers).filter(|_| is_enabled && random.random_bool(KVROCKS_SHARE));
        Self(chosen.collect())
    }

    pub(crate) fn any(&self) -> bool {
        !self.0.is_empty()
    }

    pub(crate) fn configure(&self, server: usize, settings: &mut Settings) {
        if self.0.contains(&server) {
            settings.version = Version::Kvrocks;
        }
    }

    /// Whether `fault` cannot happen on these servers, or is one that the setting gives up.
    pub(crate) fn excludes(&self, fault: &Fault) -> bool {
        if let FaultKind::Crash(server, DataLoss::LastSecond) | FaultKind::RestoreBackup(server) =
            fault.kind
        {
            return self.0.contains(&server) && fault.at + fault.lasts < RESTARTS_NOTICED_FROM;
        }
        if let FaultKind::Evict(server) = fault.kind {
            return self.0.contains(&server);
        }
        // The replica of a failover is any spare server.
        self.any() && matches!(fault.kind, FaultKind::Failover { .. })
    }
}
