//! The internal state of a simulated server.

use std::collections::BTreeMap;
use std::sync::Arc;

use sha1_smol::Sha1;

use crate::connection::{Connection, ConnectionId};
use crate::keyspace::{DbKey, Keyspace, Value};
use crate::settings::Settings;
use crate::time::WallTime;
use redlock_resp::Reply;

#[derive(Debug)]
pub(crate) struct State {
    pub(crate) name: String,
    pub(crate) settings: Settings,
    pub(crate) keyspace: Keyspace,
    pub(crate) connections: BTreeMap<ConnectionId, Connection>,
    pub(crate) connections_accepted: u64,
    pub(crate) commands_run: u64,
    pub(crate) process: Process,
    pub(crate) replication: Replication,
    pub(crate) is_memory_full: bool,
    /// The expiry of each set or hash that lost its last member, which only Kvrocks remembers.
    pub(crate) emptied: BTreeMap<DbKey, Option<i64>>,
    /// The keys to which the running script is restricted, if it is.
    pub(crate) declared_keys: Option<DeclaredKeys>,
}

/// The keys that a running script has declared.
#[derive(Debug)]
pub(crate) struct DeclaredKeys {
    pub(crate) keys: Vec<Vec<u8>>,
    /// The error for the script's first access to another key.
    pub(crate) violation: Option<Reply>,
}

/// The state of one server process, which a restart resets.
#[derive(Clone, Debug)]
pub(crate) struct Process {
    /// How many processes this server has had, including this one.
    pub(crate) number: u64,
    pub(crate) run_id: String,
    pub(crate) started: WallTime,
    pub(crate) evicted_keys: u64,
    /// The script cache, keyed by hash.
    pub(crate) scripts: BTreeMap<String, Arc<[u8]>>,
}

#[derive(Clone, Debug)]
pub(crate) struct Replication {
    pub(crate) is_replica: bool,
    pub(crate) id: String,
    /// Whether the server was promoted from a replica during this process's lifetime.
    pub(crate) was_replica: bool,
    pub(crate) replicas: u64,
    /// Whether a replica was ever attached to this process.
    pub(crate) has_backlog: bool,
}

/// One command invocation. The first argument is the command's name.
#[derive(Clone, Copy)]
pub(crate) struct CommandCall<'a> {
    pub(crate) caller: ConnectionId,
    pub(crate) arguments: &'a [Vec<u8>],
    pub(crate) now: WallTime,
}

impl State {
    pub(crate) fn new(name: &str, settings: Settings, now: WallTime) -> Self {
        Self {
            name: name.to_owned(),
            settings,
            keyspace: Keyspace::default(),
            connections: BTreeMap::new(),
            connections_accepted: 0,
            commands_run: 0,
            process: Process::new(name, 1, now),
            replication: Replication::new(name, 1),
            is_memory_full: false,
            emptied: BTreeMap::new(),
            declared_keys: None,
        }
    }

    pub(crate) fn connection(&mut self, id: ConnectionId) -> &mut Connection {
        self.connections
            .get_mut(&id)
            .expect("whoever is answered is connected")
    }

    /// Whether the ACL denies `command` to the caller's user.
    pub(crate) fn is_denied_by_acl(&self, caller: ConnectionId, command: &str) -> bool {
        let name = self
            .connections
            .get(&caller)
            .map(|connection| &connection.user);
        let user = name.and_then(|name| self.settings.users.get(name));
        user.is_some_and(|user| user.denied.contains(command))
    }

    /// Returns the value of the key that argument `index` names.
    pub(crate) fn value_of_key_argument(
        &mut self,
        call: &CommandCall<'_>,
        index: usize,
    ) -> Option<&Value> {
        let db_key = call.db_key(self, index);
        let entry = self.keyspace.get(&db_key, call.now);
        entry.map(|entry| &entry.value)
    }

    /// Sends a message to all subscribers of a channel, and returns their number.
    pub(crate) fn publish(&mut self, from: ConnectionId, channel: &[u8], message: &[u8]) -> usize {
        let version = self.settings.version;
        let mut receivers = 0;
        for (id, connection) in &mut self.connections {
            if !connection.channels.contains(channel) {
                continue;
            }
            receivers += 1;
            let parts = [b"message".as_slice(), channel, message];
            let push = Reply::Push(parts.map(|part| Reply::Bulk(part.to_vec())).into());
            if *id == from && version.is_at_least_7_2() {
                connection.push_after_reply(push);
            } else {
                connection.send(&push);
            }
        }
        receivers
    }
}

impl Process {
    pub(crate) fn new(name: &str, number: u64, started: WallTime) -> Self {
        Self {
            number,
            run_id: sha1_hex(format!("{name} run {number}").as_bytes()),
            started,
            evicted_keys: 0,
            scripts: BTreeMap::new(),
        }
    }
}

impl Replication {
    pub(crate) fn new(name: &str, number: u64) -> Self {
        Self {
            is_replica: false,
            id: sha1_hex(format!("{name} replication {number}").as_bytes()),
            was_replica: false,
            replicas: 0,
            has_backlog: false,
        }
    }
}

impl CommandCall<'_> {
    pub(crate) fn argument(&self, index: usize) -> &[u8] {
        self.arguments.get(index).map_or(&[], Vec::as_slice)
    }

    /// Returns argument `index` in lowercase.
    pub(crate) fn lowercase_argument(&self, index: usize) -> String {
        String::from_utf8_lossy(self.argument(index)).to_ascii_lowercase()
    }

    pub(crate) fn db_key(&self, state: &State, index: usize) -> DbKey {
        let db = state
            .connections
            .get(&self.caller)
            .map_or(0, |connection| connection.db);
        DbKey::new(db, self.argument(index))
    }
}

/// Returns the SHA-1 as forty hex digits. Used for script hashes, and for ids that look random but
/// are deterministic.
pub(crate) fn sha1_hex(bytes: &[u8]) -> String {
    Sha1::from(bytes).digest().to_string()
}
