//! The lock implementations and configurations that are compared, called *sides*.
//!
//! A *cycle* acquires a lock and releases it. Every side except [`Side::Redlock`] has one
//! connection per node.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use clap::ValueEnum;
use redlock_quorum::{Fencing, OptionalExt as _, Redlock, RedlockBuilder};
use rslock::{LockError, LockManager};

use crate::Error;
use crate::baseline::replay::Replay;
use crate::baseline::{Baseline, client};

/// The TTL of every lock, far longer than any measured time, so that nothing expires.
pub(crate) const TTL: Duration = Duration::from_secs(10);

/// The number of permits of each semaphore.
pub(crate) const PERMITS: usize = 5;

/// What a side repeats.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Call {
    /// [`Locker::cycle`].
    Cycle,
    /// [`Locker::refused_try`].
    RefusedTry,
}

/// An implementation or configuration that is measured. The variants before `Baseline` are this
/// library, and replays of its commands.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, ValueEnum)]
pub enum Side {
    /// A mutex with all defaults: every guard is on.
    Ours,
    /// The same commands, sent with redis-rs.
    Replay,
    /// Without fencing tokens, which the other sides do not have.
    NoFencing,
    /// The same commands, sent with redis-rs.
    ReplayNoFencing,
    /// Without the restart guard.
    NoRestartGuard,
    /// Without the clock guard.
    NoClockGuard,
    /// Without renewals.
    NoKeepAlive,
    /// Without fencing tokens, restart guard, clock guard and renewals.
    Bare,
    /// A lock of two resources at once.
    TwoResources,
    /// The same commands, sent with redis-rs.
    ReplayTwoResources,
    /// A read lock.
    Reader,
    /// The same commands, sent with redis-rs.
    ReplayReader,
    /// A permit of a semaphore.
    Permit,
    /// The same commands, sent with redis-rs.
    ReplayPermit,
    /// The bare commands of Redlock, sent with redis-rs.
    Baseline,
    /// The crate `rslock` with its default retries and timeouts.
    Rslock,
    /// The crate `redlock`, version 2, with its defaults. It blocks, and connects to every node for
    /// each command.
    Redlock,
}

/// The sides of this library that have a replay, each with that replay.
pub const REPLAYS: [(Side, Side); 5] = [
    (Side::Ours, Side::Replay),
    (Side::NoFencing, Side::ReplayNoFencing),
    (Side::TwoResources, Side::ReplayTwoResources),
    (Side::Reader, Side::ReplayReader),
    (Side::Permit, Side::ReplayPermit),
];

impl Side {
    /// Returns the colour of this side in a chart, and its label in the legend. Colour-blind readers
    /// can tell the colours apart.
    #[must_use]
    pub fn chart_style(self) -> (&'static str, &'static str) {
        if self == Self::Ours {
            ("#0072b2", "redlock-quorum")
        } else if self == Self::NoFencing {
            ("#56b4e9", "redlock-quorum without fencing")
        } else if self == Self::Baseline {
            ("#000000", "baseline: the bare commands")
        } else if self == Self::Rslock {
            ("#d55e00", "the crate rslock")
        } else {
            ("#cc79a7", "the crate redlock 2")
        }
    }

    /// Connects this side to the nodes. Only the redlock-quorum sides use `builder`.
    ///
    /// # Errors
    ///
    /// Fails if a node cannot be used.
    pub async fn connect(self, urls: &[String], builder: RedlockBuilder) -> Result<Locker, Error> {
        let builder = match self {
            Self::Baseline => return Ok(Locker::Baseline(Baseline::connect(urls).await?)),
            Self::Replay => return replay(urls, Replay::Mutex).await,
            Self::ReplayNoFencing => return replay(urls, Replay::MutexWithoutFencing).await,
            Self::ReplayTwoResources => return replay(urls, Replay::TwoResources).await,
            Self::ReplayReader => return replay(urls, Replay::Reader).await,
            Self::ReplayPermit => return replay(urls, Replay::Permit).await,
            Self::Rslock => {
                let clients: Result<_, _> = urls.iter().map(|url| client(url)).collect();
                return Ok(Locker::Rslock(LockManager::from_clients(clients?)));
            }
            Self::Redlock => {
                let manager = redlock::RedLock::new(urls.to_vec());
                return Ok(Locker::Redlock(Arc::new(manager)));
            }
            Self::Ours | Self::TwoResources | Self::Reader | Self::Permit => builder,
            Self::NoFencing => builder.fencing(Fencing::Off),
            Self::NoRestartGuard => builder.dangerous_no_restart_guard(),
            Self::NoClockGuard => builder.dangerous_no_clock_guard(),
            Self::NoKeepAlive => builder.keep_alive(false),
            Self::Bare => builder
                .fencing(Fencing::Off)
                .dangerous_no_restart_guard()
                .dangerous_no_clock_guard()
                .keep_alive(false),
        };
        let redlock = builder.nodes(urls).connect().await?;
        match redlock.nodes().iter().find_map(|node| node.failure()) {
            Some(failure) => Err(failure.to_string().into()),
            None => Ok(Locker::Ours(redlock, self)),
        }
    }
}

async fn replay(urls: &[String], replay: Replay) -> Result<Locker, Error> {
    Ok(Locker::Replay(Baseline::connect(urls).await?, replay))
}

impl fmt::Display for Side {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Ours => "redlock-quorum",
            Self::NoFencing => "without fencing",
            Self::NoRestartGuard => "without restart guard",
            Self::NoClockGuard => "without clock guard",
            Self::NoKeepAlive => "without renewals",
            Self::Bare => "without all four",
            Self::TwoResources => "two resources",
            Self::Reader => "read lock",
            Self::Permit => "semaphore permit",
            Self::Baseline => "baseline",
            Self::Replay => "replay",
            Self::ReplayNoFencing => "replay without fencing",
            Self::ReplayTwoResources => "replay of two resources",
            Self::ReplayReader => "replay of a read lock",
            Self::ReplayPermit => "replay of a permit",
            Self::Rslock => "rslock",
            Self::Redlock => "redlock 2",
        })
    }
}

/// A connected client of one side, ready to run lock-and-release cycles.
#[derive(Clone)]
pub enum Locker {
    /// A redlock-quorum client, and the side that it was configured for.
    Ours(Redlock, Side),
    /// The minimal baseline on redis-rs.
    Baseline(Baseline),
    /// The baseline's connections, and the kind of lock whose commands they replay.
    Replay(Baseline, Replay),
    /// A client of the `rslock` crate.
    Rslock(LockManager),
    /// A client of the `redlock` crate.
    Redlock(Arc<redlock::RedLock>),
}

impl Locker {
    /// Acquires and releases the uncontended lock `name`.
    ///
    /// # Errors
    ///
    /// Fails if the lock cannot be acquired or released.
    pub async fn cycle(&self, name: &str) -> Result<(), Error> {
        match self {
            Self::Ours(redlock, side) => cycle_of_ours(redlock, *side, name).await,
            Self::Baseline(baseline) => baseline.cycle(name).await,
            Self::Replay(baseline, replay) => replay.cycle(baseline, name).await,
            Self::Rslock(manager) => {
                let lock = manager.lock(name.as_bytes(), TTL).await?;
                manager.unlock(&lock).await;
                Ok(())
            }
            Self::Redlock(manager) => {
                let manager = Arc::clone(manager);
                let name = name.to_owned();
                let cycle = move || {
                    let ttl = usize::try_from(TTL.as_millis())?;
                    let lock = manager.lock(name.as_bytes(), ttl)?;
                    manager.unlock(&lock.ok_or("redlock missed a quorum")?);
                    Ok(())
                };
                tokio::task::spawn_blocking(cycle).await?
            }
        }
    }

    /// Makes one try for the mutex `name`, which another owner holds.
    ///
    /// # Errors
    ///
    /// Fails unless the try is refused.
    pub async fn refused_try(&self, name: &str) -> Result<(), Error> {
        let is_refused = match self {
            Self::Ours(redlock, _) => redlock.try_lock(name).await.optional()?.is_none(),
            Self::Baseline(baseline) => baseline.is_refused(name).await?,
            Self::Rslock(manager) => {
                let mut manager = manager.clone();
                manager.set_retry(1, Duration::ZERO);
                let tried = manager.lock(name.as_bytes(), TTL).await;
                matches!(tried, Err(LockError::Unavailable))
            }
            Self::Replay(..) | Self::Redlock(_) => return Err("this side has no try".into()),
        };
        if !is_refused {
            return Err("a try for a held lock was not refused".into());
        }
        Ok(())
    }
}

async fn cycle_of_ours(redlock: &Redlock, side: Side, name: &str) -> Result<(), Error> {
    let guard = if side == Side::TwoResources {
        let names = [name, &format!("{name}:also")];
        redlock.multi(names)?.ttl(TTL).lock().await?
    } else if side == Side::Reader {
        redlock.rwlock(name)?.ttl(TTL).read().await?
    } else if side == Side::Permit {
        let semaphore = redlock.semaphore(name, PERMITS)?.ttl(TTL);
        semaphore.acquire().await?.into()
    } else {
        redlock.mutex(name)?.ttl(TTL).lock().await?
    };
    guard.release().await?;
    Ok(())
}
