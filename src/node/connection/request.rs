//! Requests and pipelines: commands paired with the reply shapes that are valid for them.

use redis::{Cmd, PushKind, ToRedisArgs, Value};

/// The threshold for recognising a decoded `TIME` reply, which is one integer of microseconds. No
/// other integer reply is this large. The value is the first Unix time with ten-digit seconds.
pub(super) const TIME_MIN: i64 = 1_000_000_000_000_000;

/// A command, and the expected shape of its reply.
#[derive(Clone)]
pub(crate) struct Request {
    cmd: Cmd,
    shape: ReplyShape,
}

impl Request {
    /// Creates a request for the command `name`. `shape` is the shape of a successful reply.
    pub(crate) fn new(name: &str, shape: ReplyShape) -> Self {
        // Preallocate for the usual arguments. Otherwise the buffer would grow five times while a
        // release command is built.
        let mut cmd = Cmd::with_capacity(8, 256);
        cmd.arg(name);
        Self { cmd, shape }
    }

    pub(crate) fn arg(mut self, arg: impl ToRedisArgs) -> Self {
        self.cmd.arg(arg);
        self
    }
}

/// A sequence of encoded commands that are written together.
#[derive(Default)]
pub(crate) struct Pipeline {
    pub(crate) bytes: Vec<u8>,
    /// The expected reply shape of each command, in order.
    pub(crate) shapes: Vec<ReplyShape>,
}

impl Pipeline {
    pub(crate) fn push(&mut self, request: &Request) -> &mut Self {
        request.cmd.write_packed_command(&mut self.bytes);
        self.shapes.push(request.shape);
        self
    }
}

/// The valid non-error replies to a command, in RESP2 or RESP3.
///
/// A reply of any other shape belongs to another command, which means that requests and replies are
/// out of sync. Valkey 9.0 gets into this state after it has corrupted a pub/sub message. Later
/// replies could then be mistaken for grants.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReplyShape {
    #[cfg(test)]
    Any,
    Okay,
    /// `OK`, or nil if the command's condition is not met.
    OkayOrNil,
    /// The reply to an `AUTH` that is followed by `TIME`. Redis 7.2 and later omit a refusal if other
    /// output is waiting for the connection. The time then arrives first, and we insert a nil.
    Login,
    /// An integer within these inclusive bounds.
    Number(i64, i64),
    Text,
    TextOrNil,
    /// The score of a sorted set member, or nil.
    Score,
    /// The reply to `TIME`: seconds and microseconds, or both decoded into one integer.
    Time,
    /// An array of one value, or that value decoded into a negative digest. No other integer reply
    /// is below the -2 of `PTTL`.
    Digest,
    /// An array of any length.
    List,
    /// An array of exactly this length.
    ListOf(usize),
    /// A map of names to values.
    Map,
    Subscribed,
    /// A string with one digit, 0 or 1, for each of this many keys.
    Digits(usize),
    /// The reply for this many keys. It is the integer 1 if all keys succeeded, or a string with
    /// one digit (0 to 3) per key.
    OneOrDigits(usize),
    /// The reply for this many callers. It is the integer 1 if all callers succeeded, or an array
    /// with one result per caller.
    OneOrEach(usize),
}

impl ReplyShape {
    /// Whether `reply` has this shape. An error reply fits every shape, except that Redis refuses no
    /// `AUTH` as busy or forbidden. That error belongs to the `TIME` after an omitted reply.
    pub(crate) fn accepts(self, reply: &Value) -> bool {
        if let Value::ServerError(error) = reply {
            return self != Self::Login || !matches!(error.code(), "BUSY" | "NOPERM");
        }
        let is_one = matches!(reply, Value::Int(1));
        match self {
            #[cfg(test)]
            Self::Any => true,
            Self::Okay => matches!(reply, Value::Okay),
            Self::OkayOrNil | Self::Login => matches!(reply, Value::Okay | Value::Nil),
            Self::Number(least, most) => {
                matches!(reply, Value::Int(number) if (least..=most).contains(number))
            }
            Self::Text => matches!(reply, Value::BulkString(_) | Value::VerbatimString { .. }),
            Self::TextOrNil => matches!(reply, Value::BulkString(_) | Value::Nil),
            Self::Score => matches!(reply, Value::Double(_) | Value::BulkString(_) | Value::Nil),
            Self::Time => is_time(reply),
            Self::Digest => matches!(reply, Value::Int(..-2)) || is_list_of(1, reply),
            Self::List => matches!(reply, Value::Array(_)),
            Self::ListOf(length) => is_list_of(length, reply),
            Self::Map => is_map(reply),
            Self::Subscribed => matches!(
                reply,
                Value::Push {
                    kind: PushKind::Subscribe,
                    ..
                }
            ),
            Self::Digits(keys) => are_digits(keys, b'1', reply),
            Self::OneOrDigits(keys) => is_one || are_digits(keys, b'3', reply),
            Self::OneOrEach(calls) => is_one || is_list_of(calls, reply),
        }
    }
}

/// Whether `reply` belongs to `TIME`. Dragonfly replies with two integers.
fn is_time(reply: &Value) -> bool {
    let Value::Array(parts) = reply else {
        return matches!(reply, Value::Int(TIME_MIN..));
    };
    match parts[..] {
        [Value::BulkString(_), Value::BulkString(_)] => true,
        [Value::Int(seconds), Value::Int(_)] => seconds >= TIME_MIN / 1_000_000,
        _ => false,
    }
}

fn is_list_of(length: usize, reply: &Value) -> bool {
    matches!(reply, Value::Array(list) if list.len() == length)
}

/// Whether `reply` is a map. RESP2 sends a map as a flat array of even length.
fn is_map(reply: &Value) -> bool {
    matches!(reply, Value::Map(_)) || matches!(reply, Value::Array(list) if list.len() % 2 == 0)
}

/// Whether `reply` is a string of `keys` digits, none above `most`. Checking the length is not
/// enough: on a connection that is out of sync, the reply could be a lock name of that length.
fn are_digits(keys: usize, most: u8, reply: &Value) -> bool {
    let Value::BulkString(digits) = reply else {
        return false;
    };
    digits.len() == keys && digits.iter().all(|digit| (b'0'..=most).contains(digit))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reply_shape_requires_one_digit_per_key() {
        let fits =
            |shape: ReplyShape, digits: &str| shape.accepts(&Value::BulkString(digits.into()));
        assert!(fits(ReplyShape::Digits(2), "10") && fits(ReplyShape::OneOrDigits(2), "30"));
        for wrong in ["1", "111", "1-", "14", ""] {
            assert!(
                !fits(ReplyShape::Digits(2), wrong) && !fits(ReplyShape::OneOrDigits(2), wrong),
                "{wrong}"
            );
        }
        assert!(
            !fits(ReplyShape::Digits(2), "12"),
            "an extension notifies nobody"
        );
    }

    #[test]
    fn the_time_reply_shape_rejects_an_implausibly_small_timestamp() {
        let pair = |first| Value::Array(vec![Value::Int(first), Value::Int(0)]);
        assert!(ReplyShape::Time.accepts(&pair(1_800_000_000)));
        assert!(!ReplyShape::Time.accepts(&pair(1)));
    }
}
