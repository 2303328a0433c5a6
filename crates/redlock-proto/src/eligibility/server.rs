//! What a client reads from a server in one observation.

use std::sync::Arc;
use std::time::Duration;

use super::clock_history::ClockReading;
use super::node_record::{Durability, NodeRecord};
use crate::types::Persistence;

/// The `run_id` of a server process, which changes with each restart.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ProcessId(Arc<str>);

impl ProcessId {
    pub fn new(run_id: &str) -> Self {
        Self(run_id.into())
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }
}

/// The facts by which a client recognizes a server, and detects a restart or a failover.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ServerIdentity {
    pub process: ProcessId,
    /// The server's `master_replid`. A promotion changes it, but so do other events.
    pub replication_id: String,
    /// Whether the server has been a replica, as far as its replication state shows.
    pub was_replica: bool,
    pub uptime: Duration,
}

/// The facts that show whether a server may have lost keys, or may lose them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct StorageFacts {
    pub persistence: Persistence,
    pub durability: Durability,
    /// Whether the server evicts keys when its memory is full.
    pub may_evict: bool,
    /// The number of keys that the server process has evicted.
    pub evicted_keys: u64,
    /// Whether the server process looks as if no client had ever used it as a node.
    pub looks_unused: bool,
    /// The state of the hash slot of our keys; `None` if the server is no member of a Redis
    /// Cluster.
    pub slot: Option<SlotState>,
}

/// The state of the hash slot of our keys on a master of a Redis Cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum SlotState {
    Stable,
    /// The cluster is moving the slot to another master.
    Migrating,
}

/// The replies to the requests of one observation.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ServerReport {
    pub identity: ServerIdentity,
    pub storage: StorageFacts,
    /// The node's record; `None` if the node has none, or only an incomplete one.
    pub record: Option<Arc<NodeRecord>>,
    /// Whether an operator has declared the node new. Can be true before a record exists.
    pub is_declared_new: bool,
    pub reading: ClockReading,
}

impl ServerReport {
    pub(super) fn is_migrating(&self) -> bool {
        self.storage.slot == Some(SlotState::Migrating)
    }

    /// How long the server process has been running, if no client can have used it as a node.
    ///
    /// A cluster member with a record never counts as unused: the record may have migrated from
    /// another member, together with locks.
    pub(super) fn unused_for(&self) -> Option<Duration> {
        let may_have_received_locks = self.storage.slot.is_some() && self.record.is_some();
        (self.storage.looks_unused && !may_have_received_locks).then_some(self.identity.uptime)
    }
}
