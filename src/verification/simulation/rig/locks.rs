//! The kinds of locks that simulated clients acquire. To add a primitive, add a variant of
//! [`LockKind`] and its operations here. The oracle distinguishes kinds only by how many holders
//! they allow.

use std::sync::LazyLock;
use std::time::Duration;

use crate::Redlock;
use crate::Retry;
use crate::error::{LockError, ReleaseError, Released};
use crate::lock::{Guard, WriteGuard};
use crate::types::Resource;
use crate::verification::simulation::RESOURCES;

/// The number of permits of each semaphore.
const PERMITS: usize = 2;

/// All keys that can exist on a node while a lock is held.
pub(crate) static LOCK_KEYS: LazyLock<Vec<String>> = LazyLock::new(|| {
    let keys = RESOURCES.iter().flat_map(|name| {
        let plain = Resource::named(name);
        let slots = plain.to_semaphore(0..PERMITS);
        let slots: Vec<_> = slots.slot_keys().collect();
        slots.into_iter().chain([plain.key().to_owned()])
    });
    keys.collect()
});

/// The locking primitive, which determines what is locked and who may share it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LockKind {
    Mutex,
    /// One lock on all resources at once.
    Multi,
    Reader,
    Writer,
    Permit,
    Leader,
}

impl LockKind {
    pub(crate) const ALL: [Self; 6] = [
        Self::Mutex,
        Self::Multi,
        Self::Reader,
        Self::Writer,
        Self::Permit,
        Self::Leader,
    ];

    /// Returns the oracle's names for the resources that this kind of lock claims. A semaphore is a
    /// different resource than the mutex with the same name.
    pub(crate) fn claimed_resources(self, resource: &str) -> Vec<String> {
        match self {
            Self::Mutex | Self::Reader | Self::Writer | Self::Leader => vec![resource.to_owned()],
            Self::Multi => RESOURCES.map(str::to_owned).into(),
            Self::Permit => vec![format!("a permit of {resource}")],
        }
    }

    /// A waiter of this kind must get the lock while the resource has fewer holders than this.
    pub(crate) fn guaranteed_capacity(self) -> usize {
        match self {
            Self::Mutex | Self::Multi | Self::Reader | Self::Writer | Self::Leader => 1,
            Self::Permit => PERMITS,
        }
    }

    /// Returns how many holders the resource may have at once, including a holder of this kind.
    pub(crate) fn holders_max(self) -> usize {
        if self == Self::Reader {
            usize::MAX
        } else {
            self.guaranteed_capacity()
        }
    }

    pub(crate) fn is_exclusive(self) -> bool {
        self.holders_max() == 1
    }
}

/// The options with which a lock is acquired.
#[derive(Clone, Copy, Debug)]
pub(crate) struct AcquireOptions {
    pub(crate) max_wait: Duration,
    pub(crate) ttl: Duration,
    pub(crate) keep_alive: bool,
    pub(crate) retry: Retry,
    pub(crate) max_hold: Option<Duration>,
    /// Whether to make a single attempt instead of waiting.
    pub(crate) is_single_attempt: bool,
}

/// Acquires a lock on `resource`, or on all resources for [`LockKind::Multi`].
pub(crate) async fn acquire(
    redlock: &Redlock,
    kind: LockKind,
    resource: &str,
    terms: AcquireOptions,
) -> Result<HeldLock, LockError> {
    macro_rules! take {
        ($lock:expr, $take:ident, $try_take:ident) => {{
            let mut lock = $lock
                .expect("good names")
                .max_wait(terms.max_wait)
                .ttl(terms.ttl)
                .keep_alive(terms.keep_alive)
                .retry(terms.retry);
            if let Some(max_hold) = terms.max_hold {
                lock = lock.max_hold(max_hold);
            }
            if terms.is_single_attempt {
                lock.$try_take().await
            } else {
                lock.$take().await
            }
        }};
    }
    Ok(match kind {
        LockKind::Mutex => HeldLock::Guard(take!(redlock.mutex(resource), lock, try_lock)?),
        LockKind::Multi => HeldLock::Guard(take!(redlock.multi(RESOURCES), lock, try_lock)?),
        LockKind::Reader => HeldLock::Guard(take!(redlock.rwlock(resource), read, try_read)?),
        LockKind::Writer => HeldLock::Writer(take!(redlock.rwlock(resource), write, try_write)?),
        LockKind::Permit => {
            let semaphore = redlock.semaphore(resource, PERMITS);
            HeldLock::Guard(take!(semaphore, acquire, try_acquire)?.into())
        }
        // An election has no single-attempt variant: a candidate always waits.
        LockKind::Leader => {
            let election = redlock.election(resource);
            HeldLock::Guard(take!(election, campaign, campaign)?.into())
        }
    })
}

/// The guard of a held lock of any kind.
pub(crate) enum HeldLock {
    Guard(Guard),
    /// A write lock, which can be downgraded to a read lock.
    Writer(WriteGuard),
}

impl HeldLock {
    pub(crate) fn guard(&self) -> &Guard {
        match self {
            Self::Guard(guard) => guard,
            Self::Writer(guard) => guard,
        }
    }

    /// Downgrades a write lock to a read lock. Any other lock is returned unchanged.
    pub(crate) async fn downgrade(self) -> Self {
        match self {
            Self::Guard(guard) => Self::Guard(guard),
            Self::Writer(guard) => Self::Guard(guard.downgrade().await),
        }
    }

    pub(crate) async fn release(self) -> Result<Released, ReleaseError> {
        match self {
            Self::Guard(guard) => guard.release().await,
            Self::Writer(guard) => guard.release().await,
        }
    }
}
