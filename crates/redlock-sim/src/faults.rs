//! What happens to a server: crashes, restarts, replicas, memory, and what a test looks at.

use std::time::Duration;

use crate::keyspace::{Entry, Keyspace, Place, Snapshot, Value};
use crate::server::Server;
use crate::settings::{Persistence, Settings};
use crate::state::{Process, Replication, State, digest};
use crate::time::WallTime;

/// What a server finds when it is started again.
#[derive(Clone, Debug)]
pub enum Data {
    /// All that a killed process leaves on its disk: everything, or nothing with [`Persistence::None`].
    Kept,
    /// The same without the changes of the last second before the crash. With [`Persistence::Always`] the
    /// disk has lied.
    LostLastSecond,
    /// Nothing.
    Wiped,
    /// What was there once.
    Saved(Snapshot),
}

/// What the last second is.
const SECOND: Duration = Duration::from_secs(1);

impl Server {
    /// Kills the process: its connections, its scripts and all that is not on the disk are gone.
    pub fn crash(&mut self, now: WallTime) {
        self.state.connections.clear();
        self.crashed = Some(now);
    }

    /// Starts a process again, with a run id of its own. One that runs is killed first.
    pub fn restart(&mut self, now: WallTime, data: Data) {
        if self.crashed.is_none() {
            self.crash(now);
        }
        let crashed = self.crashed.take().unwrap_or(now);
        let state = &mut self.state;
        let is_persistent = state.settings.persistence != Persistence::None;
        match data {
            Data::Kept if is_persistent => {}
            Data::LostLastSecond if is_persistent => {
                state.keyspace.undo_after(crashed.before(SECOND));
            }
            Data::Kept | Data::LostLastSecond | Data::Wiped => state.keyspace = Keyspace::default(),
            Data::Saved(snapshot) => state.keyspace.load(snapshot),
        }
        let number = state.process.number + 1;
        state.process = Process::new(&state.name, number, now);
        let is_replica = state.replication.is_replica;
        state.replication = Replication {
            is_replica,
            ..Replication::new(&state.name, number)
        };
        state.is_full = false;
    }

    /// Whether it runs.
    #[must_use]
    pub fn is_up(&self) -> bool {
        self.crashed.is_none()
    }

    /// The `run_id` of the server's last process.
    #[must_use]
    pub fn run_id(&self) -> &str {
        &self.state.process.run_id
    }

    /// All that it holds.
    #[must_use]
    pub fn snapshot(&self) -> Snapshot {
        self.state.keyspace.snapshot()
    }

    /// Starts a server that copies this one, and is as it is configured. The first replica of a process gives
    /// it another replication id, as real servers do when they begin to keep a backlog.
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
            replication.id = digest(format!("{own} backlog of run {}", process.number).as_bytes());
            replication.was_replica = false;
        }
        let mut replica = Self::new(name, self.state.settings.clone(), now);
        replica.follow(self, Duration::ZERO, now);
        replica
    }

    /// A replica has gone.
    pub fn detach_replica(&mut self) {
        self.state.replication.replicas = self.state.replication.replicas.saturating_sub(1);
    }

    /// Copies a master, as it was some time ago by its own clock.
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

    /// Makes a master of a replica.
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
        replication.id = digest(history.as_bytes());
        replication.was_replica = true;
        replication.is_replica = false;
    }

    /// Makes a replica of a master; it refuses writes from now on. Clients stay connected.
    pub fn demote(&mut self) {
        self.state.replication.is_replica = true;
    }

    /// Whether memory is full: then nothing that needs more is done.
    pub fn set_full(&mut self, is_full: bool) {
        self.state.is_full = is_full;
    }

    /// Evicts a key, if it is there.
    pub fn evict(&mut self, db: usize, key: &[u8], now: WallTime) {
        let place = Place::new(db, key);
        let evict = |entry: &mut Option<Entry>| entry.take().is_some();
        if self.state.keyspace.change(&place, now, evict) {
            self.state.process.evicted_keys += 1;
        }
    }

    /// The configuration, to be changed while it runs.
    pub fn settings_mut(&mut self) -> &mut Settings {
        &mut self.state.settings
    }

    /// The keys of a database that are alive.
    pub fn keys(&mut self, db: usize, now: WallTime) -> Vec<Vec<u8>> {
        let keyspace = &mut self.state.keyspace;
        let mut keys: Vec<_> = keyspace.keys(db).cloned().collect();
        keys.retain(|key| keyspace.get(&Place::new(db, key), now).is_some());
        keys
    }

    /// The value of a string that is alive.
    pub fn text(&mut self, db: usize, key: &[u8], now: WallTime) -> Option<Vec<u8>> {
        let entry = self.state.keyspace.get(&Place::new(db, key), now)?;
        match &entry.value {
            Value::Text(text) => Some(text.clone()),
            Value::Hash(_) | Value::Sorted(_) => None,
        }
    }

    /// The members of a sorted set that is alive whose scores are milliseconds in the future.
    pub fn members_alive(&mut self, db: usize, key: &[u8], now: WallTime) -> Vec<Vec<u8>> {
        let entry = self.state.keyspace.get(&Place::new(db, key), now);
        match entry.map(|entry| &entry.value) {
            Some(Value::Sorted(set)) => {
                let members = set.iter().filter(|(_, score)| *score > now.millis() as f64);
                members.map(|(member, _)| member).collect()
            }
            Some(Value::Text(_) | Value::Hash(_)) | None => Vec::new(),
        }
    }

    /// Whether it is a replica of another server.
    #[must_use]
    pub fn is_replica(&self) -> bool {
        self.state.replication.is_replica
    }
}
