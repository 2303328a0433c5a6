//! Locks without a guard.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use super::Redlock;
use crate::config::{Keep, LeaseTerms, check};
use crate::error::{ExtendError, LockError, ReleaseError, Released, SettingsError};
use crate::lease::{Coordinator, LockRequest, TokenKeys, TokenLabel, take};
use crate::monitoring::{Holder, LockState};
use crate::node::{Command, KeyReply, extend, extend_exactly, extend_of_value};
use crate::types::{Claim, FencingToken, Token, Ttl};

/// Longest value in bytes: it is part of every command.
const VALUE_BYTES_MAX: usize = 512;

/// How many node timeouts an answer may take.
const PATIENCE: u32 = 4;

/// How many node timeouts attempts may be in each other's way while nobody has the lock. One of them wins long
/// before.
const COLLISIONS_PATIENCE: u32 = 40;

/// A lock that belongs to whoever has its token, in any process. [`Redlock::token_lock`] makes one.
///
/// For work that goes on elsewhere: in the next step of a workflow, in another request, after a restart.
/// Store the name of the lock and the token. Nothing renews the lock, and nothing releases it when a process
/// ends: the lock stays taken for the time that was asked for, unless it is extended or released.
///
/// The lock is the same as the [mutex](Redlock::mutex) of this name, and excludes it.
///
/// # Examples
///
/// ```no_run
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// use std::time::Duration;
///
/// use redlock_quorum::Redlock;
///
/// let builder = Redlock::builder().nodes(["redis://10.0.0.1", "redis://10.0.0.2", "redis://10.0.0.3"]);
/// let redlock = builder.max_ttl(Duration::from_secs(600)).connect().await?;
/// let import = redlock.token_lock("import:7")?;
/// let taken = import.take("upload", Duration::from_secs(600)).await?;
/// // Store taken.token. Then, in another process:
/// import.extend(&taken.token, Duration::from_secs(600)).await?;
/// import.release(&taken.token).await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
#[must_use = "a lock does nothing until it is taken"]
pub struct TokenLock {
    coordinator: Arc<Coordinator>,
    claim: Claim,
}

/// What is known of a lock that was taken, to be stored.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Taking {
    /// Extends and releases the lock. The value that was given, a colon and 32 hexadecimal digits, which
    /// differ each time.
    pub token: String,
    /// As [`Guard::fencing_token`](crate::Guard::fencing_token).
    pub fencing_token: FencingToken,
}

impl Redlock {
    /// Makes a lock of this name that belongs to whoever has its token. The name follows the rules of
    /// [`mutex`](Redlock::mutex).
    ///
    /// # Errors
    ///
    /// [`SettingsError::Resource`] when the name breaks these rules.
    pub fn token_lock(&self, name: impl AsRef<str>) -> Result<TokenLock, SettingsError> {
        let claim = self.coordinator.settings().exclusive(name.as_ref())?;
        Ok(TokenLock {
            coordinator: Arc::clone(&self.coordinator),
            claim,
        })
    }
}

impl TokenLock {
    /// Takes the lock. A quorum of nodes keeps it for `ttl` **from the moment that this returns**: drift, and
    /// the time that the nodes took, are added. `ttl` is at most the client's `max_ttl`, which is 20 s by default.
    /// `value` may be any text of at most 512 bytes, which [`Holder::value`](crate::Holder::value) returns to others.
    ///
    /// Never waits for another holder. Attempts that are only in each other's way are repeated.
    ///
    /// # Errors
    ///
    /// - [`LockError::Contended`]: somebody holds the lock.
    /// - [`LockError::NoQuorum`], [`LockError::TooLate`]: too few nodes answered in time.
    /// - As [`Mutex::try_lock`](crate::Mutex::try_lock) otherwise.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe. When the future is dropped, every node that may have set the key is asked to remove it.
    pub async fn take(&self, value: &str, ttl: Duration) -> Result<Taking, LockError> {
        let settings = self.coordinator.settings();
        settings.check_runtime()?;
        if settings.values.only_looks {
            return Err(LockError::OnlyLooks);
        }
        check(
            "value of a lock",
            format_args!("{} bytes", value.len()),
            value.len() <= VALUE_BYTES_MAX,
            format_args!("at most {VALUE_BYTES_MAX} bytes"),
        )?;
        let request = self.request(value, ttl)?;
        self.coordinator.nodes.observed().await;
        let nodes = &self.coordinator.nodes;
        let began = nodes.now();
        let mut give_up = began + settings.node_timeout() * PATIENCE;
        let mut attempt = 0;
        loop {
            let error = match take(&self.coordinator, &request).await {
                Ok((token, fencing_token)) => {
                    return Ok(Taking {
                        token: token.as_str().to_owned(),
                        fencing_token,
                    });
                }
                Err(error) => error,
            };
            if error.is_contended() {
                match self.holder().await {
                    LockState::Held(_) | LockState::HeldByReaders(_) => return Err(error),
                    LockState::NotHeld => {
                        give_up = began + settings.node_timeout() * COLLISIONS_PATIENCE;
                    }
                    LockState::Unknown => {}
                }
            } else if !matches!(
                error,
                LockError::NoQuorum { .. } | LockError::TooLate { .. }
            ) {
                return Err(error);
            }
            if give_up <= nodes.now() {
                return Err(self.without_holder(error));
            }
            nodes.pause(attempt).await;
            attempt += 1;
        }
    }

    fn request<'a>(&'a self, value: &'a str, ttl: Duration) -> Result<LockRequest<'a>, LockError> {
        Ok(LockRequest {
            claim: &self.claim,
            terms: self.terms(ttl)?,
            keep: Keep {
                alive: false,
                max_hold: None,
            },
            retry: self.coordinator.settings().values.retry,
            max_wait: Duration::ZERO,
            label: TokenLabel::Value(value),
        })
    }

    /// Has a quorum keep the lock for `ttl` from the moment that this returns, or longer. Never shortens the
    /// time.
    ///
    /// # Errors
    ///
    /// - [`ExtendError::Lost`]: the token's time has passed, or the lock was released. Others may have held
    ///   it since.
    /// - [`ExtendError::NoQuorum`]: too few nodes answered in time; the former time stands.
    /// - [`ExtendError::Invalid`]: `ttl` is out of its bounds.
    ///
    /// # Cancel safety
    ///
    /// When the future is dropped, the former time stands. Nodes may have extended the key, which does no
    /// harm.
    pub async fn extend(&self, token: &str, ttl: Duration) -> Result<(), ExtendError> {
        self.last(Token::stored(token), ttl, extend).await
    }

    /// As [`extend`](Self::extend), but the lock ends when `ttl` is over, even if it would last longer. For
    /// work that is to run at most once in a period. Do not extend the lock afterwards: a node that was late
    /// may end it by this earlier time.
    ///
    /// # Errors
    ///
    /// As [`extend`](Self::extend).
    ///
    /// # Cancel safety
    ///
    /// When the future is dropped, the lock may end at either time.
    pub async fn shorten(&self, token: &str, ttl: Duration) -> Result<(), ExtendError> {
        self.last(Token::stored(token), ttl, extend_exactly).await
    }

    /// As [`shorten`](Self::shorten), for whoever knows the value with which the lock was
    /// [taken](Self::take) and not the token. Answers [`ExtendError::Lost`] as well if the lock would last
    /// longer on most nodes: then ask for the [`holder`](Self::holder), and use its token.
    ///
    /// # Errors
    ///
    /// As [`extend`](Self::extend).
    ///
    /// # Cancel safety
    ///
    /// When the future is dropped, the lock may end at either time.
    pub async fn extend_of_value(&self, value: &str, ttl: Duration) -> Result<(), ExtendError> {
        self.last(Token::any_of(value), ttl, extend_of_value).await
    }

    async fn last(
        &self,
        token: Token,
        ttl: Duration,
        how: fn(&Claim, &Token, Ttl) -> Command<KeyReply>,
    ) -> Result<(), ExtendError> {
        self.coordinator.settings().check_runtime()?;
        let terms = self.terms(ttl)?;
        self.coordinator.nodes.observed().await;
        self.keys(token).extend(terms, how).await
    }

    /// Releases the lock, if the token still has it: [`Released::InTime`].
    ///
    /// # Errors
    ///
    /// [`ReleaseError::Unconfirmed`] when too few nodes answered. The release continues in the background.
    ///
    /// # Cancel safety
    ///
    /// When the future is dropped, the release continues in the background.
    pub async fn release(&self, token: &str) -> Result<Released, ReleaseError> {
        self.coordinator.nodes.connected().await;
        let keys = self.keys(Token::stored(token));
        self.coordinator.nodes.with_timers(keys.release()).await
    }

    /// As [`release`](Self::release), for whoever knows the value with which the lock was
    /// [taken](Self::take) and not the token. If another lock was taken with the same value, that is released.
    ///
    /// # Errors
    ///
    /// - [`ReleaseError::Unconfirmed`]: as for [`release`](Self::release).
    /// - [`ReleaseError::UnknownToken`]: no node that answered has such a lock, and too few answered. Release it again.
    ///
    /// # Cancel safety
    ///
    /// When the future is dropped, some nodes may have released the lock.
    pub async fn release_of_value(&self, value: &str) -> Result<Released, ReleaseError> {
        self.coordinator.nodes.connected().await;
        let keys = self.keys(Token::any_of(value));
        let released = keys.release_of_value();
        self.coordinator.nodes.with_timers(released).await
    }

    fn keys(&self, token: Token) -> TokenKeys<'_> {
        TokenKeys {
            coordinator: &self.coordinator,
            claim: &self.claim,
            token,
        }
    }

    /// Who holds the lock, as soon as enough nodes have said so. [`Redlock::inspect`] asks all nodes, and for
    /// more.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe; nothing is changed.
    pub async fn holder(&self) -> LockState {
        self.coordinator.nodes.observed().await;
        let limit = self.coordinator.settings().node_timeout() * PATIENCE;
        let holder = self.coordinator.nodes.holder(self.claim.clone(), limit);
        self.coordinator.nodes.with_timers(holder).await
    }

    /// For how long a holder may count on the lock: what is left on the nodes, less what [`take`](Self::take)
    /// has added. `None` for a lock that does not expire.
    #[must_use]
    pub fn left_of(&self, holder: &Holder) -> Option<Duration> {
        let settings = self.coordinator.settings();
        let remaining = Ttl::from_duration(holder.remaining()?);
        let certain = settings.values.drift.validity(remaining);
        Some(certain.saturating_sub(settings.node_timeout()))
    }

    /// The error of attempts that were denied although nobody is known to hold the lock.
    fn without_holder(&self, error: LockError) -> LockError {
        let LockError::Contended {
            resource, votes, ..
        } = error
        else {
            return error;
        };
        LockError::NoQuorum {
            resource,
            needed: self.coordinator.settings().quorum.needed(),
            votes,
        }
    }

    /// The terms of a lease that lasts for `ttl` after the nodes have answered.
    fn terms(&self, ttl: Duration) -> Result<LeaseTerms, SettingsError> {
        let settings = self.coordinator.settings();
        let asked = settings.lease_terms(ttl, Some(Duration::ZERO))?;
        let min_validity = asked.ttl.as_duration();
        let lasts = min_validity + settings.node_timeout();
        Ok(LeaseTerms {
            ttl: settings.values.drift.ttl_for(lasts),
            min_validity,
        })
    }
}

impl fmt::Debug for TokenLock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TokenLock")
            .field("resource", &self.claim.name())
            .finish_non_exhaustive()
    }
}
