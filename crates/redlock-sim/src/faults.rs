//! Fault injection and inspection for a [`Server`]: crashes, restarts, replication, memory
//! pressure, and read access to keys for tests.

use std::time::Duration;

use crate::keyspace::{DbKey, Entry, Keyspace, Snapshot, Value};
use crate::server::Server;
use crate::settings::{Persistence, Settings};
use crate::state::{Process, Replication, State, sha1_hex};
use crate::time::WallTime;

/// The data that a server has after a restart.
#[derive(Clone, Debug)]
pub enum Data {
    /// The data that the killed process had persisted: everything, or nothing with
    /// [`Persistence::None`].
    Kept,
    /// The persisted data without the changes of the last second before the crash. With
    /// [`Persistence::Always`], this models a disk that ignores `fsync`.
    LostLastSecond,
    /// No data at all.
    Wiped,
    /// The data of an earlier snapshot, as after restoring a backup.
    Saved(Snapshot),
}

/// The period whose changes [`Data::LostLastSecond`] discards.
const UNSYNCED_PERIOD: Duration = Duration::from_secs(1);

impl Server {
    /// Kills the server process, which loses its connections, its cached scripts and all
    /// unpersisted data.
    pub fn crash(&mut self, now: WallTime) {
        self.state.connections.clear();
        self.crashed_at = Some(now);
    }

    /// Starts a new server process with a new run id. Kills the current process first if it is
    /// running.
    pub fn restart(&mut self, now: WallTime, data: Data) {
        if self.crashed_at.is_none() {
            self.crash(now);
        }
        let crashed = self.crashed_at.take().unwrap_or(now);
        let state = &mut self.state;
        let is_persistent = state.settings.persistence != Persistence::None;
        match data {
            Data::Kept if is_persistent => {}
            Data::LostLastSecond if is_persistent => {
                state.keyspace.undo_after(crashed.before(UNSYNCED_PERIOD));
            }
            Data::Kept | Data::LostLastSecond | Data::Wiped => state.keyspace = Keyspace::default(),
            Data::Saved(snapshot) => state.keyspace.load_snapshot(snapshot),
        }
        let number = state.process.number + 1;
        state.process = Process::new(&state.name, number, now);
        let is_replica = state.replication.is_replica;
        state.replication = Replication {
            is_replica,
            ..Replication::new(&state.name, number)
        };
        state.is_memory_full = false;
    }

    /// Restarts the server without data, behind a proxy that keeps the clients' connections open.
    pub fn restart_behind_proxy(&mut self, now: WallTime) {
        let connections = std::mem::take(&mut self.state.connections);
        self.restart(now, Data::Wiped);
        self.state.connections = connections;
    }

    /// Removes all keys, as `FLUSHALL` does.
    pub fn flush(&mut self) {
        self.state.keyspace = Keyspace::default();
    }

    /// Whether the server process is running.
    #[must_use]
    pub fn is_up(&self) -> bool {
        self.crashed_at.is_none()
    }

    /// Returns the `run_id` of the server's most recent process.
    #[must_use]
    pub fn run_id(&self) -> &str {
        &self.state.process.run_id
    }

    /// Returns a copy of all the server's data.
    #[must_use]
    pub fn snapshot(&self) -> Snapshot {
        self.state.keyspace.snapshot()
    }

    /// Starts a replica of this server, with the same settings. Attaching the first replica changes
    /// the master's replication id, as a real master does when it creates its replication backlog.
    #[must_use]
    pub fn attach_replica(&mut self, name: &str, now: WallTime) -> Self {
        let State {
            name: own,
            process,
            replication,
            ..
        } = &mut self.state;
        replication.replicas += 1;
        if !std::mem::replace(&mut replication.has_backlog, true) {
            replication.id =
                sha1_hex(format!("{own} backlog of run {}", process.number).as_bytes());
            replication.was_replica = false;
        }
        let mut replica = Self::new(name, self.state.settings.clone(), now);
        replica.follow(self, Duration::ZERO, now);
        replica
    }

    /// Records that one replica has disconnected.
    pub fn detach_replica(&mut self) {
        self.state.replication.replicas = self.state.replication.replicas.saturating_sub(1);
    }

    /// Makes this server a replica of `master`, with a replication lag of `behind`: the replica
    /// gets the data that the master had at `master_now` minus `behind`.
    pub fn follow(&mut self, master: &Self, behind: Duration, master_now: WallTime) {
        self.state.keyspace = master.state.keyspace.clone();
        self.state.keyspace.undo_after(master_now.before(behind));
        self.state.replication = Replication {
            is_replica: true,
            id: master.state.replication.id.clone(),
            was_replica: false,
            replicas: 0,
            has_backlog: true,
        };
    }

    /// Promotes this replica to a master.
    pub fn promote(&mut self) {
        let State {
            name,
            process,
            replication,
            ..
        } = &mut self.state;
        let history = format!(
            "{name} promoted from {} in run {}",
            replication.id, process.number
        );
        replication.id = sha1_hex(history.as_bytes());
        replication.was_replica = true;
        replication.is_replica = false;
    }

    /// Demotes this master to a replica, which refuses writes. Clients stay connected.
    pub fn demote(&mut self) {
        self.state.replication.is_replica = true;
    }

    /// Sets whether memory is full. While it is, commands that need more memory are refused, and
    /// `INFO` reports a `used_memory` above `maxmemory`.
    pub fn set_full(&mut self, is_full: bool) {
        self.state.is_memory_full = is_full;
    }

    /// Evicts a key if it exists, and counts the eviction.
    pub fn evict(&mut self, db: usize, key: &[u8], now: WallTime) {
        let db_key = DbKey::new(db, key);
        let evict = |entry: &mut Option<Entry>| entry.take().is_some();
        if self.state.keyspace.modify_entry(&db_key, now, evict) {
            self.state.process.evicted_keys += 1;
        }
    }

    /// Returns the server's settings, which may be changed while it runs.
    pub fn settings_mut(&mut self) -> &mut Settings {
        &mut self.state.settings
    }

    /// Returns the unexpired keys of a database.
    pub fn keys(&mut self, db: usize, now: WallTime) -> Vec<Vec<u8>> {
        let keyspace = &mut self.state.keyspace;
        let mut keys: Vec<_> = keyspace.keys(db).cloned().collect();
        keys.retain(|key| keyspace.get(&DbKey::new(db, key), now).is_some());
        keys
    }

    /// Returns the value of a string key, or `None` if it is missing, expired or of another type.
    pub fn text(&mut self, db: usize, key: &[u8], now: WallTime) -> Option<Vec<u8>> {
        let entry = self.state.keyspace.get(&DbKey::new(db, key), now)?;
        match &entry.value {
            Value::Text(text) => Some(text.clone()),
            Value::Hash(_) | Value::SortedSet(_) => None,
        }
    }

    /// Returns the value of a hash's field, or `None` if there is no such hash or field.
    pub fn field(&mut self, db: usize, key: &[u8], name: &[u8], now: WallTime) -> Option<Vec<u8>> {
        let entry = self.state.keyspace.get(&DbKey::new(db, key), now)?;
        match &entry.value {
            Value::Hash(fields) => fields.get(name).map(|value| value.to_vec()),
            Value::Text(_) | Value::SortedSet(_) => None,
        }
    }

    /// Returns the members of a sorted set whose scores, read as Unix times in milliseconds, are in
    /// the future.
    pub fn members_alive(&mut self, db: usize, key: &[u8], now: WallTime) -> Vec<Vec<u8>> {
        let entry = self.state.keyspace.get(&DbKey::new(db, key), now);
        match entry.map(|entry| &entry.value) {
            Some(Value::SortedSet(set)) => {
                let members = set.iter().filter(|(_, score)| *score > now.millis() as f64);
                members.map(|(member, _)| member).collect()
            }
            Some(Value::Text(_) | Value::Hash(_)) | None => Vec::new(),
        }
    }

    /// Whether the server is a replica.
    #[must_use]
    pub fn is_replica(&self) -> bool {
        self.state.replication.is_replica
    }
}
