//! An optimistic transaction on one lock. A command, a script or a `MULTI` block runs against a
//! local draft of the lock, which records the resulting change. The change is then applied on the
//! nodes, provided that the lock's state is still the same.

use std::time::Duration;

use crate::refusal::Refusal;
use crate::wakeups::Signals;
use redlock_resp::Reply;

/// A held lock as clients see it. The state was either read from the nodes or guessed; if a guess
/// is wrong, the nodes change nothing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Held {
    pub(crate) value: Vec<u8>,
    /// The remaining time that the holder may rely on; `None` for a key without expiry, or in a
    /// guess.
    pub(crate) left: Option<Duration>,
    pub(crate) owner: Owner,
}

/// How the nodes identify the lock that is to be changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Owner {
    /// The lock was not acquired through `redlock serve`. Clients of this server cannot change it.
    Other,
    Token(String),
    /// The lock is identified by the value with which it was acquired, whatever its token.
    OfValue,
}

impl Held {
    /// A lock that is assumed to have been acquired with this value.
    pub(crate) fn of_value(value: &[u8]) -> Self {
        Self {
            value: value.to_vec(),
            left: None,
            owner: Owner::OfValue,
        }
    }

    fn is_ours(&self) -> bool {
        self.owner != Owner::Other
    }
}

/// The net effect of a transaction on its lock.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Change {
    Nothing,
    /// Acquire the lock, which was free.
    Take {
        value: Vec<u8>,
        ttl: Duration,
    },
    /// Set the lock's TTL to this duration, counted from now.
    Last(Duration),
    Delete,
}

/// The local copy of one lock on which commands run. It records their net change.
#[derive(Debug)]
pub(crate) struct Draft<'a> {
    name: &'a [u8],
    found: Option<&'a Held>,
    /// The TTL of a lock for which the client specifies none.
    longest: Duration,
    change: Change,
    /// Whether the result of a command depended on the lock's remaining TTL.
    has_told_time: bool,
    /// Whether a command tried to delete the lock.
    is_released: bool,
    signals: Signals,
    /// The first refusal of a command. It aborts the whole transaction, even if a script catches
    /// the error.
    refusal: Option<Refusal>,
}

impl<'a> Draft<'a> {
    pub(crate) fn new(name: &'a [u8], found: Option<&'a Held>, longest: Duration) -> Self {
        Self {
            name,
            found,
            longest,
            change: Change::Nothing,
            has_told_time: false,
            is_released: false,
            signals: Signals::default(),
            refusal: None,
        }
    }

    /// Returns the net change that the commands have made.
    ///
    /// # Errors
    ///
    /// A command was refused.
    pub(crate) fn into_change(self) -> Result<Change, Refusal> {
        if let Some(refusal) = self.refusal {
            return Err(refusal);
        }
        if let Some(request) = self.signals.other() {
            let (command, arguments) = split(request);
            return Err(names_another(command, &arguments[0]));
        }
        match &self.signals.first {
            Some(request) if !self.is_released => Err(Refusal::unknown(split(request).0)),
            Some(_) | None => Ok(self.change),
        }
    }

    /// Whether the result of any command depended on the lock's remaining TTL.
    pub(crate) fn has_told_time(&self) -> bool {
        self.has_told_time
    }

    /// Runs one command on the draft. The command's name must be in upper case.
    ///
    /// # Errors
    ///
    /// The command cannot be executed on a quorum. This aborts the whole transaction.
    pub(crate) fn call(&mut self, request: &[Vec<u8>]) -> Result<Reply, Refusal> {
        let reply = self.answer(request);
        if let Err(refusal) = &reply {
            self.refusal.get_or_insert(refusal.clone());
        }
        reply
    }

    /// Runs one command of a script. Works like [`call`](Self::call), but also accepts the commands
    /// with which a release script wakes waiters.
    pub(crate) fn call_of_script(&mut self, request: &[Vec<u8>]) -> Result<Reply, Refusal> {
        match self.signals.answer(request, self.name) {
            Some(reply) => Ok(reply),
            None => self.call(request),
        }
    }

    fn answer(&mut self, request: &[Vec<u8>]) -> Result<Reply, Refusal> {
        let (command, arguments) = split(request);
        if let Some(other) = names(request).iter().find(|name| **name != self.name) {
            return Err(names_another(command, other));
        }
        // Every supported command needs at least the name of a lock.
        let (command, rest) = match arguments {
            [_, rest @ ..] => (command, rest),
            [] if COMMANDS.contains(&command) => return Err(Refusal::arguments(command)),
            [] => return Err(Refusal::unknown(command)),
        };
        match (command, rest) {
            ("GET", []) => Ok(self.value()),
            ("MGET", []) => Ok(Reply::Array(vec![self.value()])),
            ("GETRANGE", [start, end]) => {
                let value = self.held().map_or(Vec::new(), |held| held.value);
                Ok(Reply::Bulk(range(&value, number(start)?, number(end)?)))
            }
            ("EXISTS", []) => Ok(Reply::Int(self.held().is_some().into())),
            ("TTL", []) => Ok(self.left(|left| (left.as_millis() + 500) / 1000)),
            ("PTTL", []) => Ok(self.left(|left| left.as_millis())),
            ("DEL" | "UNLINK" | "DELEX", []) => Ok(self.delete()),
            ("DELIFEQ", [value]) => Ok(self.delete_if(value)),
            ("DELEX", [condition, value]) if word(condition) == "IFEQ" => Ok(self.delete_if(value)),
            ("DELEX", _) => Err(Refusal::syntax("'DELEX' has IFEQ alone here")),
            ("EXPIRE", [time, conditions @ ..]) => self.expire("EX", time, conditions),
            ("PEXPIRE", [time, conditions @ ..]) => self.expire("PX", time, conditions),
            ("EXPIREAT", [time, conditions @ ..]) => self.expire("EXAT", time, conditions),
            ("PEXPIREAT", [time, conditions @ ..]) => self.expire("PXAT", time, conditions),
            // Every lock expires on this server, so `PERSIST` sets the longest TTL.
            ("PERSIST", []) => {
                let is_ours = self.held().is_some_and(|held| held.is_ours());
                if is_ours {
                    self.last(self.longest);
                }
                Ok(Reply::Int(is_ours.into()))
            }
            ("SET", [value, options @ ..]) => self.set(value, &SetOptions::parse(options)?),
            ("MSET", [value]) => self.set(value, &SetOptions::default()),
            ("SETEX", [time, value]) => self.set_for("EX", time, value),
            ("PSETEX", [time, value]) => self.set_for("PX", time, value),
            ("SETNX" | "MSETNX", [value]) => {
                let options = SetOptions {
                    only_if: Some(OnlyIf::Free),
                    ..SetOptions::default()
                };
                let reply = self.set(value, &options)?;
                Ok(Reply::Int((reply == Reply::ok()).into()))
            }
            _ if COMMANDS.contains(&command) => Err(Refusal::arguments(command)),
            _ => Err(Refusal::unknown(command)),
        }
    }

    /// The state of the lock after the commands so far; `None` if it is free.
    fn held(&self) -> Option<Held> {
        match &self.change {
            Change::Nothing => self.found.cloned(),
            Change::Take { value, ttl } => Some(Held {
                left: Some(*ttl),
                ..Held::of_value(value)
            }),
            Change::Last(ttl) => self.found.map(|held| Held {
                left: Some(*ttl),
                ..held.clone()
            }),
            Change::Delete => None,
        }
    }

    fn value(&self) -> Reply {
        self.held()
            .map_or(Reply::Nil, |held| Reply::Bulk(held.value))
    }

    fn left(&mut self, unit: impl Fn(Duration) -> u128) -> Reply {
        self.has_told_time = true;
        Reply::Int(match self.held() {
            None => -2,
            Some(Held { left: None, .. }) => -1,
            Some(Held {
                left: Some(left), ..
            }) => i64::try_from(unit(left)).unwrap_or(i64::MAX),
        })
    }

    fn delete(&mut self) -> Reply {
        self.is_released = true;
        let is_ours = self.held().is_some_and(|held| held.is_ours());
        if is_ours {
            self.change = match self.change {
                Change::Take { .. } => Change::Nothing,
                Change::Nothing | Change::Last(_) | Change::Delete => Change::Delete,
            };
        }
        Reply::Int(is_ours.into())
    }

    fn delete_if(&mut self, value: &[u8]) -> Reply {
        if self.held().is_some_and(|held| held.value == value) {
            self.delete()
        } else {
            Reply::Int(0)
        }
    }

    fn expire(
        &mut self,
        unit: &str,
        time: &[u8],
        conditions: &[Vec<u8>],
    ) -> Result<Reply, Refusal> {
        let ttl = duration(unit, time)?;
        for condition in conditions {
            if !self.is_met(&word(condition), ttl)? {
                return Ok(Reply::Int(0));
            }
        }
        if ttl.is_zero() {
            return Ok(self.delete());
        }
        let is_ours = self.held().is_some_and(|held| held.is_ours());
        if is_ours {
            self.last(ttl);
        }
        Ok(Reply::Int(is_ours.into()))
    }

    /// Whether a condition of `EXPIRE` (`XX`, `GT`, `LT`) allows the lock to get this TTL.
    fn is_met(&mut self, condition: &str, ttl: Duration) -> Result<bool, Refusal> {
        self.has_told_time = true;
        let left = self.held().and_then(|held| held.left);
        match condition {
            // Every lock has a TTL.
            "XX" => Ok(true),
            "GT" => Ok(left.is_some_and(|left| left < ttl)),
            "LT" => Ok(left.is_none_or(|left| ttl < left)),
            "NX" => Err(Refusal::Lock(
                "'EXPIRE' with NX is for keys without a time, and each lock has one here"
                    .to_owned(),
            )),
            other => Err(Refusal::syntax(&format!("'EXPIRE' with {other}"))),
        }
    }

    /// Sets the TTL of the lock, which must be held.
    fn last(&mut self, time: Duration) {
        match &mut self.change {
            Change::Take { ttl, .. } => *ttl = time,
            change @ (Change::Nothing | Change::Last(_) | Change::Delete) => {
                *change = Change::Last(time);
            }
        }
    }

    fn set_for(&mut self, unit: &str, time: &[u8], value: &[u8]) -> Result<Reply, Refusal> {
        let options = SetOptions::parse(&[unit.into(), time.to_vec()])?;
        self.set(value, &options)
    }

    fn set(&mut self, value: &[u8], options: &SetOptions) -> Result<Reply, Refusal> {
        let ttl = options.ttl.unwrap_or(self.longest);
        let held = self.held();
        let is_met = match &options.only_if {
            None => true,
            Some(OnlyIf::Free) => held.is_none(),
            Some(OnlyIf::Present) => held.as_ref().is_some_and(Held::is_ours),
            Some(OnlyIf::Is(expected)) => held.as_ref().is_some_and(|held| held.value == *expected),
        };
        match held {
            _ if !is_met => return Ok(Reply::Nil),
            None if self.change == Change::Delete => {
                return Err(Refusal::Lock(
                    "a script or transaction cannot release a lock and take it again here"
                        .to_owned(),
                ));
            }
            None => {
                self.change = Change::Take {
                    value: value.to_vec(),
                    ttl,
                };
            }
            Some(held) if options.keeps_time => {
                if held.value != value {
                    return Err(Refusal::Lock(
                        "a lock keeps the value with which it was taken".to_owned(),
                    ));
                }
            }
            // Only the TTL changes. The lock keeps the value with which it was acquired.
            Some(held)
                if held.is_ours()
                    && (held.value == value || options.only_if == Some(OnlyIf::Present)) =>
            {
                self.last(ttl);
            }
            Some(_) => return Err(takes_away()),
        }
        Ok(Reply::ok())
    }
}

fn names_another(command: &str, name: &[u8]) -> Refusal {
    let name = String::from_utf8_lossy(name);
    Refusal::Lock(format!(
        "'{command}' names {name:?}: a command, script or transaction has one lock here, which a script names as KEYS[1]"
    ))
}

/// The options of `SET`.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct SetOptions {
    pub(crate) ttl: Option<Duration>,
    /// `KEEPTTL`: a held lock keeps its TTL.
    pub(crate) keeps_time: bool,
    pub(crate) only_if: Option<OnlyIf>,
}

/// The condition of `SET`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum OnlyIf {
    /// `NX`: only if the lock is free.
    Free,
    /// `XX`: only if the lock is held. A holder uses this to set the TTL.
    Present,
    /// `IFEQ`: only if the lock has this value.
    Is(Vec<u8>),
}

pub(crate) fn takes_away() -> Refusal {
    Refusal::Lock("'SET' without NX would take the lock from its holder: add NX".to_owned())
}

impl SetOptions {
    /// Parses the arguments of `SET` that follow the value.
    ///
    /// # Errors
    ///
    /// An option makes no sense for a lock, or the expiry time is invalid.
    pub(crate) fn parse(options: &[Vec<u8>]) -> Result<Self, Refusal> {
        let mut parsed = Self::default();
        let mut rest = options.iter();
        while let Some(option) = rest.next() {
            let option = word(option);
            let only_if = match &*option {
                "NX" => OnlyIf::Free,
                "XX" => OnlyIf::Present,
                "IFEQ" => {
                    let value = rest
                        .next()
                        .ok_or_else(|| Refusal::syntax("IFEQ lacks its value"))?;
                    OnlyIf::Is(value.clone())
                }
                "EX" | "PX" | "EXAT" | "PXAT" if parsed.ttl.is_none() && !parsed.keeps_time => {
                    let time = rest
                        .next()
                        .ok_or_else(|| Refusal::syntax("the time is missing"))?;
                    let ttl = duration(&option, time)?;
                    if ttl.is_zero() {
                        return Err(Refusal::redis("ERR invalid expire time in 'set' command"));
                    }
                    parsed.ttl = Some(ttl);
                    continue;
                }
                "KEEPTTL" if parsed.ttl.is_none() => {
                    parsed.keeps_time = true;
                    continue;
                }
                // Not an `ERR`: phpredis would mistake that for the reply that the lock was free.
                "GET" => return Err(Refusal::Lock("'SET' with GET is not served".to_owned())),
                other => return Err(Refusal::syntax(&format!("'SET' with {other} is no lock"))),
            };
            if parsed.only_if.replace(only_if).is_some() {
                return Err(Refusal::syntax("'SET' has two conditions"));
            }
        }
        Ok(parsed)
    }
}

/// The supported lock commands. The first argument is the lock's name, except for `EVAL` and
/// `EVALSHA`.
const COMMANDS: [&str; 24] = [
    "GET",
    "MGET",
    "GETRANGE",
    "EXISTS",
    "TTL",
    "PTTL",
    "DEL",
    "UNLINK",
    "DELEX",
    "DELIFEQ",
    "EXPIRE",
    "PEXPIRE",
    "EXPIREAT",
    "PEXPIREAT",
    "PERSIST",
    "SET",
    "SETEX",
    "PSETEX",
    "MSET",
    "SETNX",
    "MSETNX",
    "WATCH",
    "EVAL",
    "EVALSHA",
];

/// Returns the names of the locks that a command acts on. Empty if it is not a lock command.
pub(crate) fn names(request: &[Vec<u8>]) -> Vec<&[u8]> {
    let (command, arguments) = split(request);
    let names = match (command, arguments) {
        ("DEL" | "UNLINK" | "EXISTS" | "MGET" | "WATCH", names) => names,
        ("MSET" | "MSETNX", pairs) => {
            return pairs.iter().step_by(2).map(Vec::as_slice).collect();
        }
        ("EVAL" | "EVALSHA", [_, count, rest @ ..]) => {
            let count = number(count).unwrap_or(0);
            &rest[..usize::try_from(count).unwrap_or(0).min(rest.len())]
        }
        (command, [name, ..]) if COMMANDS.contains(&command) => std::slice::from_ref(name),
        _ => &[],
    };
    names.iter().map(Vec::as_slice).collect()
}

/// Splits a request into the command's name and its arguments. The name must already be in upper
/// case.
pub(crate) fn split(request: &[Vec<u8>]) -> (&str, &[Vec<u8>]) {
    let Some((command, arguments)) = request.split_first() else {
        return ("", &[]);
    };
    (
        str::from_utf8(known_part(command)).unwrap_or_default(),
        arguments,
    )
}

/// Converts a keyword, such as a subcommand or an option, to upper case.
pub(crate) fn word(bytes: &[u8]) -> String {
    String::from_utf8_lossy(known_part(bytes)).to_uppercase()
}

/// Truncates a keyword to the 32 bytes that are compared and shown in errors. All known keywords
/// are shorter.
fn known_part(word: &[u8]) -> &[u8] {
    &word[..word.len().min(32)]
}

pub(crate) fn number(text: &[u8]) -> Result<i64, Refusal> {
    redlock_resp::number(text)
        .ok_or_else(|| Refusal::redis("ERR value is not an integer or out of range"))
}

/// Returns a substring as `GETRANGE` does: both ends are inclusive, and negative indexes count from
/// the end.
fn range(value: &[u8], start: i64, end: i64) -> Vec<u8> {
    let length = i64::try_from(value.len()).unwrap_or(i64::MAX);
    let place = |at: i64| if at < 0 { (length + at).max(0) } else { at };
    let first = place(start);
    let behind = place(end).saturating_add(1).min(length);
    // An end before the first byte is clamped to the first byte, unless both indexes are negative
    // and the start is after the end.
    if first >= behind || start < 0 && end < 0 && start > end {
        return Vec::new();
    }
    let first = usize::try_from(first).unwrap_or(usize::MAX);
    let behind = usize::try_from(behind).unwrap_or(usize::MAX);
    value.get(first..behind).unwrap_or_default().to_vec()
}

/// Parses an expiry argument (`EX`, `PX`, `EXAT` or `PXAT`) into a TTL from now. Returns zero if
/// the time has passed.
fn duration(unit: &str, text: &[u8]) -> Result<Duration, Refusal> {
    let number = u64::try_from(number(text)?).unwrap_or(0);
    Ok(match unit {
        "EX" => Duration::from_secs(number),
        "PX" => Duration::from_millis(number),
        "EXAT" => since_1970(Duration::from_secs(number)),
        _ => since_1970(Duration::from_millis(number)),
    })
}

#[expect(
    clippy::disallowed_methods,
    reason = "the client has given a time of day"
)]
fn since_1970(until: Duration) -> Duration {
    let now = std::time::SystemTime::now()
        .duration_since(std::time::UNIX_EPOCH)
        .unwrap_or_default();
    until.saturating_sub(now)
}
