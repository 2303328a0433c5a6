//! Commands, each with what a server may answer to it.

use redis::{Cmd, PushKind, ToRedisArgs, Value};

/// The first time whose seconds have ten digits, in microseconds since 1970. No other reply is so high a number.
pub(super) const TIME_MIN: i64 = 1_000_000_000_000_000;

/// A command, and what a server may answer to it.
#[derive(Clone)]
pub(crate) struct Question {
    cmd: Cmd,
    answer: Shape,
}

impl Question {
    /// `answer` is what servers may answer besides errors.
    pub(crate) fn new(name: &str, answer: Shape) -> Self {
        // Room for the usual arguments. A buffer that grows step by step is copied five times before it holds
        // a release.
        let mut cmd = Cmd::with_capacity(8, 256);
        cmd.arg(name);
        Self { cmd, answer }
    }

    pub(crate) fn arg(mut self, arg: impl ToRedisArgs) -> Self {
        self.cmd.arg(arg);
        self
    }
}

/// Commands that go out together.
#[derive(Default)]
pub(crate) struct Pipeline {
    pub(crate) bytes: Vec<u8>,
    /// What the servers may answer to each command.
    pub(crate) answers: Vec<Shape>,
}

impl Pipeline {
    pub(crate) fn ask(&mut self, question: &Question) -> &mut Self {
        question.cmd.write_packed_command(&mut self.bytes);
        self.answers.push(question.answer);
        self
    }
}

/// What a server may answer to a command, besides an error, in either version of the protocol. Any other
/// reply belongs to another command: the server is out of step, as Valkey 9.0 is once it has torn a message,
/// and what follows would pass for locks that nobody has granted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Shape {
    #[cfg(test)]
    Any,
    Okay,
    /// `OK`, or nothing where a condition is not met.
    OkayOrNil,
    /// A number between these two.
    Number(i64, i64),
    Text,
    TextOrNil,
    /// The score of a member, if there is one.
    Score,
    /// Seconds and microseconds, or the two as one number.
    Time,
    /// A list of any length.
    List,
    /// A list of this length.
    ListOf(usize),
    /// Names with their values.
    Map,
    Subscribed,
    /// For each key, of this number, a digit: 0 or 1.
    Digits(usize),
    /// 1 for all, or else a digit for each key: 0 to 3.
    OneOrDigits(usize),
    /// 1 for all, or else an answer to each caller, of this number.
    OneOrEach(usize),
}

impl Shape {
    /// Whether a server may answer this.
    pub(crate) fn fits(self, reply: &Value) -> bool {
        if let Value::ServerError(_) = reply {
            return true;
        }
        let is_one = matches!(reply, Value::Int(1));
        match self {
            #[cfg(test)]
            Self::Any => true,
            Self::Okay => matches!(reply, Value::Okay),
            Self::OkayOrNil => matches!(reply, Value::Okay | Value::Nil),
            Self::Number(least, most) => {
                matches!(reply, Value::Int(number) if (least..=most).contains(number))
            }
            Self::Text => matches!(reply, Value::BulkString(_) | Value::VerbatimString { .. }),
            Self::TextOrNil => matches!(reply, Value::BulkString(_) | Value::Nil),
            Self::Score => matches!(reply, Value::Double(_) | Value::BulkString(_) | Value::Nil),
            Self::Time => {
                matches!(reply, Value::Int(TIME_MIN..))
                    || matches!(reply, Value::Array(parts) if matches!(parts[..], [Value::BulkString(_), Value::BulkString(_)]))
            }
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

fn is_list_of(length: usize, reply: &Value) -> bool {
    matches!(reply, Value::Array(list) if list.len() == length)
}

/// RESP2 has lists in the place of maps.
fn is_map(reply: &Value) -> bool {
    matches!(reply, Value::Map(_)) || matches!(reply, Value::Array(list) if list.len() % 2 == 0)
}

/// A name of a lock may have as many characters as there are keys.
fn are_digits(keys: usize, most: u8, reply: &Value) -> bool {
    let Value::BulkString(digits) = reply else {
        return false;
    };
    digits.len() == keys && digits.iter().all(|digit| (b'0'..=most).contains(digit))
}

#[cfg(test)]
mod tests;
