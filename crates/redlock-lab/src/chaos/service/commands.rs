//! The meaning of the commands that a node reports, for the locks that they name.

use std::time::Duration;

use redlock_proto::types::{
    INTERNAL_PREFIX, KeyPrefix, TRY_READERS_MAX, name_of_semaphore_key, parse_slot_key,
};

use super::hold::Waiter;

/// The commands that test, set, renew or delete the key of a lock, or that wait for it.
pub(super) const LOCK_COMMANDS: [&str; 11] = [
    "SET",
    "PEXPIRE",
    "DEL",
    "DELEX",
    "DELIFEQ",
    "ZADD",
    "ZREM",
    "EXISTS",
    "MGET",
    "HSET",
    "ZREVRANGE",
];

/// The key of a lock, or of one slot of a semaphore.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct LockKey {
    pub(super) lock: String,
    pub(super) slot: Option<usize>,
}

impl LockKey {
    /// Returns `None` for the other keys of the library.
    pub(super) fn parse(key: &str) -> Option<Self> {
        let (slot, lock) = match parse_slot_key(key) {
            Some((slot, lock)) => (Some(slot), lock),
            None if key.starts_with(INTERNAL_PREFIX) => return None,
            None => (None, key),
        };
        let lock = lock.to_owned();
        Some(Self { lock, slot })
    }
}

/// The effect of a command on the key of a lock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Change<'a> {
    /// Changes nothing. A script whose attempt is denied only tests whether the key exists.
    Test,
    /// Removes what has expired, as a node does before each command.
    Expire,
    /// Sets the key with this TTL and token, unless the key exists.
    Attempt(Duration, &'a str),
    /// Sets the TTL, and perhaps the token. Scripts do that only for the key's owner, which corrects
    /// a wrong model.
    Renew(Duration, Option<&'a str>),
    AddReader(Duration, &'a str),
    RemoveReader(&'a str),
    Delete,
    /// Deletes the key if it has this token.
    DeleteIf(&'a str),
}

impl<'a> Change<'a> {
    /// Returns the token that the command writes to an exclusive lock, if it shows one.
    pub(super) fn token(self) -> Option<&'a str> {
        match self {
            Self::Attempt(_, token) => Some(token),
            Self::Renew(_, token) => token,
            Self::Test
            | Self::Expire
            | Self::AddReader(..)
            | Self::RemoveReader(_)
            | Self::Delete
            | Self::DeleteIf(_) => None,
        }
    }

    /// Returns the TTL that the command sets; zero if it sets none.
    pub(super) fn ttl(self) -> Duration {
        match self {
            Self::Attempt(ttl, _) | Self::Renew(ttl, _) | Self::AddReader(ttl, _) => ttl,
            Self::Test
            | Self::Expire
            | Self::RemoveReader(_)
            | Self::Delete
            | Self::DeleteIf(_) => Duration::ZERO,
        }
    }

    pub(super) fn is_release(self) -> bool {
        matches!(
            self,
            Self::Delete | Self::DeleteIf(_) | Self::RemoveReader(_)
        )
    }
}

/// Returns the lock for which the sender of a command waits, and what the command shows of it.
pub(super) fn parse_wait<'a>(words: &[&'a str]) -> Option<(&'a str, Waiter)> {
    let [name, key, arguments @ ..] = words else {
        return None;
    };
    let (purpose, lock) = key.strip_prefix(INTERNAL_PREFIX)?.split_once(':')?;
    let lock = name_of_semaphore_key(lock, &KeyPrefix::default()).unwrap_or(lock);
    match (*name, purpose, arguments) {
        // A waiter registers with each poll. With the option `XX`, a release notifies a waiter.
        ("ZADD", "queue", [_, _]) => Some((lock, Waiter::Unknown)),
        // A refused try for a permit or a read lock joins no queue.
        ("SET", "check", _) => Some((lock, Waiter::Unknown)),
        ("HSET", "intent", _) => Some((lock, Waiter::Writer)),
        _ => None,
    }
}

/// Returns the key that the query of a try reads. A try that a holder refuses again sends nothing else.
pub(super) fn parse_try_query(words: &[&str]) -> Option<LockKey> {
    let ["ZREVRANGE", key, "0", last, "WITHSCORES"] = words else {
        return None;
    };
    LockKey::parse(key).filter(|_| last.parse() == Ok(TRY_READERS_MAX - 1))
}

/// Returns the name of the semaphore whose number of slots a command records, and that number.
pub(super) fn parse_slot_count<'a>(words: &[&'a str]) -> Option<(&'a str, usize)> {
    let ["SET", key, count, ..] = words else {
        return None;
    };
    let name = name_of_semaphore_key(key, &KeyPrefix::default())?;
    Some((name, count.parse().ok()?))
}

/// Returns the effect of a command, and the keys that it affects.
pub(super) fn parse_change<'a>(
    words: &'a [&'a str],
    is_scripted: bool,
    node_time: Duration,
) -> Option<(Change<'a>, &'a [&'a str])> {
    let millis = |text: &str| text.parse().ok().map(Duration::from_millis);
    let change = match words {
        ["DEL", keys @ ..] => return Some((Change::Delete, keys)),
        ["EXISTS", ..] if is_scripted => Change::Test,
        ["DELEX", _] => Change::Delete,
        ["DELEX", _, condition, token] if condition.eq_ignore_ascii_case("IFEQ") => {
            Change::DeleteIf(token)
        }
        ["DELIFEQ", _, token] => Change::DeleteIf(token),
        ["SET", _, token, options @ ..] => {
            let position = |name| {
                let mut options = options.iter();
                options.position(|option| option.eq_ignore_ascii_case(name))
            };
            let ttl = match position("PX") {
                Some(at) => millis(options.get(at + 1)?)?,
                None => millis(options.get(position("EX")? + 1)?)?.saturating_mul(1000),
            };
            match position("NX") {
                Some(_) => Change::Attempt(ttl, token),
                None if is_scripted => Change::Renew(ttl, Some(token)),
                None => return None,
            }
        }
        ["PEXPIRE", _, ttl, ..] if is_scripted => Change::Renew(millis(ttl)?, None),
        // The score of a reader is its expiry.
        ["ZADD", _, .., score, token] if is_scripted => {
            Change::AddReader(millis(score)?.checked_sub(node_time)?, token)
        }
        ["ZREM", _, token] if is_scripted => Change::RemoveReader(token),
        _ => return None,
    };
    Some((change, words.get(1..2)?))
}
