//! The basic types that all modules share: names, tokens and times.

mod bit_set;
mod claim;
mod credentials;
mod ended_label;
mod guard_settings;
mod leader_label;
mod lock_value;
mod log_muting;
mod resource;
#[cfg(feature = "serde")]
pub(crate) mod serialize;
pub(crate) mod sync;
mod wait_messages;
mod watched;

use std::fmt;
use std::ops::Add;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use futures::future::BoxFuture;

pub(crate) use bit_set::{BitSet, NodeSet};
pub(crate) use claim::{Claim, KEYS_MAX, KeySet};
pub use credentials::Login;
pub(crate) use ended_label::EndedLabel;
pub use guard_settings::QuarantineCause;
pub(crate) use guard_settings::{Eviction, GuardMode, NewNodeAssumption};
pub(crate) use leader_label::{LeaderLabel, format_leader_label};
pub(crate) use lock_value::LockValue;
pub(crate) use log_muting::{is_thread_muted, log, mute_thread};
pub(crate) use resource::{Resource, name_of_key, parse_slot_key};
pub(crate) use wait_messages::{
    AccessMode, Channel, NotifyTarget, QueueReply, ReaderPrecedence, RegisterReply, Subscription,
    Ticket,
};
pub(crate) use watched::Watched;

/// The maximum length of the key prefix in bytes. The prefix is part of every command.
const PREFIX_BYTES_MAX: usize = 64;
/// The prefix of the library's internal keys and channels. It is not `redlock:`, because
/// RedLock.net and pottery use that prefix for their locks.
pub(crate) const INTERNAL_PREFIX: &str = "redlock-quorum:";
/// The maximum length of the owner label in bytes. The label is part of every token, and so of
/// every command.
pub(crate) const OWNER_BYTES_MAX: usize = 128;

/// The prefix of a client's lock keys; empty by default.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct KeyPrefix(Arc<str>);

impl KeyPrefix {
    /// A description of the rules that [`parse`](Self::parse) checks, for error messages.
    pub(crate) const RULES: &'static str =
        "at most 64 bytes without control characters, not beginning with `redlock-quorum:`";

    /// Validates a prefix. Returns `None` if `text` breaks the rules in [`RULES`](Self::RULES).
    pub(crate) fn parse(text: &str) -> Option<Self> {
        let taken = text.len() <= PREFIX_BYTES_MAX
            && !text.chars().any(char::is_control)
            // With such a prefix all locks would have the names of internal keys.
            && !text.starts_with(INTERNAL_PREFIX);
        taken.then(|| Self(text.into()))
    }

    pub(crate) fn as_str(&self) -> &str {
        &self.0
    }
}

/// The full name of the internal key or channel `name`.
///
/// Internal names do not depend on the client's key prefix, because clients with different prefixes
/// can share a lock. For example, `x` with the prefix `app:` is the same lock as `app:x` without a
/// prefix, so both need the same fencing tokens and wait queue. The node record is shared too,
/// because it covers all locks on the node.
pub(crate) fn internal_key(name: &str) -> String {
    // Avoid `format!`, which would grow the string three times.
    [INTERNAL_PREFIX, name].concat()
}

/// The value under a lock's key, which identifies one attempt: an owner label and a random UUID in
/// 32 hexadecimal digits. The UUID of a lock begins with the time of the attempt, for people who
/// inspect the key.
///
/// A new token is drawn for **every attempt**, so that a delayed command of an earlier attempt can
/// never affect a later one.
#[derive(Clone, PartialEq, Eq, Hash)]
pub(crate) struct Token(Arc<str>);

impl Token {
    pub(crate) fn new(owner: &str, random: u128) -> Self {
        Self::from_parts(
            owner,
            uuid::Builder::from_random_bytes(random.to_be_bytes()).into_uuid(),
        )
    }

    /// Creates a token whose UUID contains the time of the attempt and 74 random bits.
    pub(crate) fn with_timestamp(owner: &str, wall_micros: u64, random: u128) -> Self {
        Self::from_parts(owner, timestamped_uuid(wall_micros, random).into_uuid())
    }

    /// Creates a token with a caller-supplied value instead of the owner label. The UUID gets a
    /// different version number, so that readers can tell such a value from an owner label.
    pub(crate) fn with_value(value: &str, wall_micros: u64, random: u128) -> Self {
        let id = timestamped_uuid(wall_micros, random);
        Self::from_parts(value, id.with_version(uuid::Version::Custom).into_uuid())
    }

    /// The common prefix of all tokens that [`with_value`](Self::with_value) creates for `value`.
    pub(crate) fn value_prefix(value: &str) -> Self {
        Self([value, ":"].concat().into())
    }

    /// Recreates a token from its stored text.
    pub(crate) fn from_stored(text: &str) -> Self {
        Self(text.into())
    }

    /// Returns a token with the same UUID and another label.
    pub(crate) fn with_label(&self, owner: &str) -> Self {
        let random = self.0.rsplit_once(':').map_or("", |(_, random)| random);
        Self([owner, ":", random].concat().into())
    }

    fn from_parts(owner: &str, id: uuid::Uuid) -> Self {
        let mut digits = [0; uuid::fmt::Simple::LENGTH];
        // Avoid `format!`, which would grow the string repeatedly.
        Self(
            [owner, ":", id.simple().encode_lower(&mut digits)]
                .concat()
                .into(),
        )
    }

    pub(crate) fn as_str(&self) -> &str {
        &self.0
    }

    pub(crate) fn as_bytes(&self) -> &[u8] {
        self.0.as_bytes()
    }
}

fn timestamped_uuid(wall_micros: u64, random: u128) -> uuid::Builder {
    let [_, _, _, _, _, _, random @ ..] = random.to_be_bytes();
    uuid::Builder::from_unix_timestamp_millis(wall_micros / 1000, &random)
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// Time to live of a lease, in whole milliseconds, as Redis counts it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Ttl(u64);

impl Ttl {
    /// The smallest TTL. With less, the drift and a round trip would leave no useful validity.
    pub(crate) const MIN: Duration = Duration::from_millis(10);

    /// Converts a duration, rounding down to whole milliseconds because a shorter lease is safer.
    pub(crate) fn from_duration(ttl: Duration) -> Self {
        Self(saturating_millis(ttl))
    }

    pub(crate) const fn from_millis(ms: u64) -> Self {
        Self(ms)
    }

    pub(crate) fn as_millis(self) -> u64 {
        self.0
    }

    pub(crate) fn as_duration(self) -> Duration {
        Duration::from_millis(self.0)
    }
}

/// The index of a node in the configured node list.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct NodeId(pub(crate) usize);

impl From<usize> for NodeId {
    fn from(position: usize) -> Self {
        Self(position)
    }
}

impl From<NodeId> for usize {
    fn from(node: NodeId) -> Self {
        node.0
    }
}

/// The sequence number of a connection to one node. Comparing epochs shows whether a release
/// follows its `SET` on the same connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Epoch(u64);

impl Epoch {
    pub(crate) const FIRST: Self = Self(0);

    pub(crate) fn next(self) -> Self {
        Self(self.0.wrapping_add(1))
    }

    /// Returns the first epoch for an extra series of connections to a node, such as the
    /// watchdog's. The value is random, so that the series differs from the main connections'
    /// epochs without a shared counter.
    pub(crate) fn random_first(random: u128) -> Self {
        Self(random as u64)
    }
}

/// An instant on a monotonic clock that, on Linux, keeps running during suspend. Stored as
/// nanoseconds since the clock's origin.
///
/// `std::time::Instant` does not advance while the machine is suspended (rust-lang/rust#87906):
/// after a resume, a laptop or a virtual machine would consider an hour-old lock valid.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Moment(u64);

impl Moment {
    pub(crate) const fn from_nanos(nanos: u64) -> Self {
        Self(nanos)
    }

    pub(crate) const fn as_nanos(self) -> u64 {
        self.0
    }

    /// A moment later than any deadline.
    pub(crate) const NEVER: Self = Self(u64::MAX);

    /// Rounds down to a multiple of `grid`. Returns `self` if `grid` is zero.
    pub(crate) fn align_down(self, grid: Duration) -> Self {
        let grid = saturating_nanos(grid).max(1);
        Self(self.0 - self.0 % grid)
    }

    /// The moment `duration` before `self`, but not before the clock's origin.
    pub(crate) fn saturating_sub(self, duration: Duration) -> Self {
        Self(self.0.saturating_sub(saturating_nanos(duration)))
    }

    /// The time from `self` until `later`; zero if `later` is not after `self`.
    pub(crate) fn until(self, later: Self) -> Duration {
        Duration::from_nanos(later.0.saturating_sub(self.0))
    }
}

impl Add<Duration> for Moment {
    type Output = Self;

    fn add(self, duration: Duration) -> Self {
        Self(self.0.saturating_add(saturating_nanos(duration)))
    }
}

/// Converts a duration to nanoseconds, saturating at `u64::MAX` (584 years).
pub(crate) fn saturating_nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

pub(crate) fn saturating_micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}

pub(crate) fn saturating_millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// The environment: the source of time and randomness. One implementation uses the operating
/// system; the simulation supplies its own.
pub(crate) trait Env: Send + Sync + 'static {
    /// Reads the monotonic clock on which all deadlines are based.
    fn now(&self) -> Moment;
    /// Reads the wall clock, in microseconds since 1970. Used for fencing tokens and timestamps,
    /// never for deadlines.
    fn wall_micros(&self) -> u64;
    /// Returns 128 unpredictable bits, suitable for tokens.
    fn random(&self) -> u128;
    /// Creates a timer on the clock of [`now`](Self::now). Must be called within a tokio runtime.
    fn timer(&self) -> Box<dyn Timer>;
    /// Wraps a task that is about to be spawned on the client's runtime. The simulation suspends
    /// these tasks to imitate a blocked runtime.
    fn wrap_task(&self, task: BoxFuture<'static, ()>) -> BoxFuture<'static, ()> {
        task
    }
}

/// A reusable timer with one deadline at a time.
pub(crate) trait Timer: Send {
    /// Returns `Ready` once `at` is reached, and never earlier. A call with another `at` replaces
    /// the previous deadline.
    fn poll_reached(&mut self, at: Moment, cx: &mut Context<'_>) -> Poll<()>;
}

/// A number that grows with every grant of a resource. The protected resource checks the token: if
/// it rejects every token lower than the highest it has seen, it is safe from late writes of
/// earlier holders.
///
/// Each grant of a resource has a unique token. If one grant ended before the attempt for another
/// began, the later grant has the larger token. Tokens have gaps, and tokens of different resources
/// cannot be compared. A token is at most 2^52.
///
/// **Stamp the token on the data before or with the first read.** If only writes stamp, an earlier
/// holder can still write between your read and your write, and your write then erases its update.
///
/// In a database the token is a `BIGINT NOT NULL`: [`guard.fence()`](crate::Guard::fence), or
/// `i64::from(token)`. If a statement below changes no row, either a later holder has stamped the
/// row, or the row does not exist. `docs/fencing.md` also has recipes for Redis and object stores.
///
/// ```no_run
/// # async fn query_one(_: &str, _: &[i64]) -> Result<i64, std::io::Error> { Ok(1) }
/// # async fn example(guard: redlock_quorum::Guard) -> Result<(), Box<dyn std::error::Error>> {
/// let read = "UPDATE account SET fence = $1 WHERE id = 7 AND fence <= $1 RETURNING balance";
/// let balance = query_one(read, &[guard.fence()]).await?;
/// let write = "UPDATE account SET balance = $2 WHERE id = 7 AND fence = $1 RETURNING balance";
/// query_one(write, &[guard.fence(), balance - 10]).await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
#[cfg_attr(feature = "serde", derive(serde::Serialize))]
pub struct FencingToken(u64);

impl FencingToken {
    pub(crate) const fn new(token: u64) -> Self {
        Self(token)
    }

    /// The token as a number. 0 is never issued: a lock acquired without fencing has the token 0,
    /// which a resource that checks tokens rejects as soon as it has seen any other.
    #[must_use]
    pub const fn get(self) -> u64 {
        self.0
    }
}

impl fmt::Display for FencingToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl From<FencingToken> for u64 {
    fn from(token: FencingToken) -> Self {
        token.0
    }
}

/// Converts the token for databases with signed integers. Lossless, because a token is at most
/// 2^52.
impl From<FencingToken> for i64 {
    fn from(token: FencingToken) -> Self {
        token.0.cast_signed()
    }
}

/// Whether a node's acknowledged writes survive a crash of the node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Persistence {
    /// All writes survive: the node has an append-only file with `appendfsync always`, which also
    /// applies while the file is rewritten.
    Durable,
    /// Some acknowledged writes may be lost.
    Weak,
    /// The persistence is unknown, because the client may not use `CONFIG GET` on the node.
    NotTold,
}

/// A secret string, which `Debug` redacts.
#[derive(Clone, PartialEq, Eq)]
pub(crate) struct Secret(String);

impl Secret {
    pub(crate) fn new(text: String) -> Self {
        Self(text)
    }

    pub(crate) fn reveal(&self) -> &str {
        &self.0
    }
}

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("***")
    }
}

#[cfg(test)]
mod tests;
