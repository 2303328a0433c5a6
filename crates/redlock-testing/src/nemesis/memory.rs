//! The out-of-memory fault: lowers a server's `maxmemory`, and restores it.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use super::super::error::ClusterError;
use super::super::resp::Reply;
use super::{Nodes, send_checked};

const UNLIMITED: &str = "0";

/// The `maxmemory` that each node had before the fault.
#[derive(Debug, Default)]
pub(in super::super) struct SavedMemoryLimits(Mutex<BTreeMap<usize, String>>);

impl SavedMemoryLimits {
    pub(super) fn force_out_of_memory(
        &self,
        nodes: &impl Nodes,
        node: usize,
    ) -> Result<(), ClusterError> {
        let reply = nodes.ask(node, &["CONFIG", "GET", "maxmemory"])?;
        let mut limit = None;
        if let Reply::Array(pair) = &reply {
            limit = pair.get(1).and_then(Reply::text);
        }
        // A limit of one byte is always exceeded, so the server refuses all commands that may need
        // more memory.
        send_checked(nodes, node, &["CONFIG", "SET", "maxmemory", "1"])?;
        let limit = limit.unwrap_or(UNLIMITED).to_owned();
        self.lock().entry(node).or_insert(limit);
        Ok(())
    }

    pub(super) fn restore(&self, nodes: &impl Nodes, node: usize) -> Result<(), ClusterError> {
        let limit = self.lock().get(&node).cloned();
        let limit = limit.as_deref().unwrap_or(UNLIMITED);
        send_checked(nodes, node, &["CONFIG", "SET", "maxmemory", limit])?;
        self.lock().remove(&node);
        Ok(())
    }

    /// Locks the map. Poisoning is ignored, because a panic cannot leave the map inconsistent.
    fn lock(&self) -> MutexGuard<'_, BTreeMap<usize, String>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
