//! Elections: one leader among many candidates, and everybody can ask who it is.

use std::sync::Arc;
use std::time::Duration;

use super::Guard;
use super::guard::is_a_guard;
use super::leader::{LeaderState, LeaderWatch};
use super::options::{Locking, lock_settings};
use super::run::until_lost;
use crate::config::{Fencing, check};
use crate::error::{LockError, SettingsError};
use crate::lease::Coordinator;
use crate::types::FencingToken;

/// Longest value of a leader in bytes: it is part of the leader's token, and so of each of its commands.
const VALUE_BYTES_MAX: usize = 256;

/// The pause of a candidate after a failure that a mere waiter would report.
const CAMPAIGN_AGAIN: Duration = Duration::from_secs(1);

/// One leader among many candidates. [`Redlock::election`](crate::Redlock::election) makes one; cheap to make
/// and to clone.
///
/// To others, the leadership is the lock of this name: a [`Mutex`](crate::Mutex) of the name excludes all
/// leaders. The [fencing token](Guard::fencing_token) of a leader is its **term**, which is larger than every
/// earlier term. The term and the leader's own [value](Election::value) are part of its key on the nodes, so
/// both are there as long as the leader's lease, and no longer.
///
/// A candidate waits without a limit unless [`max_wait`](Election::max_wait) says otherwise.
#[derive(Clone)]
#[must_use = "an election does nothing until somebody campaigns"]
pub struct Election {
    locking: Locking,
}

lock_settings!(Election);

impl Election {
    pub(crate) fn new(coordinator: Arc<Coordinator>, name: &str) -> Result<Self, SettingsError> {
        let settings = coordinator.settings();
        let has_terms = settings.values.fencing == Fencing::On;
        let bound = "true for an election, whose terms are tokens";
        check("fencing", has_terms, has_terms, bound)?;
        let claim = settings.exclusive(name)?;
        let owner = Arc::clone(&settings.owner);
        let mut locking = Locking::new(coordinator, claim);
        locking.leads_as = Some(owner);
        locking.max_wait = Duration::MAX;
        Ok(Self { locking })
    }

    /// What the leader says of itself, such as its address: at most 256 bytes of any text. Without it, the
    /// value is the client's [`owner`](crate::RedlockBuilder::owner) label. [`campaign`](Election::campaign)
    /// returns [`LockError::Invalid`] for a longer value.
    pub fn value(mut self, value: impl AsRef<str>) -> Self {
        self.locking.leads_as = Some(value.as_ref().into());
        self
    }

    /// Waits until this candidate leads.
    ///
    /// # Errors
    ///
    /// As [`Mutex::lock`](crate::Mutex::lock). But until `max_wait` is over, a candidate goes on while too few nodes
    /// vote, and while this machine's clock is wrong, which is logged once.
    ///
    /// # Cancel safety
    ///
    /// As [`Mutex::lock`](crate::Mutex::lock).
    pub async fn campaign(&self) -> Result<Leadership, LockError> {
        self.check_value()?;
        let nodes = &self.locking.coordinator.nodes;
        let until = nodes.now() + self.locking.max_wait;
        let mut locking = self.locking.clone();
        let mut is_warned = false;
        loop {
            match locking.lock().await {
                // The retry strategy gives up after some attempts, or a clock was stepped: a candidate goes
                // on.
                Err(
                    error @ (LockError::Contended { .. }
                    | LockError::NoQuorum { .. }
                    | LockError::TooLate { .. }
                    | LockError::ClockSkew { .. }),
                ) if nodes.now() < until => {
                    if let LockError::ClockSkew { .. } = error
                        && !std::mem::replace(&mut is_warned, true)
                    {
                        tracing::warn!(%error, "this candidate cannot lead");
                    }
                    let left = nodes.now().until(until);
                    tokio::time::sleep(CAMPAIGN_AGAIN.min(left)).await;
                }
                Err(LockError::Timeout { last, .. }) => {
                    let max_wait = self.locking.max_wait;
                    return Err(LockError::Timeout { max_wait, last });
                }
                result => return Ok(Leadership { guard: result? }),
            }
            locking.max_wait = nodes.now().until(until);
        }
    }

    /// Makes one attempt to lead; never waits for another leader.
    ///
    /// # Errors
    ///
    /// As [`Mutex::try_lock`](crate::Mutex::try_lock).
    ///
    /// # Cancel safety
    ///
    /// As [`Mutex::try_lock`](crate::Mutex::try_lock).
    pub async fn try_campaign(&self) -> Result<Leadership, LockError> {
        self.check_value()?;
        Ok(Leadership {
            guard: self.locking.try_lock().await?,
        })
    }

    fn check_value(&self) -> Result<(), SettingsError> {
        let value = self.locking.leads_as.as_ref();
        let bytes = value.map_or(0, |value| value.len());
        check(
            "value of a leader",
            format_args!("{bytes} bytes"),
            bytes <= VALUE_BYTES_MAX,
            format_args!("at most {VALUE_BYTES_MAX} bytes"),
        )
    }

    /// Campaigns and runs `body` while this candidate leads. When the leadership is lost, `body` is dropped
    /// at the await that it has reached, and the candidate campaigns again and calls a clone of `body`. When
    /// `body` returns a value, the candidate steps down and the value is returned. If the leadership was lost by then,
    /// `body` is called again: its work must be safe to repeat.
    ///
    /// An async closure can be cloned if what it captures can; without `move`, it captures references. A
    /// future that is spawned could not use an `AsyncFnMut`.
    ///
    /// # Errors
    ///
    /// As [`campaign`](Self::campaign); a loss is no error. After
    /// [`Redlock::shutdown`](crate::Redlock::shutdown) the error is [`LockError::ShutDown`].
    ///
    /// # Cancel safety
    ///
    /// When the future is dropped, `body` is dropped, and the candidate steps down in the background.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn send_report(_: u64, _: i64) -> std::io::Result<()> { Ok(()) }
    /// # async fn example(redlock: redlock_quorum::Redlock) -> Result<(), Box<dyn std::error::Error>> {
    /// let election = redlock.election("reports")?.value("10.0.0.7:8080");
    /// election
    ///     .lead(async |leadership| -> std::io::Result<()> {
    ///         let mut number = 0; // in here, because it begins anew with each leadership
    ///         loop {
    ///             number += 1;
    ///             send_report(number, leadership.fence()).await?;
    ///         }
    ///     })
    ///     .await??; // the error of the election, and that of the work
    /// # Ok(())
    /// # }
    /// ```
    pub async fn lead<T, F>(&self, body: F) -> Result<T, LockError>
    where
        F: AsyncFnOnce(&Leadership) -> T + Clone,
    {
        loop {
            let leadership = self.campaign().await?;
            // A loss is logged where the lease ends.
            if let Ok(value) = until_lost(&leadership, body.clone()(&leadership)).await
                && Guard::from(leadership).end().await.is_ok()
            {
                return Ok(value);
            }
        }
    }

    /// Asks the nodes who leads. Returns as soon as enough nodes have replied, so a slow node is
    /// awaited only if the answer depends on it. The answer may be outdated when it arrives, and a
    /// candidate that has a quorum of keys but has not begun to lead counts as well.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe; nothing is changed.
    pub async fn leader(&self) -> LeaderState {
        let nodes = &self.locking.coordinator.nodes;
        let claim = self.locking.claim.clone();
        let mut state = LeaderState::Unknown;
        let reading = nodes.inspect_until(claim, |seen| {
            state = LeaderState::of(seen.holders(), seen.silent(), seen.values());
            state != LeaderState::Unknown
        });
        reading.await;
        state
    }

    /// Whether the client can ask nobody any more, because its runtime has ended.
    pub(super) fn has_ended(&self) -> bool {
        self.locking.coordinator.nodes.have_ended()
    }

    /// Watches who leads.
    ///
    /// # Examples
    ///
    /// ```no_run
    /// # async fn example(redlock: redlock_quorum::Redlock) -> Result<(), Box<dyn std::error::Error>> {
    /// let mut watch = redlock.election("reports")?.watch();
    /// loop {
    ///     match watch.changed().await {
    ///         Some(leader) => println!("{} leads in term {}", leader.value(), leader.term()),
    ///         None => println!("nobody leads"),
    ///     }
    /// }
    /// # }
    /// ```
    #[must_use]
    pub fn watch(&self) -> LeaderWatch {
        LeaderWatch::new(self.clone())
    }
}

/// The leadership, while it lasts: a [`Guard`] with its term.
#[must_use = "the leader steps down when its leadership is dropped"]
pub struct Leadership {
    guard: Guard,
}

impl Leadership {
    /// The term: the [fencing token](Guard::fencing_token).
    #[must_use]
    pub fn term(&self) -> FencingToken {
        self.guard.fencing_token()
    }
}

is_a_guard!(Leadership);
