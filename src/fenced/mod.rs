//! Fenced commands on your own Redis data, over your own redis-rs connection (feature `redis-rs`).
//! Begin with [`Guard::fenced`].

mod error;
mod request;

use std::fmt;
use std::sync::LazyLock;
use std::time::Duration;

use redis::{
    Arg, ErrorKind, FromRedisValue, RedisError, Script, ScriptInvocation, ToRedisArgs, Value,
    from_redis_value,
};

use crate::config::ensure_in_range;
use crate::error::SettingsError;
use crate::lock::Guard;
use crate::types::{Claim, FencingToken, saturating_millis};

pub use error::FencedError;
pub use request::FencedRequest;

static SCRIPT: LazyLock<Script> = LazyLock::new(|| Script::new(include_str!("fenced.lua")));

/// The maximum number of words in one command. Lua passes them on a stack of 8,000 values.
const COMMAND_WORDS_MAX: usize = 7_900;

/// The shortest expiry of a stamp. A stamp has to outlast every pause of a holder, so a shorter
/// time is probably a mistaken unit.
const STAMP_EXPIRY_MIN: Duration = Duration::from_secs(1);
/// The longest expiry of a stamp, ten years. Leave the expiry out to keep stamps for longer.
const STAMP_EXPIRY_MAX: Duration = Duration::from_hours(3650 * 24);

/// The magnitude from which Lua, which has only floating-point numbers, may round an integer.
const INEXACT_INTEGER_MIN: u64 = 1 << 53;

/// Runs Redis commands atomically, and only if no later holder of the lock has read or written the
/// data. Created by [`Guard::fenced`].
///
/// Each call is one Lua script on your connection. The script compares the guard's fencing token
/// with the *stamp*, the highest token that has accessed the data. If the stamp is higher, the call
/// fails with [`FencedError::Stale`] and changes nothing. Otherwise the script stores the token as
/// the new stamp, and runs the commands. **Send reads this way too**: a read also updates the
/// stamp, so that an earlier holder cannot change the data between your read and your write.
///
/// The script checks only the stamp, not whether the lease is still valid. After the lock is lost,
/// calls therefore keep succeeding until a later holder has accessed the data.
///
/// The stamp is a string: `fence:` followed by the token. It never expires, unless you set
/// [`stamp_expiry`](Self::stamp_expiry).
///
/// # Permissions
///
/// The connection's ACL user needs `EVALSHA`, `SCRIPT LOAD`, `GET` and `SET`, in addition to your
/// commands. If the stamp key has a hash tag, the user also needs access to a second key, whose
/// name is the stamp key followed by `:absent`. That key is never written.
///
/// # Limits
///
/// - **A failing command does not undo the earlier ones.** The commands after it do not run, even
///   in a pipeline with `ignore_errors`.
/// - **A failover of the server may lose the latest writes, stamps included.** A stale holder is
///   then accepted until the current holder has made its next call. An evicted or deleted stamp has
///   the same effect.
/// - On a Redis Cluster, the stamp keys and all keys of the commands must be in one slot: give them
///   the same hash tag, as in `{cart:7}:fence` and `{cart:7}:items`. While that slot migrates,
///   calls fail with `TRYAGAIN` or `ASK` and change nothing. That is guaranteed only if the stamp
///   key has a hash tag.
/// - The script does not declare the keys of your commands. Kvrocks therefore refuses its writes if
///   `lua-strict-key-accessing` is on, and Dragonfly runs nothing else during a call.
/// - A script cannot run `MULTI`, `WATCH`, `EVAL` or `SUBSCRIBE`, and blocking commands return
///   immediately or are refused.
/// - Replies have their RESP2 form. An integer reply of 2^53 or more is an error, because Lua would
///   round it. Use `GET` to read such a number exactly.
///
/// # Examples
///
/// ```no_run
/// # async fn example(
/// #     redlock: redlock_quorum::Redlock,
/// #     mut connection: redis::aio::MultiplexedConnection,
/// # ) -> Result<(), Box<dyn std::error::Error>> {
/// use redis::Cmd;
///
/// let guard = redlock.lock("lock:account:7").await?;
/// let account = guard.fenced("account:7:fence")?;
/// let balance: i64 = account.query_async(&Cmd::get("account:7"), &mut connection).await?;
/// let mut withdraw = redis::pipe();
/// withdraw.set("account:7", balance - 10).rpush("account:7:log", -10);
/// account.query_async::<()>(&withdraw, &mut connection).await?;
/// guard.finish().await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone)]
#[must_use = "nothing is stamped until a query runs"]
pub struct Fenced<'a> {
    /// Borrowed, so that a write lock cannot be downgraded while this value exists.
    guard: &'a Guard,
    stamp_keys: Vec<Vec<u8>>,
    stamp_expiry: Option<Duration>,
}

impl Guard {
    /// Returns a handle that runs commands on your own Redis data, and refuses them once a later
    /// holder has accessed that data; see [`Fenced`].
    ///
    /// `stamp_keys` is the key that stores the highest token, next to the data. It must differ from
    /// the data's keys and from the lock's key. Each lock name needs its own stamp key, because the
    /// tokens of different names cannot be compared. For a multi-key lock, pass a slice or tuple of
    /// stamp keys: one for each lock name whose data you access.
    ///
    /// # Errors
    ///
    /// [`SettingsError::OutOfRange`] in these cases:
    ///
    /// - The guard is a read lock or a semaphore permit, which can have several holders at once.
    /// - Fencing is [off](crate::Fencing::Off).
    /// - `stamp_keys` is empty.
    pub fn fenced(&self, stamp_keys: impl ToRedisArgs) -> Result<Fenced<'_>, SettingsError> {
        let shared_kind = match self.claim() {
            Claim::Exclusive { .. } | Claim::Many { .. } => None,
            Claim::Shared { .. } => Some("a read lock"),
            Claim::Slot(_) => Some("a permit"),
        };
        if let Some(kind) = shared_kind {
            return Err(SettingsError::OutOfRange {
                setting: "lock of fenced commands",
                value: kind.to_owned(),
                bound: "an exclusive lock".to_owned(),
            });
        }
        let has_token = self.fencing_token().get() != 0;
        ensure_in_range("fencing", has_token, has_token, "true for fenced commands")?;
        let stamp_keys = stamp_keys.to_redis_args();
        let count = stamp_keys.len();
        ensure_in_range("number of stamp keys", count, count > 0, "at least 1")?;
        Ok(Fenced {
            guard: self,
            stamp_keys,
            stamp_expiry: None,
        })
    }
}

impl Fenced<'_> {
    /// Makes the stamps expire this long after each call. The duration must be between one second
    /// and ten years. By default, a stamp never expires. Use this for data that expires too. Once
    /// the stamp has expired, it can no longer stop a stale holder, so a holder that is paused for
    /// longer than `expiry` can still write.
    ///
    /// Calls fail with [`FencedError::Invalid`] for a value outside these bounds.
    pub fn stamp_expiry(mut self, expiry: Duration) -> Self {
        self.stamp_expiry = Some(expiry);
        self
    }

    /// Runs a [`redis::Cmd`] or a [`redis::Pipeline`], and converts the replies as their own
    /// `query_async` does.
    ///
    /// # Errors
    ///
    /// [`FencedError::Stale`] if a later holder has accessed the data. Each variant of
    /// [`FencedError`] says which commands have run.
    ///
    /// # Cancel safety
    ///
    /// When the future is dropped, the script has either run as a whole, or not at all.
    pub async fn query_async<T: FromRedisValue>(
        &self,
        request: &impl FencedRequest,
        connection: &mut impl redis::aio::ConnectionLike,
    ) -> Result<T, FencedError> {
        let invocation = self.build_invocation(request)?;
        let reply = invocation.invoke_async(connection).await?;
        Ok(request.convert(self.command_replies(reply)?)?)
    }

    /// Like [`query_async`](Self::query_async), for a synchronous connection.
    ///
    /// # Errors
    ///
    /// The same errors as [`query_async`](Self::query_async).
    pub fn query<T: FromRedisValue>(
        &self,
        request: &impl FencedRequest,
        connection: &mut dyn redis::ConnectionLike,
    ) -> Result<T, FencedError> {
        let reply = self.build_invocation(request)?.invoke(connection)?;
        Ok(request.convert(self.command_replies(reply)?)?)
    }

    fn build_invocation(
        &self,
        request: &impl FencedRequest,
    ) -> Result<ScriptInvocation<'static>, SettingsError> {
        let mut invocation = SCRIPT.prepare_invoke();
        for key in &self.stamp_keys {
            invocation.key(key);
        }
        if let Some(key) = absent_key_in_slot_of(&self.stamp_keys[0]) {
            invocation.key(key);
        }
        invocation.arg(self.guard.fence());
        invocation.arg(self.stamp_expiry_millis()?);
        invocation.arg(self.stamp_keys.len());
        for command in request.commands() {
            let words = command.args_iter();
            ensure_in_range(
                "words of a fenced command",
                words.len(),
                (1..=COMMAND_WORDS_MAX).contains(&words.len()),
                format_args!("between 1 and {COMMAND_WORDS_MAX}; split the command in a pipeline"),
            )?;
            invocation.arg(words.len());
            for word in words {
                let Arg::Simple(word) = word else {
                    return Err(SettingsError::Malformed {
                        setting: "argument of a fenced command",
                        value: "a `cursor_arg`".to_owned(),
                        expected: "a plain `arg`",
                    });
                };
                invocation.arg(word);
            }
        }
        Ok(invocation)
    }

    /// The expiry as the script takes it: 0 means none.
    fn stamp_expiry_millis(&self) -> Result<u64, SettingsError> {
        let Some(expiry) = self.stamp_expiry else {
            return Ok(0);
        };
        ensure_in_range(
            "stamp_expiry",
            expiry,
            (STAMP_EXPIRY_MIN..=STAMP_EXPIRY_MAX).contains(&expiry),
            format_args!("between {STAMP_EXPIRY_MIN:?} and {STAMP_EXPIRY_MAX:?}"),
        )?;
        Ok(saturating_millis(expiry))
    }

    /// Returns the replies of the commands, or the error that the script has reported.
    fn command_replies(&self, reply: ScriptReply) -> Result<Vec<Value>, FencedError> {
        let (outcome, index, detail) = reply;
        let stamp_key = self.stamp_keys.get(index);
        let stamp_key = stamp_key.map(|key| String::from_utf8_lossy(key).into_owned());
        match (outcome.as_str(), stamp_key, detail) {
            ("done", _, Value::Array(replies)) if replies.iter().any(has_inexact_integer) => Err(
                unexpected_reply("an integer reply is too large for a script"),
            ),
            ("done", _, Value::Array(replies)) => Ok(replies),
            ("failed", _, message) => Err(FencedError::CommandFailed {
                index,
                message: from_redis_value(message).map_err(RedisError::from)?,
            }),
            ("stale", Some(stamp_key), stamp) => Err(FencedError::Stale {
                stamp_key,
                stamp: FencingToken::new(from_redis_value(stamp).map_err(RedisError::from)?),
                token: self.guard.fencing_token(),
            }),
            ("not a stamp", Some(stamp_key), _) => Err(FencedError::NotAStamp { stamp_key }),
            _ => Err(unexpected_reply("not a reply of the fencing script")),
        }
    }
}

/// Returns a key that never exists, in the Cluster slot of `stamp_key`; `None` without a hash tag.
///
/// The script cannot declare the keys of its commands, because only the server knows which
/// arguments are keys. While their slot migrates, it could run on a master that has the stamp but
/// not the data. Both masters refuse a script that declares an absent key beside another one.
fn absent_key_in_slot_of(stamp_key: &[u8]) -> Option<Vec<u8>> {
    let open = stamp_key.iter().position(|byte| *byte == b'{')?;
    let length = stamp_key[open + 1..]
        .iter()
        .position(|byte| *byte == b'}')?;
    (length > 0).then(|| [stamp_key, b":absent"].concat())
}

/// The outcome, the index of a stamp key or a command, and the details; see `fenced.lua`.
type ScriptReply = (String, usize, Value);

fn has_inexact_integer(reply: &Value) -> bool {
    if let Value::Array(replies) = reply {
        return replies.iter().any(has_inexact_integer);
    }
    matches!(reply, Value::Int(number) if number.unsigned_abs() >= INEXACT_INTEGER_MIN)
}

fn unexpected_reply(problem: &'static str) -> FencedError {
    RedisError::from((ErrorKind::UnexpectedReturnType, problem)).into()
}

impl fmt::Debug for Fenced<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let keys = self.stamp_keys.iter();
        let keys: Vec<_> = keys.map(|key| String::from_utf8_lossy(key)).collect();
        f.debug_struct("Fenced")
            .field("fencing_token", &self.guard.fencing_token())
            .field("stamp_keys", &keys)
            .finish_non_exhaustive()
    }
}
