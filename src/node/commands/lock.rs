//! The commands of a lock on one node: acquire, extend, release.

use std::sync::Arc;
use std::time::Duration;

use redis::Value;

use super::command::{Command, Packed, Replies, SetKeys, hash};
use super::script_call::Part;
use super::scripts::{
    ACQUIRE_MANY, ACQUIRE_SHARED, ACQUIRE_SLOT, EXTEND, EXTEND_SHARED, LEAVE_TAKEN, OF_VALUE,
    RELEASE, RELEASE_MANY, RELEASE_SHARED,
};
use super::wait_queue::{intent_key, queue_key};
use crate::error::NodeFailure;
use crate::node::connection::{Argument, failure};
use crate::protocol::{ClockReading, Raise};
use crate::types::{
    Claim, FencingToken, FoundValue, KEYS_MAX, KeySet, Precedence, Token, Ttl, millis,
};

/// `SET key token NX PX ttl`, and behind it, with a fencing token,
/// `ZADD redlock-quorum:fences GT CH fence key`. For several resources, a script in the place of `SET`, and
/// one `ZADD` with all of them. The last command may be `TIME`.
///
/// Native commands in one pipeline instead of a script: measured at 1.07 instead of 1.22 times the latency of
/// a bare `SET` on a quorum. Nothing depends on the commands being atomic: a clock that is stepped between
/// `SET` and `TIME` looks as if it had been stepped before.
///
/// `reads_clock`: the node's clock is read as well, after the rest.
pub(crate) fn acquire(
    claim: &Claim,
    precedence: Precedence,
    token: &Token,
    ttl: Ttl,
    fence: Option<FencingToken>,
    reads_clock: bool,
) -> Command<AcquireReply> {
    let mut set = SetKeys {
        hash: hash(claim),
        reads_clock,
        may_go_again: match precedence {
            // Its answer is dropped before its releases are queued, and nothing is repeated after that.
            Precedence::New | Precedence::Due => true,
            // The keeper awaits the answer beyond the end of the lease, and the keys would be set behind their release.
            Precedence::Back => false,
        },
        ..SetKeys::default()
    };
    if let Claim::Exclusive { key } = claim {
        set.encoded = encode_set(key.key(), token.as_bytes(), ttl);
        set.set_end = set.encoded.len();
    } else {
        set.script = Some(set_by_script(claim, precedence, token.as_bytes(), ttl));
    }
    if let Some(fence) = fence {
        set.raise(claim, fence);
    }
    Command::new(Packed::Set(Arc::new(set)), answered)
}

/// `SET key token NX PX ttl`, with room for the score of the fencing token.
fn encode_set(key: &str, token: &[u8], ttl: Ttl) -> Vec<u8> {
    let mut encoded = Vec::with_capacity(88 + token.len() + 2 * key.len());
    encoded.extend_from_slice(b"*6\r\n$3\r\nSET\r\n");
    key.encode(&mut encoded);
    token.encode(&mut encoded);
    encoded.extend_from_slice(b"$2\r\nNX\r\n$2\r\nPX\r\n");
    ttl.as_millis().encode(&mut encoded);
    encoded
}

fn set_by_script(claim: &Claim, precedence: Precedence, token: &[u8], ttl: Ttl) -> Part {
    let keys = claim.keys();
    let lengths = keys.iter().map(|key| key.key().len() + 8);
    let bytes = 80 + token.len() + lengths.sum::<usize>();
    let ttl = ttl.as_millis();
    match claim {
        Claim::Exclusive { .. } | Claim::Many { .. } => Part::new(&ACQUIRE_MANY, bytes)
            .keys_of(keys)
            .common(ttl)
            .common(keys.len() as u64)
            .arg(token),
        Claim::Shared { key } => {
            let precedence = match precedence {
                Precedence::New => "",
                Precedence::Due => "due",
                Precedence::Back => "back",
            };
            Part::new(&ACQUIRE_SHARED, bytes + key.key().len())
                .keys_of(keys)
                .common(ttl)
                .common(precedence)
                .arg(token)
                .arg(&intent_key(key))
        }
        Claim::Slot(slot) => Part::new(&ACQUIRE_SLOT, bytes + slot.of.key().len())
            .keys_of([&slot.of, &slot.key])
            .common(ttl)
            .common(slot.of.slots().len() as u64)
            .arg(token),
    }
}

/// Raises the node's score of each resource strictly to a token. The answer is yes if all scores were lower,
/// and no if one was equal or higher, or if that is not known.
pub(crate) fn raise_fence(claim: &Claim, fence: FencingToken) -> Command<KeyReply> {
    let mut set = SetKeys {
        hash: hash(claim),
        ..SetKeys::default()
    };
    set.raise(claim, fence);
    Command::new(Packed::Set(Arc::new(set)), |replies| {
        Ok(KeyReply::of(
            replies.raised.transpose()? == Some(Raise::Raised),
        ))
    })
}

/// A node's answer to an acquire, and its clock right after.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct AcquireReply {
    pub(crate) acquired: Acquired,
    /// `None` if it was not asked for.
    pub(crate) clock: Option<Result<ClockReading, NodeFailure>>,
}

/// A node's answer to an acquire.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Acquired {
    /// All keys were free and are ours now.
    Granted(Raise),
    Denied(Denial),
}

/// Why a node denies an acquire.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Denial {
    /// Keys belong to other owners. They are named if the claim has several.
    Taken(Box<[TakenKey]>),
    /// The slot of the semaphore is taken; these slots are free.
    SlotTaken { free: KeySet },
}

/// A node's known answer to a question about our key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum KeyReply {
    Yes,
    No,
}

impl KeyReply {
    fn of(is_yes: bool) -> Self {
        if is_yes { Self::Yes } else { Self::No }
    }

    /// The answer about a lock, from those about its keys.
    pub(crate) fn all(keys: &[Self]) -> Self {
        Self::of(!keys.is_empty() && !keys.contains(&Self::No))
    }
}

/// A key of a claim that belongs to another owner, as a node says.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct TakenKey {
    /// The position in the claim.
    pub(crate) key: usize,
    /// The key's value; empty for a key of another type, which is no lock.
    pub(crate) value: FoundValue,
}

#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "any other reply is none of the commands'"
)]
fn answered(mut replies: Replies) -> Result<AcquireReply, NodeFailure> {
    let denial = match replies.answer()? {
        Value::Okay | Value::Int(1) => None,
        Value::Nil | Value::Int(0) => Some(Denial::Taken(Box::default())),
        Value::Array(taken) => Some(Denial::Taken(taken_keys(taken)?)),
        Value::BulkString(digits) if digits.len() <= KEYS_MAX => {
            let slots = 0..digits.len();
            Some(Denial::SlotTaken {
                free: slots.filter(|slot| digits[*slot] == b'1').collect(),
            })
        }
        other => return Err(failure::of_reply("EVAL", &other)),
    };
    let fence = replies.raised.unwrap_or(Ok(Raise::Off))?;
    let acquired = denial.map_or(Acquired::Granted(fence), Acquired::Denied);
    Ok(AcquireReply {
        acquired,
        clock: replies.clock,
    })
}

/// Parses the keys that belong to others, one at least.
fn taken_keys(reply: Vec<Value>) -> Result<Box<[TakenKey]>, NodeFailure> {
    let (pairs, rest) = reply.as_chunks::<2>();
    let taken: Option<Box<[_]>> = pairs.iter().map(taken_key).collect();
    match taken {
        Some(taken) if !taken.is_empty() && rest.is_empty() => Ok(taken),
        Some(_) | None => Err(failure::of_reply("EVAL", &Value::Array(reply))),
    }
}

fn taken_key([position, value]: &[Value; 2]) -> Option<TakenKey> {
    let (Value::Int(position), Value::BulkString(value)) = (position, value) else {
        return None;
    };
    Some(TakenKey {
        key: usize::try_from(*position).ok()?.checked_sub(1)?,
        value: FoundValue::new(value),
    })
}

/// Extends the TTL of the keys of a claim. The answer is yes if all of them are ours and live at least a TTL
/// from now on, and no if one is not ours.
pub(crate) fn extend(claim: &Claim, token: &Token, ttl: Ttl) -> Command<KeyReply> {
    Command::new(extension(&[(claim, token, ttl)]), is_extended)
}

/// As [`extend`], but the keys live for exactly this time from now, also if they would live longer.
pub(crate) fn extend_exactly(claim: &Claim, token: &Token, ttl: Ttl) -> Command<KeyReply> {
    leave_taken(claim, token, token, ttl)
}

/// As [`extend_exactly`], for a lease that has ended. `stays` is the value of the keys from now on.
pub(crate) fn leave_taken(
    claim: &Claim,
    token: &Token,
    stays: &Token,
    ttl: Ttl,
) -> Command<KeyReply> {
    let slot = claim.as_slot();
    let keys = claim.keys().iter().chain(slot.map(|slot| &slot.of));
    let mut part = Part::new(&LEAVE_TAKEN, 256)
        .keys_of(keys)
        .arg(ttl.as_millis())
        .arg(token.as_bytes())
        .arg(stays.as_bytes());
    if let Some(slot) = slot {
        part = part.arg(slot.of.slots().len() as u64);
    }
    Command::new(part, is_extended)
}

/// `locks` are those of readers, or none is.
fn extension(locks: &[(&Claim, &Token, Ttl)]) -> Part {
    let script = if locks.iter().any(|(claim, ..)| claim.is_shared()) {
        &EXTEND_SHARED
    } else {
        &EXTEND
    };
    let locks = locks.iter();
    // Semaphores come last.
    let semaphores = locks
        .clone()
        .filter_map(|(claim, _, ttl)| Some((&claim.as_slot()?.of, ttl)));
    let keys = locks.clone().flat_map(|(claim, ..)| claim.keys());
    let keys = keys.chain(semaphores.clone().map(|(of, _)| of));
    let mut part = Part::new(script, 160 * locks.len()).keys_of(keys);
    for (claim, token, ttl) in locks {
        for _ in claim.keys() {
            part = part.arg(token.as_bytes()).arg(ttl.as_millis());
        }
    }
    for (semaphore, ttl) in semaphores {
        part = part
            .arg(semaphore.slots().len() as u64)
            .arg(&format!("+{}", ttl.as_millis()));
    }
    part
}

fn is_extended(replies: Replies) -> Result<KeyReply, NodeFailure> {
    let answers = are_extended(replies)?;
    Ok(KeyReply::all(&answers))
}

/// [`extend`] for several locks, all of them shared or none. The answer is one for each key, in their order.
pub(crate) fn extend_many(locks: &[(&Claim, &Token, Ttl)]) -> Command<Vec<KeyReply>> {
    Command::new(extension(locks), are_extended)
}

fn are_extended(replies: Replies) -> Result<Vec<KeyReply>, NodeFailure> {
    let digits: Vec<u8> = replies.parse("EVALSHA")?;
    let answers = digits.iter().map(|digit| KeyReply::of(*digit == b'1'));
    Ok(answers.collect())
}

/// Removes the keys of a claim that are the owner's, and notifies waiters: `owner` is the value that a key
/// must have to be removed. A waiter is notified for each key in `notify`, and then has `grace` for its
/// attempt.
pub(crate) fn delete_key(
    claim: &Claim,
    owner: &[u8],
    notify: KeySet,
    grace: Duration,
) -> Command<DeleteReply> {
    let script = if claim.is_shared() {
        &RELEASE_SHARED
    } else {
        &RELEASE_MANY
    };
    let keys = claim.keys();
    let lengths = keys.iter().map(|key| key.key().len() + owner.len() + 32);
    let mut part = Part::new(script, 32 + lengths.sum::<usize>())
        .keys_of(keys)
        .common(millis(grace));
    for (i, resource) in claim.resources().iter().enumerate() {
        part = part.arg(owner);
        if let Claim::Exclusive { .. } | Claim::Slot(_) = claim {
            part = part.alone_by(&RELEASE, !notify.is_empty());
        }
        let queue = notify.contains(i).then(|| queue_key(resource));
        part = part.arg(&queue.unwrap_or_default());
    }
    let delete = Packed::Delete {
        claim: hash(claim),
        part: Arc::new(part),
    };
    Command::new(delete, |replies| deleted(&replies))
}

/// A node's answer to a release.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct DeleteReply {
    /// Yes if all keys were ours and are gone now; no if one was not ours.
    pub(crate) key: KeyReply,
    /// The keys for which a waiter was notified.
    pub(crate) notified: KeySet,
}

pub(crate) fn deleted(replies: &Replies) -> Result<DeleteReply, NodeFailure> {
    let reply = replies.look()?;
    if let Value::Int(bits) = reply {
        return Ok(removed([*bits].into_iter()));
    }
    let Value::BulkString(digits) = reply else {
        return Err(failure::of_reply("EVALSHA", reply));
    };
    Ok(removed(digits.iter().map(|digit| i64::from(digit & 3))))
}

/// The answer for one lock. Of the bits of each key, the first says that it was removed, and the second that
/// a waiter was notified.
fn removed(keys: impl Iterator<Item = i64>) -> DeleteReply {
    let mut removed = DeleteReply {
        key: KeyReply::Yes,
        notified: KeySet::EMPTY,
    };
    for (key, bits) in keys.enumerate() {
        if bits & 1 == 0 {
            removed.key = KeyReply::No;
        }
        if bits & 2 != 0 {
            removed.notified.insert(key);
        }
    }
    removed
}

/// Removes the key of a lock that was taken with the value of `token`, whose random part is unknown. The
/// answer is the token that the key had; `None` if it was no such lock.
pub(crate) fn delete_of_value(claim: &Claim, token: &Token) -> Command<Option<Token>> {
    Command::new(of_value(claim, token, 0), |replies| {
        let token: String = replies.parse("EVALSHA")?;
        Ok(Some(Token::stored(&token)).filter(|_| !token.is_empty()))
    })
}

/// As [`extend_exactly`] for a lock that was taken with the value of `token`, whose random part is unknown.
/// The answer is no as well if the key would live longer.
pub(crate) fn extend_of_value(claim: &Claim, token: &Token, ttl: Ttl) -> Command<KeyReply> {
    Command::new(of_value(claim, token, ttl.as_millis()), |replies| {
        let token: String = replies.parse("EVALSHA")?;
        Ok(KeyReply::of(!token.is_empty()))
    })
}

fn of_value(claim: &Claim, token: &Token, ttl_ms: u64) -> Part {
    let key = claim.first().key();
    Part::new(&OF_VALUE, 64 + key.len() + token.as_bytes().len())
        .key(key)
        .common(ttl_ms)
        .arg(token.as_bytes())
}

#[cfg(all(test, unix))]
mod tests;
