//! Detection of a `redlock run` that is nested in another one with the same key, and would
//! deadlock.

use redlock_console::processes::read_process;
use redlock_console::{Exit, Failure};
use redlock_quorum::NodeStatus;
use serde::{Deserialize, Serialize};

use super::locks::LockKind;
use crate::subcommands::run::options::Client;

/// The environment variable that lists, as JSON, the locks of all enclosing `redlock run`
/// processes.
pub(crate) const HELD_LOCKS_VARIABLE: &str = "REDLOCK_HELD";

/// The maximum number of ancestors to visit. No real process tree is this deep.
const ANCESTORS_MAX: usize = 1000;

/// The locks held by the enclosing `redlock run` processes. `client` and `kind` describe the lock
/// that this process wants, for comparison.
pub(crate) struct EnclosingLocks<'a> {
    above: Vec<Lock>,
    client: &'a Client,
    kind: LockKind,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Lock {
    pid: i32,
    /// The holder's start time. Together with the pid, it identifies a process even if pids are
    /// reused.
    started: u64,
    /// The lock's nodes. Contains the configured name of every node, and the id of each node that
    /// the holder had contacted.
    nodes: Vec<String>,
    key: String,
}

impl<'a> EnclosingLocks<'a> {
    pub(crate) fn of(client: &'a Client, kind: LockKind) -> Self {
        let above = std::env::var(HELD_LOCKS_VARIABLE)
            .ok()
            .and_then(|held| serde_json::from_str(&held).ok());
        Self {
            above: above.unwrap_or_default(),
            client,
            kind,
        }
    }

    /// Checks that no ancestor process holds one of `keys`.
    ///
    /// # Errors
    ///
    /// [`Failure::Nested`] if an ancestor holds one of `keys` on one of our nodes. A process that
    /// merely reuses the holder's pid does not count. A finished run does not count either, even if
    /// a daemon has inherited its environment.
    pub(crate) fn check_not_held_by_ancestor(
        &self,
        keys: &[String],
        exit: Exit,
    ) -> Result<(), Failure> {
        let nodes = self.node_names_and_ids();
        for key in keys {
            let ours = self.qualified_key(key);
            let is_same = |lock: &&Lock| {
                lock.key == ours && lock.nodes.iter().any(|node| nodes.contains(node))
            };
            if let Some(lock) = self
                .above
                .iter()
                .filter(is_same)
                .find(|lock| is_held_by_ancestor(lock))
            {
                return Err(Failure::Nested {
                    key: key.clone(),
                    pid: lock.pid,
                    exit,
                });
            }
        }
        Ok(())
    }

    /// Returns the value of [`HELD_LOCKS_VARIABLE`] for our command: the inherited locks plus
    /// `keys`.
    pub(crate) fn env_value_with(&self, keys: &[String]) -> String {
        let pid = i32::try_from(std::process::id()).unwrap_or_default();
        let started = read_process(pid).map_or(0, |process| process.started);
        let mut held = self.above.clone();
        held.extend(keys.iter().map(|key| Lock {
            pid,
            started,
            nodes: self.node_names_and_ids(),
            key: self.qualified_key(key),
        }));
        // Strings and numbers can always be serialized.
        serde_json::to_string(&held).unwrap_or_default()
    }

    fn node_names_and_ids(&self) -> Vec<String> {
        let nodes = self.client.redlock.nodes();
        let names = nodes.iter().map(|node| node.name().to_owned());
        names
            .chain(nodes.iter().filter_map(NodeStatus::id).map(str::to_owned))
            .collect()
    }

    fn qualified_key(&self, key: &str) -> String {
        // Prefix a semaphore's name, to tell it from a mutex of the same name. No mutex name may
        // have this prefix.
        let slots = match self.kind {
            LockKind::Slots(_) => "redlock-quorum:slot:",
            LockKind::Exclusive | LockKind::Shared => "",
        };
        format!("{slots}{}{key}", self.client.settings.key_prefix())
    }
}

fn is_held_by_ancestor(lock: &Lock) -> bool {
    let mut pid = i32::try_from(std::process::id()).unwrap_or_default();
    for _ in 0..ANCESTORS_MAX {
        let Some(process) = read_process(pid) else {
            return false;
        };
        if process.parent == lock.pid {
            return read_process(lock.pid).is_some_and(|parent| parent.started == lock.started);
        }
        pid = process.parent;
    }
    false
}
