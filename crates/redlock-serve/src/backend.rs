//! Execution of lock commands on the quorum of nodes.

mod unknown_holder;

use std::sync::Arc;
use std::time::{Duration, Instant};

use percent_encoding::{AsciiSet, CONTROLS, percent_decode_str, percent_encode};
use redlock_quorum::{
    ExtendError, Holder, LockError, LockState, Redlock, ReleaseError, Released, TokenLock,
};

use crate::coalesce::{AttemptOutcome, AttemptQueues, QueueTicket};
use crate::commands::Client;
use crate::error_replies::Refusal;
use crate::log_limit::warn_rate_limited;
use crate::stale_delete_guard::{LastLock, LastLocks, LockUser};
use crate::transaction::{
    Change, HeldLock, LockDraft, LockIdentity, SetCondition, SetOptions, refuse_overwrite,
    split_command,
};
use crate::unconfirmed_releases::UnconfirmedReleases;
use redlock_resp::{Reply, Request};

/// The maximum number of tries for one command. A command is retried if another client changes the
/// lock after the command has read it.
const TRIES_MAX: usize = 16;

/// The minimum TTL of a lock on the nodes. A shorter TTL is raised to this one instead of being
/// refused. A client may request a tiny TTL when it keeps a lock until a fixed time, and that time
/// has almost come.
const MIN_TTL: Duration = Duration::from_millis(10);

/// The bytes that are percent-encoded when a value is stored, in addition to non-ASCII bytes. `%`
/// is included so that different values never have the same encoding.
const PERCENT_ENCODED_BYTES: &AsciiSet = &CONTROLS.add(b'%');

/// The lock backend that all connections share: the quorum client, and the server's own state about
/// locks.
#[derive(Debug)]
pub(crate) struct LockBackend {
    redlock: Redlock,
    /// The longest TTL that a client may request. A lock that is requested without a TTL gets this
    /// one.
    max_ttl: Duration,
    /// Timeout for an operation on the nodes.
    timeout: Duration,
    last_locks: LastLocks,
    attempt_queues: Arc<AttemptQueues>,
    pub(crate) unconfirmed: UnconfirmedReleases,
}

/// A handle to one lock, for the duration of one command.
pub(crate) struct LockHandle {
    client: Client,
    name: String,
    lock: TokenLock,
    ticket: QueueTicket,
}

impl LockBackend {
    pub(crate) fn new(redlock: Redlock, max_ttl: Duration, timeout: Duration) -> Self {
        Self {
            redlock,
            max_ttl,
            timeout,
            last_locks: LastLocks::default(),
            attempt_queues: Arc::default(),
            unconfirmed: UnconfirmedReleases::default(),
        }
    }
}

impl LockHandle {
    /// Creates the handle through which a command of `client` acts on the lock `name`.
    ///
    /// # Errors
    ///
    /// `name` is not a valid lock name.
    pub(crate) fn new(client: &Client, name: &[u8]) -> Result<Self, Refusal> {
        let name = std::str::from_utf8(name).map_err(|_| {
            Refusal::UnsupportedOnQuorum("the name of a lock must be UTF-8".to_owned())
        })?;
        let locks = &client.server.backend;
        let lock = locks.redlock.token_lock(name);
        Ok(Self {
            client: client.clone(),
            name: name.to_owned(),
            lock: lock.map_err(|error| Refusal::UnsupportedOnQuorum(error.to_string()))?,
            ticket: locks.attempt_queues.join(name, now()),
        })
    }

    fn backend(&self) -> &LockBackend {
        &self.client.server.backend
    }

    /// Returns the last lock of this name that the connection acquired or read.
    fn connection_last_lock(&self) -> Option<LastLock> {
        let user = LockUser::Connection(self.client.connection_id);
        self.backend().last_locks.get(user, &self.name)
    }

    fn set_connection_last_lock(&self, lock: LastLock) {
        let user = LockUser::Connection(self.client.connection_id);
        self.backend().last_locks.put(user, &self.name, lock);
    }

    fn forget_connection_last_lock(&self) {
        let user = LockUser::Connection(self.client.connection_id);
        self.backend().last_locks.forget(user, &self.name);
    }

    /// Whether a client on this connection's host acquired the lock with `token` through this
    /// server.
    fn was_acquired_by_this_host(&self, token: &str) -> bool {
        self.host_last_lock()
            .is_some_and(|last| last.token == token)
    }

    fn host_last_lock(&self) -> Option<LastLock> {
        let user = LockUser::Host(self.client.host);
        self.backend().last_locks.get(user, &self.name)
    }

    fn new_draft<'a>(&'a self, found: Option<&'a HeldLock>) -> LockDraft<'a> {
        LockDraft::new(self.name.as_bytes(), found, self.backend().max_ttl)
    }

    /// Runs a single command outside a script or transaction. A command that deletes the lock or
    /// sets its TTL may arrive after the sender's own lock has expired. `stale_delete_guard.rs`
    /// describes when such a command leaves the next holder's lock alone.
    ///
    /// # Errors
    ///
    /// As [`run_transaction`](Self::run_transaction).
    pub(crate) async fn run_command(&self, request: &Request) -> Result<Reply, Refusal> {
        let (command, arguments) = split_command(request);
        let max_ttl = self.backend().max_ttl;
        // A guess at the lock's state, which is tried before the state is read.
        let mut guess = None;
        // The reply to send if the sender's lock has expired and the command is therefore skipped.
        let mut stale_reply = None;
        match command {
            "GET" | "MGET" | "GETRANGE" => {
                let found = self.read_holder().await?;
                self.remember_as_last_lock(found.as_ref());
                return self.new_draft(found.as_ref()).run_command(request);
            }
            "SET" if arguments.len() > 1 => {
                let options = SetOptions::parse(&arguments[2..])?;
                match options.only_if {
                    None => return Err(refuse_overwrite()),
                    Some(SetCondition::Held) => stale_reply = Some(Reply::Nil),
                    Some(SetCondition::Free) => {
                        let ttl = options.ttl.unwrap_or(max_ttl);
                        let is_taken = self
                            .try_acquire(&arguments[1], ttl, self.ticket.arrived_at)
                            .await?;
                        return Ok(if is_taken { Reply::ok() } else { Reply::Nil });
                    }
                    Some(SetCondition::ValueEquals(value)) => {
                        guess = Some(HeldLock::with_value(&value));
                    }
                }
            }
            "MSET" | "SETEX" | "PSETEX" if arguments.len() > 1 => return Err(refuse_overwrite()),
            "SETNX" | "MSETNX" if arguments.len() == 2 => {
                let is_taken = self
                    .try_acquire(&arguments[1], max_ttl, self.ticket.arrived_at)
                    .await?;
                return Ok(Reply::Int(is_taken.into()));
            }
            "DEL" | "UNLINK" | "EXPIRE" | "PEXPIRE" | "EXPIREAT" | "PEXPIREAT" | "PERSIST" => {
                stale_reply = Some(Reply::Int(0));
            }
            "DELIFEQ" | "DELEX" => {
                guess = arguments.last().map(|value| HeldLock::with_value(value));
            }
            _ => {}
        }
        if let Some(stale_reply) = stale_reply
            && let Some(LastLock {
                token,
                expires_at: until,
            }) = self.connection_last_lock()
        {
            let left = until.saturating_duration_since(now());
            let is_delete = matches!(command, "DEL" | "UNLINK");
            if left.is_zero() {
                let is_own = |held: &HeldLock| match &held.owner {
                    LockIdentity::Token(found) => {
                        *found == token || self.was_acquired_by_this_host(found)
                    }
                    LockIdentity::ByValue | LockIdentity::Foreign => false,
                };
                let state = self.query_holder().await?;
                if state == LockState::Unknown {
                    return self
                        .run_without_known_holder(is_own, |draft| draft.run_command(request))
                        .await;
                }
                let found = self.held_lock_from_state(state)?;
                let own = found.as_ref().filter(|held| is_own(held));
                if found.is_some() && own.is_none() {
                    warn_rate_limited(
                        "late",
                        format_args!(
                            "{command} of {:?} was not carried out: this client's lock has expired, \
                             and another host has acquired the lock since",
                            self.name
                        ),
                    );
                }
                // Try once, and only on the lock that was read: a new holder may acquire it after
                // the read.
                let changed = self.try_transaction(own, now(), |draft| draft.run_command(request));
                let changed = changed.await?;
                if is_delete {
                    self.forget_connection_last_lock();
                }
                return Ok(changed.unwrap_or(stale_reply));
            }
            // Guess that the connection's last lock is still held. A guess for a TTL change omits
            // the remaining time, because other connections may have extended the lock.
            guess = Some(if is_delete {
                held_lock_from_token(&token, Some(left))
            } else {
                HeldLock::with_value(&value_from_token(&token))
            });
        }
        self.run_transaction(&[guess], |draft| draft.run_command(request))
            .await
    }

    /// Validates a command by running it against a free lock, without contacting the nodes.
    ///
    /// # Errors
    ///
    /// The reason why the command would be refused.
    pub(crate) fn validate_command(&self, request: &Request) -> Result<(), Refusal> {
        let mut draft = self.new_draft(None);
        draft.run_command(request)?;
        match draft.into_change()? {
            Change::Acquire { ttl, .. } | Change::SetTtl(ttl) => self.validate_ttl(ttl).map(drop),
            Change::Nothing | Change::Delete => Ok(()),
        }
    }

    /// Runs commands on a local copy (draft) of the lock, and then applies their change on the
    /// nodes. The change takes effect only if the lock is still in the state that the commands saw.
    /// The states in `guesses` are tried first: a correct guess saves a read from the nodes.
    ///
    /// # Errors
    ///
    /// A command was refused, or too few nodes replied. Nothing was changed, except that a release
    /// or a new TTL may still take effect.
    pub(crate) async fn run_transaction(
        &self,
        guesses: &[Option<HeldLock>],
        run: impl Fn(&mut LockDraft<'_>) -> Result<Reply, Refusal>,
    ) -> Result<Reply, Refusal> {
        for found in guesses {
            let mut draft = self.new_draft(found.as_ref());
            let reply = run(&mut draft);
            if !draft.depends_on_ttl()
                && let (Ok(reply), Ok(change)) = (reply, draft.into_change())
                && change != Change::Nothing
                && self
                    .apply_change(change, found.as_ref(), self.ticket.arrived_at)
                    .await?
            {
                return Ok(reply);
            }
        }
        for _ in 0..TRIES_MAX {
            let started_at = now();
            let state = self.query_holder().await?;
            if state == LockState::Unknown {
                return self.run_without_known_holder(|_| true, run).await;
            }
            let found = self.held_lock_from_state(state)?;
            if let Some(reply) = self
                .try_transaction(found.as_ref(), started_at, &run)
                .await?
            {
                return Ok(reply);
            }
        }
        Err(Refusal::Outage(
            "the lock's holder kept changing while the command ran".to_owned(),
        ))
    }

    /// Makes one try of [`run_transaction`](Self::run_transaction), assuming that the lock is in
    /// the state `found`. `started_at` is when the read of that state began. Returns `None` if the
    /// lock has left that state.
    async fn try_transaction(
        &self,
        found: Option<&HeldLock>,
        started_at: Instant,
        run: impl Fn(&mut LockDraft<'_>) -> Result<Reply, Refusal>,
    ) -> Result<Option<Reply>, Refusal> {
        let mut draft = self.new_draft(found);
        let reply = run(&mut draft);
        let change = draft.into_change()?;
        let reply = reply?;
        let is_done = self.apply_change(change, found, started_at).await?;
        Ok(is_done.then_some(reply))
    }

    /// Runs the commands of a `MULTI` block. If the lock differs from its `watched` state, changes
    /// nothing and returns a nil array.
    ///
    /// # Errors
    ///
    /// As [`run_transaction`](Self::run_transaction).
    pub(crate) async fn exec_multi(
        &self,
        requests: &[Request],
        watched: Option<&Option<HeldLock>>,
    ) -> Result<Reply, Refusal> {
        let run = |draft: &mut LockDraft<'_>| {
            let replies = requests.iter().map(|request| draft.run_command(request));
            replies.collect::<Result<_, _>>().map(Reply::Array)
        };
        let Some(watched) = watched else {
            return self.run_transaction(&[None], run).await;
        };
        let watched = watched.as_ref();
        let mut draft = self.new_draft(watched);
        let reply = run(&mut draft);
        let change = draft.into_change()?;
        let is_same = if change == Change::Nothing {
            // Compare only the owner and the value, because the TTL may have changed.
            let found = self.read_holder().await?;
            let identity = |held: &HeldLock| (held.owner.clone(), held.value.clone());
            found.as_ref().map(identity) == watched.map(identity)
        } else {
            self.apply_change(change, watched, self.ticket.arrived_at)
                .await?
        };
        if is_same { reply } else { Ok(Reply::NilArray) }
    }

    /// Applies a change on the nodes, provided that the lock is in the expected state `found`. That
    /// state was either read or guessed. Returns `false` if the lock turns out to be in another
    /// state. That finding may come from an earlier attempt to acquire the lock, but is never older
    /// than `since`.
    async fn apply_change(
        &self,
        change: Change,
        found: Option<&HeldLock>,
        since: Instant,
    ) -> Result<bool, Refusal> {
        match (change, found) {
            (Change::Nothing, _) => Ok(true),
            (Change::Acquire { value, ttl }, _) => self.try_acquire(&value, ttl, since).await,
            (Change::SetTtl(ttl), Some(held)) => self.extend(held, ttl).await,
            (Change::Delete, Some(held)) => self.release(held).await,
            (Change::SetTtl(_) | Change::Delete, None) => Ok(false),
        }
    }

    async fn extend(&self, held: &HeldLock, ttl: Duration) -> Result<bool, Refusal> {
        let ttl = self.validate_ttl(ttl)?;
        let lock = &self.lock;
        let extending = async {
            match &held.owner {
                LockIdentity::Token(token) if held.remaining.is_some_and(|left| ttl < left) => {
                    lock.shorten(token, ttl).await.map(|()| true)
                }
                LockIdentity::Token(token) => lock.extend(token, ttl).await.map(|()| true),
                LockIdentity::ByValue => {
                    let value = encode_value(&held.value);
                    lock.extend_of_value(&value, ttl).await.map(|()| true)
                }
                LockIdentity::Foreign => Ok(false),
            }
        };
        match self.with_timeout(extending).await? {
            Ok(is_ours) => {
                self.update_last_lock_expiry(held, ttl);
                Ok(is_ours)
            }
            Err(ExtendError::Lost { .. }) => self.check_not_rolled_back(held).await.map(|()| false),
            Err(ExtendError::NoQuorum { votes, .. }) => Err(Refusal::Outage(format!(
                "too few nodes answered to extend {:?} ({votes})",
                self.name
            ))),
            Err(error) => Err(Refusal::UnsupportedOnQuorum(error.to_string())),
        }
    }

    /// Fails if the nodes still show the token of `held`, although they have just refused to extend
    /// it. That happens if too many of them do not count for this lock.
    async fn check_not_rolled_back(&self, held: &HeldLock) -> Result<(), Refusal> {
        if let LockIdentity::Token(_) = held.owner
            && let Ok(Some(found)) = self.read_holder().await
            && found.owner == held.owner
        {
            return Err(Refusal::Outage(format!(
                "the TTL of {:?} cannot be changed, because too many nodes have loaded older data \
                 since the lock was acquired: release it, and acquire it again",
                self.name
            )));
        }
        Ok(())
    }

    /// Records the new expiry after a TTL change. Without this, a `DEL` after the old expiry would
    /// be mistaken for a late one. Does nothing unless `held` is the lock that this connection last
    /// acquired or read.
    fn update_last_lock_expiry(&self, held: &HeldLock, ttl: Duration) {
        if let Some(LastLock { token, .. }) = self.connection_last_lock()
            && value_from_token(&token) == held.value
        {
            let until = now() + ttl;
            self.set_connection_last_lock(LastLock {
                token,
                expires_at: until,
            });
        }
    }

    async fn release(&self, held: &HeldLock) -> Result<bool, Refusal> {
        if held.owner == LockIdentity::Foreign {
            return Ok(false);
        }
        // Look up the lock that is remembered for this host before releasing. After the release,
        // another thread on that host may acquire the lock and replace the entry.
        let host_last_lock = self.host_last_lock();
        let releasing =
            release_by_token_or_value(self.lock.clone(), held.clone(), self.connection_last_lock());
        let mut releasing = Box::pin(releasing);
        let released = match self.with_timeout(&mut releasing).await {
            Ok(released) => released.map_err(|error| Refusal::Outage(error.to_string())),
            Err(outage) => {
                // The release continues in the background until the nodes have replied.
                tokio::spawn(releasing);
                Err(outage)
            }
        };
        let released =
            released.inspect_err(|_| self.backend().unconfirmed.add(&self.name, now()))?;
        self.backend().unconfirmed.handle_quorum_reply(now());
        let is_released = released == Released::InTime;
        if is_released {
            self.ticket.queue.record_release(now());
            self.forget_connection_last_lock();
            if let Some(ended) = host_last_lock {
                let host = LockUser::Host(self.client.host);
                self.backend()
                    .last_locks
                    .forget_if_unchanged(host, &self.name, &ended);
            }
        }
        Ok(is_released)
    }

    /// Whether the connection has acquired or read the lock, and has not released it since.
    pub(crate) fn has_connection_last_lock(&self) -> bool {
        self.connection_last_lock().is_some()
    }

    /// Awaits an operation on the nodes, and turns a timeout into an outage error.
    async fn with_timeout<T>(&self, operation: impl Future<Output = T>) -> Result<T, Refusal> {
        let timeout = self.backend().timeout;
        let answer = tokio::time::timeout(timeout, operation).await;
        answer.map_err(|_| {
            Refusal::Outage(format!(
                "too few nodes answered for {:?} within {timeout:?}: run `redlock doctor` for \
                 details",
                self.name
            ))
        })
    }

    /// Tries to acquire the lock, and returns whether that succeeded. If another attempt found the
    /// lock held after `since`, returns `false` without contacting the nodes. That shortcut is not
    /// taken if a client of this server has released the lock in the meantime.
    async fn try_acquire(
        &self,
        value: &[u8],
        ttl: Duration,
        since: Instant,
    ) -> Result<bool, Refusal> {
        let ttl = self.validate_ttl(ttl)?;
        let attempts = &self.ticket.queue;
        let mut last_outcome = attempts.last_outcome.lock().await;
        if let Some(outcome) = &*last_outcome
            && since <= outcome.at
            && !attempts.is_released_since(outcome.at)
        {
            return outcome.held_or_outage.clone().map(|()| false);
        }
        let started_at = now();
        let value = encode_value(value);
        let taken = self.with_timeout(self.lock.take(&value, ttl)).await;
        let found = |at, is_held| {
            Some(AttemptOutcome {
                at,
                held_or_outage: is_held,
            })
        };
        let outage = match taken {
            Ok(Ok(acquired)) => {
                let now = now();
                let lock = LastLock {
                    token: acquired.token,
                    expires_at: now + ttl,
                };
                let host = LockUser::Host(self.client.host);
                self.backend()
                    .last_locks
                    .put(host, &self.name, lock.clone());
                self.set_connection_last_lock(lock);
                self.backend().unconfirmed.handle_quorum_reply(now);
                *last_outcome = found(now, Ok(()));
                return Ok(true);
            }
            Ok(Err(error)) if error.is_contended() => {
                *last_outcome = found(started_at, Ok(()));
                return Ok(false);
            }
            Ok(Err(error @ (LockError::NoQuorum { .. } | LockError::TooLate { .. }))) => {
                Refusal::Outage(error.to_string())
            }
            Ok(Err(error)) => return Err(Refusal::UnsupportedOnQuorum(error.to_string())),
            // An attempt is also retried for as long as keys without a holder deny it.
            Err(_) => Refusal::Outage(format!(
                "no quorum for {:?} within {:?}. Either too few nodes answered, and the lock may \
                 be held: run `redlock doctor` for details. Or all nodes work, and leftover keys of \
                 earlier locks block this name: `redlock inspect` shows them, and `redlock break` \
                 removes them",
                self.name,
                self.backend().timeout
            )),
        };
        *last_outcome = found(now(), Err(outage.clone()));
        // A hung node may still set the key later, so track the lock as not confirmed released.
        self.backend().unconfirmed.add(&self.name, now());
        Err(outage)
    }

    /// Reads the lock's current holder from the nodes; `None` if the lock is free.
    ///
    /// # Errors
    ///
    /// The result depends on nodes that do not reply.
    pub(crate) async fn read_holder(&self) -> Result<Option<HeldLock>, Refusal> {
        self.held_lock_from_state(self.query_holder().await?)
    }

    async fn query_holder(&self) -> Result<LockState, Refusal> {
        self.with_timeout(self.lock.holder()).await
    }

    fn held_lock_from_state(&self, state: LockState) -> Result<Option<HeldLock>, Refusal> {
        match state {
            LockState::NotHeld => Ok(None),
            LockState::Held(holder) => Ok(Some(self.held_lock_from_holder(&holder))),
            LockState::HeldByReaders(readers) => {
                Ok(readers.first().map(|one| self.held_lock_from_holder(one)))
            }
            LockState::Unknown | _ => Err(self.unknown_holder_refusal()),
        }
    }

    fn unknown_holder_refusal(&self) -> Refusal {
        Refusal::Outage(format!(
            "the holder of {:?} is unknown, because too few nodes answered: run `redlock doctor` \
             for details",
            self.name
        ))
    }

    fn held_lock_from_holder(&self, holder: &Holder) -> HeldLock {
        let left = self.lock.left_of(holder);
        let stored = holder.token().unwrap_or(holder.owner());
        if holder.value().is_some() {
            return held_lock_from_token(stored, left);
        }
        HeldLock {
            // Report the whole stored token as the value, including its random part, so that no
            // client of this server mistakes this foreign lock for its own.
            value: stored.as_bytes().to_vec(),
            remaining: left,
            owner: LockIdentity::Foreign,
        }
    }

    /// Remembers the lock that the connection has just read, so that a `DEL` after its expiry can
    /// be recognized as late. Does nothing if the lock's token is unknown.
    fn remember_as_last_lock(&self, found: Option<&HeldLock>) {
        if let Some(held) = found
            && let LockIdentity::Token(token) = &held.owner
        {
            let lock = LastLock {
                token: token.clone(),
                expires_at: now() + held.remaining.unwrap_or_default(),
            };
            self.set_connection_last_lock(lock);
        }
    }

    /// Validates a requested TTL against the maximum, and raises it to the minimum if it is
    /// shorter.
    fn validate_ttl(&self, ttl: Duration) -> Result<Duration, Refusal> {
        let max_ttl = self.backend().max_ttl;
        if ttl <= max_ttl {
            return Ok(ttl.max(MIN_TTL));
        }
        Err(Refusal::UnsupportedOnQuorum(format!(
            "the requested TTL of {ttl:?} exceeds the limit of {max_ttl:?}: request a shorter TTL \
             and extend the lock, or raise --max-ttl of `redlock serve`"
        )))
    }
}

/// Releases a lock by its token if the token is known, and otherwise by its value.
///
/// The token comes from `held`. Failing that, it comes from `last`, the connection's most recent
/// lock, if both have the same value. A release by token is preferred: it needs a single command,
/// which is retried until every node has replied. A release by value needs a second command.
async fn release_by_token_or_value(
    lock: TokenLock,
    held: HeldLock,
    last: Option<LastLock>,
) -> Result<Released, ReleaseError> {
    if let LockIdentity::Token(token) = &held.owner {
        return lock.release(token).await;
    }
    if let Some(LastLock { token, .. }) = last
        && value_from_token(&token) == held.value
        && lock.release(&token).await? == Released::InTime
    {
        return Ok(Released::InTime);
    }
    lock.release_of_value(&encode_value(&held.value)).await
}

/// Returns the state of a lock that was acquired through `redlock serve` with this token.
fn held_lock_from_token(token: &str, left: Option<Duration>) -> HeldLock {
    HeldLock {
        value: value_from_token(token),
        remaining: left,
        owner: LockIdentity::Token(token.to_owned()),
    }
}

fn encode_value(value: &[u8]) -> String {
    percent_encode(value, PERCENT_ENCODED_BYTES).to_string()
}

/// Extracts from a token the value that the client sent when it acquired the lock.
fn value_from_token(token: &str) -> Vec<u8> {
    percent_decode_str(token.rsplit_once(':').map_or(token, |(value, _)| value)).collect()
}

#[expect(
    clippy::disallowed_methods,
    reason = "the times of commands; the other files get them as arguments"
)]
pub(crate) fn now() -> Instant {
    Instant::now()
}

#[cfg(test)]
mod tests;
