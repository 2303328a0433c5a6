//! The ways in which a holder wins a lock and keeps it.

use std::sync::Arc;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use super::{HOUR, SECOND, Site};
use crate::{ExtendError, Guard, LockState, Redlock, TickOutcome};

/// The TTL of the locks that are renewed or extended.
const TTL: Duration = Duration::from_secs(10);
const EXTENSION_INTERVAL: Duration = Duration::from_secs(3);
/// The value of all token locks.
const VALUE: &str = "holder";

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Keeping {
    Renewed,
    /// A renewed guard whose TTL outlasts all failures.
    RenewedLong,
    /// A guard without automatic renewal, which its holder extends.
    Extended,
    /// A guard that is neither renewed nor extended, and whose TTL outlasts all failures.
    Unextended,
    Left,
    /// The claim of a periodic job's tick.
    Tick,
    /// A token lock that its holder extends with the token.
    ByToken,
    ByValue,
    /// A token lock that another client extends with the token.
    ByAnotherClient,
}

impl Keeping {
    pub(super) const ALL: [Self; 9] = [
        Self::Renewed,
        Self::RenewedLong,
        Self::Extended,
        Self::Unextended,
        Self::Left,
        Self::Tick,
        Self::ByToken,
        Self::ByValue,
        Self::ByAnotherClient,
    ];
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Win {
    Alone,
    /// A rival's simultaneous attempt gets all nodes beyond a bare quorum, and then rolls back.
    InCollision,
    /// The first node has just returned from its failure. In quarantine, it takes the key, but its
    /// grant does not count.
    AfterReturn,
}

pub(super) struct Holder {
    pub(super) keeping: Keeping,
    pub(super) win: Win,
    pub(super) name: String,
    state: Held,
}

enum Held {
    /// A guard, and the task that extends it or only keeps it.
    Guard(Arc<Guard>, JoinHandle<()>),
    Left,
    Tick(SystemTime),
    /// A token, and the task that extends it. The task ends if the lock is lost.
    Token(String, JoinHandle<()>),
}

impl Holder {
    pub(super) async fn acquire(site: &Site, keeping: Keeping, win: Win) -> Self {
        let name = format!("{keeping:?} {win:?}");
        let now = site.client.coordinator.nodes.env.wall_micros();
        let tick = UNIX_EPOCH + Duration::from_millis(now / 1000);
        let key = match keeping {
            Keeping::Tick => claim_name(&name, tick),
            Keeping::Renewed
            | Keeping::RenewedLong
            | Keeping::Extended
            | Keeping::Unextended
            | Keeping::Left
            | Keeping::ByToken
            | Keeping::ByValue
            | Keeping::ByAnotherClient => name.clone(),
        };
        let rival = async {
            if win == Win::InCollision {
                let lost = site.other.mutex(&key).unwrap().try_lock().await;
                assert!(lost.is_err_and(|error| error.is_contended()), "{key}");
            }
        };
        let (state, ()) = tokio::join!(biased; Held::acquire(site, keeping, &name, tick), rival);
        Self {
            keeping,
            win,
            name,
            state,
        }
    }

    /// Checks that the holder still has the lock, and that the other client does not get it.
    pub(super) async fn check(&self, site: &Site) -> Result<(), String> {
        match &self.state {
            Held::Guard(guard, _) => guard.check().map_err(|loss| loss.to_string())?,
            Held::Token(_, extending) if extending.is_finished() => return Err("lost".to_owned()),
            Held::Token(..) | Held::Left => {}
            Held::Tick(tick) => {
                let run = timeout(SECOND * 2, run_tick(&site.other, &self.name, *tick)).await;
                return match run {
                    Ok(TickOutcome::AlreadyClaimed) => Ok(()),
                    Ok(TickOutcome::Ran(())) => Err("the tick ran twice".to_owned()),
                    Err(_) => Err("the tick has no confirmed claim".to_owned()),
                };
            }
        }
        match site.other.token_lock(&self.name).unwrap().holder().await {
            LockState::Held(_) => Ok(()),
            state @ (LockState::HeldByReaders(_) | LockState::NotHeld | LockState::Unknown) => {
                Err(format!("{state:?}"))
            }
        }
    }

    /// Releases or breaks the lock. Returns its key.
    pub(super) async fn end(self, site: &Site) -> String {
        let lock = site.client.token_lock(&self.name).unwrap();
        match self.state {
            // The last reference to the guard is dropped with the task.
            Held::Guard(_, extending) => extending.abort(),
            Held::Left => drop(site.client.dangerous_break(&self.name).await.unwrap()),
            Held::Tick(tick) => {
                let claim = claim_name(&self.name, tick);
                site.client.dangerous_break(&claim).await.unwrap();
                return claim;
            }
            Held::Token(token, extending) => {
                extending.abort();
                let _ = if self.keeping == Keeping::ByValue {
                    lock.release_of_value(VALUE).await.unwrap()
                } else {
                    lock.release(&token).await.unwrap()
                };
            }
        }
        self.name
    }
}

impl Held {
    async fn acquire(site: &Site, keeping: Keeping, name: &str, tick: SystemTime) -> Self {
        let mutex = site.client.mutex(name).unwrap().ttl(TTL);
        match keeping {
            Keeping::Renewed => {
                let guard = mutex.try_lock().await.unwrap();
                Self::Guard(Arc::new(guard), tokio::spawn(async {}))
            }
            Keeping::RenewedLong | Keeping::Unextended => {
                let mutex = mutex.ttl(HOUR).keep_alive(keeping == Keeping::RenewedLong);
                let guard = mutex.try_lock().await.unwrap();
                Self::Guard(Arc::new(guard), tokio::spawn(async {}))
            }
            Keeping::Extended => {
                let guard = Arc::new(mutex.keep_alive(false).try_lock().await.unwrap());
                let extending = tokio::spawn(extend_guard(Arc::clone(&guard)));
                Self::Guard(guard, extending)
            }
            Keeping::Left => {
                mutex.try_lock().await.unwrap().leave(HOUR).await.unwrap();
                Self::Left
            }
            Keeping::Tick => {
                assert_eq!(
                    run_tick(&site.client, name, tick).await,
                    TickOutcome::Ran(())
                );
                Self::Tick(tick)
            }
            Keeping::ByToken | Keeping::ByValue | Keeping::ByAnotherClient => {
                let lock = site.client.token_lock(name).unwrap();
                let token = lock.take(VALUE, TTL).await.unwrap().token;
                let extender = if keeping == Keeping::ByAnotherClient {
                    site.other.clone()
                } else {
                    site.client.clone()
                };
                let extending =
                    extend_token_lock(extender, keeping, name.to_owned(), token.clone());
                // A contended token lock has a bare quorum until its first extension.
                sleep(site.restore_time()).await;
                Self::Token(token, tokio::spawn(extending))
            }
        }
    }
}

async fn extend_guard(guard: Arc<Guard>) {
    loop {
        sleep(EXTENSION_INTERVAL).await;
        let _ = guard.extend(TTL).await;
    }
}

/// Extends a token lock until it is lost, or until it has expired between two extensions.
async fn extend_token_lock(client: Redlock, keeping: Keeping, name: String, token: String) {
    let lock = client.token_lock(name).unwrap();
    let extend_once = async || loop {
        let extended = if keeping == Keeping::ByValue {
            lock.extend_of_value(VALUE, TTL).await
        } else {
            lock.extend(&token, TTL).await
        };
        match extended {
            Err(ExtendError::NoQuorum { .. }) => sleep(SECOND).await,
            decided => return decided,
        }
    };
    while let Ok(Ok(())) = timeout(TTL - EXTENSION_INTERVAL, extend_once()).await {
        sleep(EXTENSION_INTERVAL).await;
    }
}

async fn run_tick(client: &Redlock, name: &str, tick: SystemTime) -> TickOutcome<()> {
    let job = client.periodic_job(name).unwrap().max_lateness(HOUR);
    let run = job.run_once(tick, async |_, _| Ok::<_, !>(()));
    run.await.unwrap()
}

fn claim_name(job: &str, tick: SystemTime) -> String {
    let tick = tick.duration_since(UNIX_EPOCH).unwrap();
    format!("{job}:{}", tick.as_millis())
}
