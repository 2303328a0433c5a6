//! Protection against stale deletes. Remembers, for each name, the last lock that a connection
//! acquired or read, so that a late `DEL` does not remove the next holder's lock.
//!
//! A typical program reads a key, finds its own value, and deletes the key. If the lock expires
//! between these steps and another client acquires it, the program deletes the other client's lock.
//! Normally a `DEL` removes whichever lock is there. The exception is the first `DEL` on a
//! connection whose last lock of that name has expired unreleased. This `DEL` does not remove
//! another holder's lock, unless that lock was acquired from the same host. Threads that share a
//! connection pool may acquire over one connection and delete over another.
//!
//! The protection has these limits:
//!
//! - It does not apply if the next holder is on the same host, or appears to be because of a TCP
//!   proxy.
//! - It does not apply to a second `DEL`, or to one that arrives on a different connection.
//! - It can block a legitimate `DEL` if one host acquires locks and another host deletes them, as
//!   job queues do for unique jobs, or if a pool spans several proxies. This happens only if the
//!   deleting connection had itself acquired or read a lock with the same name earlier, and did not
//!   release that earlier lock.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Instant;

/// The number of entries in one generation of the `LastLocks` cache. The cache keeps two
/// generations, which take at most about 20 MB. An unreleased lock has two entries: one for its
/// connection and one for its host. Eviction ends the protection: a late `DEL` then removes the
/// next holder's lock, as it would on a single Redis.
const GENERATION_SIZE: usize = 50_000;

/// The lock that a connection or host most recently acquired or read. One is remembered per lock
/// name, to recognize a `DEL` that arrives after the lock has expired.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LastLock {
    pub(crate) token: String,
    /// When the lock expires, unless it is released earlier.
    pub(crate) expires_at: Instant,
}

/// The connection or host whose most recent lock is remembered.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum LockUser {
    /// A connection, identified by its number.
    Connection(u64),
    Host(IpAddr),
}

/// The key of an entry: a connection or host, and the name of a lock.
type EntryKey = (LockUser, String);

/// The most recently acquired or read locks of all connections and hosts. The cache has two
/// generations: when the young one is full, it replaces the old one.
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
mod tests {
    use super::*;

    #[test]
    #[expect(
        clippy::disallowed_methods,
        reason = "an `Instant` comes from nowhere else"
    )]
    fn each_connection_has_its_own_last_locks_and_old_ones_are_forgotten() {
        let (locks, until) = (LastLocks::default(), Instant::now());
        let lock = |token: &str| LastLock {
            token: token.to_owned(),
            expires_at: until,
        };
        locks.put(LockUser::Connection(1), "k", lock("a"));
        locks.put(LockUser::Connection(2), "k", lock("b"));
        locks.put(LockUser::Connection(1), "k", lock("c"));
        locks.forget_if_unchanged(LockUser::Connection(1), "k", &lock("a"));
        assert_eq!(locks.get(LockUser::Connection(1), "k"), Some(lock("c")));
        for name in 0..3 * GENERATION_SIZE {
            locks.put(LockUser::Connection(3), &name.to_string(), lock("d"));
        }
        assert_eq!(locks.get(LockUser::Connection(2), "k"), None);
        let last = (3 * GENERATION_SIZE - 1).to_string();
        assert_eq!(locks.get(LockUser::Connection(3), &last), Some(lock("d")));
        locks.forget(LockUser::Connection(3), &last);
        assert_eq!(locks.get(LockUser::Connection(3), &last), None);
        let locks = locks.lock();
        let remembered = locks.young.len() + locks.old.len();
        assert!(remembered <= 2 * GENERATION_SIZE, "{remembered}");
    }
}
