//! The last lock of each name that a connection took or read, so that a `DEL` that comes late does not end the
//! next holder's lock.
//!
//! A program reads a key, finds its own value, and deletes the key. If the lock expires in between and
//! somebody else takes it, the program deletes the other's lock. So a `DEL` removes what is there, except once
//! after the last lock of that name that its connection took or read has expired unreleased. Threads that share a pool
//! delete by any connection: what their host has taken is theirs all the same.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Instant;

/// How many entries are kept at least; twice as many at most, which is some 20 MB. A lock has one for its connection
/// and one for its host, until it is released. A late `DEL` for an older lock ends the next holder's lock, as on one
/// Redis.
const REMEMBERED: usize = 50_000;

/// A lock that a connection took or read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LastLock {
    pub(crate) token: String,
    /// Until when the lock lasts unless somebody releases it.
    pub(crate) until: Instant,
}

/// Whose last lock it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Whose {
    /// By its number.
    Connection(u64),
    Host(IpAddr),
}

/// With the name of a lock.
type Place = (Whose, String);

/// The last locks of all connections.
#[derive(Debug, Default)]
pub(crate) struct LastLocks(Mutex<Generations>);

#[derive(Debug, Default)]
struct Generations {
    young: HashMap<Place, LastLock>,
    old: HashMap<Place, LastLock>,
}

impl LastLocks {
    pub(crate) fn put(&self, whose: Whose, name: &str, lock: LastLock) {
        let mut locks = self.lock();
        if locks.young.len() == REMEMBERED {
            locks.old = std::mem::take(&mut locks.young);
        }
        locks.young.insert((whose, name.to_owned()), lock);
    }

    pub(crate) fn get(&self, whose: Whose, name: &str) -> Option<LastLock> {
        let locks = self.lock();
        let place = (whose, name.to_owned());
        let lock = locks.young.get(&place).or_else(|| locks.old.get(&place));
        lock.cloned()
    }

    pub(crate) fn forget(&self, whose: Whose, name: &str) {
        let mut locks = self.lock();
        let place = (whose, name.to_owned());
        locks.young.remove(&place);
        locks.old.remove(&place);
    }

    /// Forgets a lock, unless a later one has taken its place.
    pub(crate) fn forget_ended(&self, whose: Whose, name: &str, ended: &LastLock) {
        let Generations { young, old } = &mut *self.lock();
        let place = (whose, name.to_owned());
        for locks in [young, old] {
            if locks.get(&place) == Some(ended) {
                locks.remove(&place);
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, Generations> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests;
