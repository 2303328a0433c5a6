//! One lock as the commands of a script or a transaction see it, and the change that they make to it. The
//! change is carried out on the nodes afterwards, if the lock is still as it was.

use std::time::Duration;

use crate::refusal::Refusal;
use crate::wakeups::Signals;
use redlock_resp::Reply;

/// A lock that somebody holds, as clients see it, or as it may be held: then the nodes change nothing if it is not.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Held {
    pub(crate) value: Vec<u8>,
    /// For how long its holder may count on it; `None` for a key that does not expire.
    pub(crate) left: Option<Duration>,
    pub(crate) owner: Owner,
}

/// How the nodes recognize a lock that is to be changed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Owner {
    /// It was not taken through a server such as this one. Clients of ours leave it alone.
    Other,
    Token(String),
    /// Whoever has taken the lock with its value.
    OfValue,
}

impl Held {
    /// A lock that was taken with this value.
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

/// What becomes of a lock.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Change {
    Nothing,
    /// It was free.
    Take {
        value: Vec<u8>,
        ttl: Duration,
    },
    /// It lasts for this time from now on.
    Last(Duration),
    Delete,
}

/// A lock while commands run on it.
#[derive(Debug)]
pub(crate) struct Draft<'a> {
    name: &'a [u8],
    found: Option<&'a Held>,
    /// The time of a lock for which the client gives none.
    longest: Duration,
    change: Change,
    /// Whether a command was told how much time is left.
    has_told_time: bool,
    /// Whether a command was to delete the lock.
    is_released: bool,
    signals: Signals,
    /// Why nothing may come of it all, whatever a script makes of the error.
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

    /// What the commands have changed.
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

    /// Whether the commands have told somebody how much time is left.
    pub(crate) fn has_told_time(&self) -> bool {
        self.has_told_time
    }

    /// Runs one command, which is in capitals.
    ///
    /// # Errors
    ///
    /// It is none that can be carried out on a quorum. Then nothing is.
    pub(crate) fn call(&mut self, request: &[Vec<u8>]) -> Result<Reply, Refusal> {
        let reply = self.answer(request);
        if let Err(refusal) = &reply {
            self.refusal.get_or_insert(refusal.clone());
        }
        reply
    }

    /// As [`call`](Self::call), for a script, which may also tell others that it releases the lock.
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
        // Of those without a name, none is complete.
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
            // No lock lasts for ever here.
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

    /// The lock after the commands so far.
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

    /// Whether the lock may get this time by a condition of `EXPIRE`.
    fn is_met(&mut self, condition: &str, ttl: Duration) -> Result<bool, Refusal> {
        self.has_told_time = true;
        let left = self.held().and_then(|held| held.left);
        match condition {
            // Each lock has a time.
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

    /// The lock is held, and lasts for this time.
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
            // The value stays the one with which the lock was taken.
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
    /// `KEEPTTL`: a lock that is held keeps its time.
    pub(crate) keeps_time: bool,
    pub(crate) only_if: Option<OnlyIf>,
}

/// The condition of `SET`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum OnlyIf {
    /// `NX`.
    Free,
    /// `XX`: the holder sets the time.
    Present,
    /// `IFEQ`, with the value.
    Is(Vec<u8>),
}

pub(crate) fn takes_away() -> Refusal {
    Refusal::Lock("'SET' without NX would take the lock from its holder: add NX".to_owned())
}

impl SetOptions {
    /// # Errors
    ///
    /// There is an option that has no meaning for a lock, or a wrong time.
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
                // PHP's extension takes an `ERR` for the answer that the lock was free.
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

/// The commands about locks. All but the last two begin with the name of the lock.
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

/// The names of the locks that a command is about; none for other commands.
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

/// The command, which is in capitals, and its arguments.
pub(crate) fn split(request: &[Vec<u8>]) -> (&str, &[Vec<u8>]) {
    let Some((command, arguments)) = request.split_first() else {
        return ("", &[]);
    };
    (
        str::from_utf8(known_part(command)).unwrap_or_default(),
        arguments,
    )
}

/// In capitals.
pub(crate) fn word(bytes: &[u8]) -> String {
    String::from_utf8_lossy(known_part(bytes)).to_uppercase()
}

/// What of a word is shown and compared: all known ones are shorter.
fn known_part(word: &[u8]) -> &[u8] {
    &word[..word.len().min(32)]
}

pub(crate) fn number(text: &[u8]) -> Result<i64, Refusal> {
    redlock_resp::number(text)
        .ok_or_else(|| Refusal::redis("ERR value is not an integer or out of range"))
}

/// As `GETRANGE`: both ends belong to the range, and negative ones count from the end.
fn range(value: &[u8], start: i64, end: i64) -> Vec<u8> {
    let length = i64::try_from(value.len()).unwrap_or(i64::MAX);
    let place = |at: i64| if at < 0 { (length + at).max(0) } else { at };
    let first = place(start);
    let behind = place(end).saturating_add(1).min(length);
    // An end that is before the first byte is the first byte, except beside a start that comes later.
    if first >= behind || start < 0 && end < 0 && start > end {
        return Vec::new();
    }
    let first = usize::try_from(first).unwrap_or(usize::MAX);
    let behind = usize::try_from(behind).unwrap_or(usize::MAX);
    value.get(first..behind).unwrap_or_default().to_vec()
}

/// The time from now on; none if it has passed.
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
