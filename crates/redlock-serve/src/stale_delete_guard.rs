//! Protection against stale deletes. Remembers, for each name, the last lock that a connection
//! acquired or read, so that a late `DEL` does not remove the next holder's lock.
//!
//! A typical program reads a key, finds its own value, and deletes the key. If the lock expires
//! between these steps and another client acquires it, the program deletes the other client's lock.
//! Normally a `DEL` removes whichever lock is there. The exception is the first `DEL` after the
//! connection's last lock of that name has expired unreleased: this `DEL` leaves another holder's
//! lock alone. Threads that share a connection pool may delete over any connection, so this `DEL`
//! still removes a lock that was acquired from the same host.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Instant;

/// Number of entries in one generation. The last two generations are kept, which takes about 20 MB
/// at most. Until it is released, a lock has one entry for its connection and one for its host. A
/// late `DEL` for a lock whose entry was evicted removes the next holder's lock, as on a single
/// Redis.
const GENERATION_SIZE: usize = 50_000;

/// The last lock of one name that a connection or a host acquired or read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LastLock {
    pub(crate) token: String,
    /// When the lock expires, unless it is released earlier.
    pub(crate) expires_at: Instant,
}

/// The connection or host for which a last lock is remembered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum LockUser {
    /// A connection, identified by its number.
    Connection(u64),
    Host(IpAddr),
}

/// The key of an entry: a connection or host, and the name of a lock.
type EntryKey = (LockUser, String);

/// The last locks of all connections and hosts, in a bounded cache of two generations.
#[derive(Debug, Default)]
pub(crate) struct LastLocks(Mutex<Generations>);

#[derive(Debug, Default)]
struct Generations {
    young: HashMap<EntryKey, LastLock>,
    old: HashMap<EntryKey, LastLock>,
}

impl LastLocks {
    pub(crate) fn put(&self, user: LockUser, name: &str, lock: LastLock) {
        let mut locks = self.lock();
        if locks.young.len() == GENERATION_SIZE {
            locks.old = std::mem::take(&mut locks.young);
        }
        locks.young.insert((user, name.to_owned()), lock);
    }

    pub(crate) fn get(&self, user: LockUser, name: &str) -> Option<LastLock> {
        let locks = self.lock();
        let key = (user, name.to_owned());
        let lock = locks.young.get(&key).or_else(|| locks.old.get(&key));
        lock.cloned()
    }

    pub(crate) fn forget(&self, user: LockUser, name: &str) {
        let mut locks = self.lock();
        let key = (user, name.to_owned());
        locks.young.remove(&key);
        locks.old.remove(&key);
    }

    /// Removes the entry of a lock that has ended, unless a later lock has replaced that entry.
    pub(crate) fn forget_if_unchanged(&self, user: LockUser, name: &str, ended: &LastLock) {
        let Generations { young, old } = &mut *self.lock();
        let key = (user, name.to_owned());
        for locks in [young, old] {
            if locks.get(&key) == Some(ended) {
                locks.remove(&key);
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, Generations> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests;
