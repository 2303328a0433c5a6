//! What the calls of a day do, and how they end.

use std::error::Error;
use std::time::{Duration, UNIX_EPOCH};

use rand::RngExt as _;
use rand::rngs::StdRng;
use tokio::time::sleep;

use super::day::MILLISECOND;
use crate::types::Env as _;
use crate::verification::simulation::rig::locks::LockKind;
use crate::verification::simulation::rig::open_load::{Call, SECOND, Service};
use crate::verification::simulation::rig::placement::names_queued_on;
use crate::{ExtendError, Guard, LockError, Released, TickOutcome, TokenLock};

/// A lock that stays held all day. It sorts before the callers' locks, so it is waited for first.
pub(super) const HELD: &str = "held";
/// A TTL that ends before the client's own stall timeout.
const SHORT_TTL: Duration = Duration::from_secs(3);

#[derive(Clone, Copy, Debug)]
pub(super) enum Work {
    /// Takes a lock of its own. Only the calls for [`LockKind::Multi`] share their names.
    Lock(LockKind, Wait),
    /// Takes the mutex that all calls share.
    OneMutex(Wait),
    /// Takes a read lock on that mutex.
    OneReader(Wait),
    /// Takes that mutex together with this one.
    With(&'static str, Wait),
    /// Takes only this mutex.
    Only(&'static str, Wait),
    /// Takes a permit of the semaphore that all calls share, which has this many.
    OneSemaphore(usize, Wait),
    /// Takes one of this many mutexes.
    AnyMutex(usize, Wait),
    /// Takes one of this many mutexes together with the next.
    AnyPair(usize, Wait),
    /// Takes one of two permits, of one of this many semaphores.
    AnySemaphore(usize, Wait),
    /// Takes a token lock, as `redlock serve` does, and then uses it in this way.
    Token(TokenUse),
    /// Holds a lock with [`SHORT_TTL`] for a second, and extends it to this many seconds.
    Extend(u32),
    /// Holds a lock with a TTL of this many seconds for half a second, and leaves it.
    Leave(u32),
    /// Runs one tick of a periodic job.
    Job,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum Wait {
    Try,
    /// Half a second.
    Short,
    Millis(u32),
    Default,
}

#[derive(Clone, Copy, Debug)]
pub(super) enum TokenUse {
    Keep,
    ExtendAndRelease,
    Shorten,
    ShortenTooLate,
    ReleaseTooLate,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Ending {
    Served,
    Contended,
    Outage,
    /// The call got its lock, and has lost it.
    Lost,
}

impl Work {
    /// Returns the names that each of `count` calls locks. Where the queues lie changes the figures, so
    /// that does not depend on the seed: the first is on the first node, and the others follow in turn.
    pub(super) fn draw_names(
        self,
        service: &Service,
        count: usize,
        random: &mut StdRng,
    ) -> Vec<Vec<String>> {
        let (kind, names, width) = match self {
            Self::OneMutex(_) | Self::OneReader(_) | Self::With(..) | Self::Only(..) => {
                (LockKind::Mutex, 1, 1)
            }
            Self::OneSemaphore(..) => (LockKind::Permit, 1, 1),
            Self::AnyMutex(names, _) => (LockKind::Mutex, names, 1),
            Self::AnyPair(names, _) => (LockKind::Mutex, names, 2),
            Self::AnySemaphore(names, _) => (LockKind::Permit, names, 1),
            Self::Lock(..) | Self::Token(_) | Self::Extend(_) | Self::Leave(_) | Self::Job => {
                let group: u32 = random.random();
                return (0..count)
                    .map(|it| vec![format!("call:{group}:{it}")])
                    .collect();
            }
        };
        let nodes = service.fleet.network.address_count();
        let name = |index| names_queued_on(service, index % nodes, kind).nth(index / nodes);
        let names: Vec<_> = (0..names).map(|index| name(index).unwrap()).collect();
        let draw = |_| {
            let first = random.random_range(0..names.len());
            let from_first = names.iter().cycle().skip(first);
            from_first.take(width).cloned().collect()
        };
        (0..count).map(draw).collect()
    }

    pub(super) async fn run(
        self,
        service: &Service,
        client: usize,
        names: &[String],
        hold: Duration,
    ) -> Ending {
        let ending = self.try_run(service, client, names, hold).await;
        ending.unwrap_or_else(|error| {
            if error.downcast_ref().is_some_and(LockError::is_contended) {
                Ending::Contended
            } else if let Some(ExtendError::Lost { .. }) = error.downcast_ref() {
                Ending::Lost
            } else {
                Ending::Outage
            }
        })
    }

    async fn try_run(
        self,
        service: &Service,
        client: usize,
        names: &[String],
        hold: Duration,
    ) -> Result<Ending, Box<dyn Error>> {
        let name = &*names[0];
        let client = &service.clients[client];
        let redlock = &client.redlock;
        let (lock, wait) = match self {
            Self::OneMutex(wait) | Self::AnyMutex(_, wait) => (redlock.lock(name), wait),
            Self::OneReader(wait) => (redlock.lock_shared(name), wait),
            Self::With(other, wait) => (redlock.lock_all([other, name]), wait),
            Self::Only(other, wait) => (redlock.lock(other), wait),
            Self::OneSemaphore(permits, wait) => (redlock.permit(name, permits), wait),
            Self::AnySemaphore(_, wait) => (redlock.permit(name, 2), wait),
            Self::AnyPair(_, wait) => (redlock.lock_all(names), wait),
            Self::Lock(kind, wait) => {
                let call = Call::new(kind).with_max_wait(wait.max_wait());
                let _lock = service.acquire(call).await?;
                sleep(hold).await;
                return Ok(Ending::Served);
            }
            Self::Token(usage) => return usage.run(&redlock.token_lock(name)?).await,
            Self::Extend(ttl) => {
                let guard = redlock.lock(name).ttl(SHORT_TTL).keep_alive(false).await?;
                sleep(SECOND).await;
                return Ok(extend_until_lost(&guard, SECOND * ttl).await);
            }
            Self::Leave(ttl) => {
                let guard = redlock.lock(name).ttl(SECOND * ttl).await?;
                sleep(SECOND / 2).await;
                guard.leave(SECOND * 60).await?;
                return Ok(Ending::Served);
            }
            Self::Job => {
                let now = client.process.env.wall_micros();
                let tick = UNIX_EPOCH + Duration::from_secs(now / 1_000_000);
                let job = redlock.periodic_job(name)?;
                let run = job.run_once(tick, async |_, _| Ok::<_, !>(()));
                if run.await? != TickOutcome::Ran(()) {
                    return Err("the only replica has skipped the tick".into());
                }
                return Ok(Ending::Served);
            }
        };
        let guard = lock.max_wait(wait.max_wait()).await?;
        sleep(hold).await;
        Ok(served_if(guard.is_valid()))
    }
}

impl TokenUse {
    async fn run(self, lock: &TokenLock) -> Result<Ending, Box<dyn Error>> {
        let token = lock.take("", SHORT_TTL).await?.token;
        match self {
            Self::Keep => return Ok(Ending::Served),
            Self::ExtendAndRelease => lock.extend(&token, SECOND * 10).await?,
            Self::Shorten => lock.shorten(&token, SECOND).await?,
            Self::ShortenTooLate => {
                sleep(SHORT_TTL + SECOND).await;
                lock.shorten(&token, SECOND * 20).await?;
            }
            Self::ReleaseTooLate => sleep(SHORT_TTL + SECOND).await,
        }
        Ok(served_if(lock.release(&token).await? == Released::InTime))
    }
}

async fn extend_until_lost(guard: &Guard, ttl: Duration) -> Ending {
    while guard.extend(ttl).await.is_err() {
        if !guard.is_valid() {
            return Ending::Lost;
        }
        sleep(MILLISECOND * 50).await;
    }
    Ending::Served
}

fn served_if(has_kept_lock: bool) -> Ending {
    if has_kept_lock {
        Ending::Served
    } else {
        Ending::Lost
    }
}

impl Wait {
    fn max_wait(self) -> Duration {
        match self {
            Self::Try => Duration::ZERO,
            Self::Short => SECOND / 2,
            Self::Millis(millis) => MILLISECOND * millis,
            Self::Default => SECOND * 35,
        }
    }
}
