//! One interface to the kinds of locks that `redlock run` can acquire.

use std::time::Duration;

use redlock_console::Failure;
use redlock_quorum::{
    Guard, LockError, Multi, Mutex, Permit, Redlock, RwLock, Semaphore, SettingsError,
};

/// The kind of lock that the command line asks for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LockKind {
    /// An exclusive lock on all the given keys, acquired all or nothing.
    Exclusive,
    /// A read lock on one key.
    Shared,
    /// One slot of a semaphore with this many slots.
    Slots(usize),
}

impl LockKind {
    pub(crate) fn of(shared: bool, slots: Option<usize>, keys: &[String]) -> Result<Self, Failure> {
        match (shared, slots, keys) {
            (false, None, _) => Ok(Self::Exclusive),
            (true, _, [_]) => Ok(Self::Shared),
            (false, Some(slots), [_]) => Ok(Self::Slots(slots)),
            (true, _, _) => Err(Failure::Usage(
                "--shared takes one KEY; several keys can only be locked exclusively",
            )),
            (false, Some(_), _) => Err(Failure::Usage("--slots takes one KEY")),
        }
    }
}

/// The library's lock handle for the requested kind of lock.
#[derive(Clone)]
pub(crate) enum LockHandle {
    One(Mutex),
    Several(Multi),
    Reader(RwLock),
    Slot(Semaphore),
}

/// An acquired lock, with its slot number if it is a semaphore permit.
pub(crate) struct AcquiredLock {
    pub(crate) guard: Guard,
    pub(crate) slot: Option<usize>,
}

impl LockHandle {
    pub(crate) fn new(
        redlock: &Redlock,
        kind: LockKind,
        keys: &[String],
        ttl: Duration,
    ) -> Result<Self, SettingsError> {
        Ok(match (kind, keys) {
            (LockKind::Shared, [key]) => Self::Reader(redlock.rwlock(key)?.ttl(ttl)),
            (LockKind::Slots(slots), [key]) => Self::Slot(redlock.semaphore(key, slots)?.ttl(ttl)),
            (LockKind::Exclusive, [key]) => Self::One(redlock.mutex(key)?.ttl(ttl)),
            (LockKind::Exclusive | LockKind::Shared | LockKind::Slots(_), keys) => {
                Self::Several(redlock.multi(keys)?.ttl(ttl))
            }
        })
    }

    pub(crate) async fn lock(&self, max_wait: Duration) -> Result<AcquiredLock, LockError> {
        match self.clone() {
            Self::One(mutex) => mutex.max_wait(max_wait).lock().await.map(AcquiredLock::of),
            Self::Several(multi) => multi.max_wait(max_wait).lock().await.map(AcquiredLock::of),
            Self::Reader(lock) => lock.max_wait(max_wait).read().await.map(AcquiredLock::of),
            Self::Slot(semaphore) => {
                let semaphore = semaphore.max_wait(max_wait);
                semaphore.acquire().await.map(AcquiredLock::of_permit)
            }
        }
    }

    /// Acquires the lock without waiting.
    pub(crate) async fn try_lock(&self) -> Result<AcquiredLock, LockError> {
        match self {
            Self::One(mutex) => mutex.try_lock().await.map(AcquiredLock::of),
            Self::Several(multi) => multi.try_lock().await.map(AcquiredLock::of),
            Self::Reader(lock) => lock.try_read().await.map(AcquiredLock::of),
            Self::Slot(semaphore) => semaphore.try_acquire().await.map(AcquiredLock::of_permit),
        }
    }
}

impl AcquiredLock {
    fn of(guard: Guard) -> Self {
        Self { guard, slot: None }
    }

    fn of_permit(permit: Permit) -> Self {
        Self {
            slot: Some(permit.slot()),
            guard: permit.into(),
        }
    }
}
