//! The node's record as Redis keeps it: a hash, which only a client that has read the latest version may
//! change. An operator declares in it that the node is new, by `redlock init`.

use std::collections::BTreeMap;
use std::str::FromStr;

use redis::Value;

use super::commands::RECORD;
use super::commands::command::{Command, Replies};
use super::commands::script_call::Part;
use super::commands::scripts::{DECLARE, WRITE_RECORD};
use super::connection::{self, Question, Shape};
use super::failure;
use super::multiplexer::Wire;
use crate::error::NodeFailure;
use crate::protocol::{
    ChangeProgress, ListUse, MemoryBreak, MetNode, NamedNodes, PeerClock, Record, RecordChange,
    Span,
};
use crate::types::internal_key;

/// How often a change is tried again because another client was faster. Each failed try means that some other
/// client has written, so of many clients that connect at once all but a few soon find nothing left to write.
pub(super) const TRIES: usize = 32;

const TTL: &str = "ttl:";
const LIST: &str = "list:";
const MET: &str = "met:";
const CLOCK: &str = "clock:";

/// The names of fields that a record may lack.
const OPTIONAL: [&str; 5] = ["durable", "declared", "unused", "evicted", "retention"];

/// A record as it was read.
#[derive(Clone, Debug, Default)]
pub(super) struct Stored {
    /// The id and the sequence; empty strings where the hash has none.
    version: [String; 2],
    /// `None` where there is no record or an incomplete one, which proves nothing.
    pub(super) record: Option<Record>,
    /// Whether an operator declared the node new; true even before there is a record.
    pub(super) is_declared: bool,
    /// The fields of an incomplete record, which the next one replaces.
    remains: Texts,
}

pub(super) fn read() -> Question {
    Question::new("HGETALL", Shape::Map).arg(internal_key(RECORD))
}

impl Stored {
    pub(super) fn parse(reply: &Value) -> Result<Self, NodeFailure> {
        let fields = fields(connection::answer(reply)?);
        let fields = fields.ok_or_else(|| failure::of_reply("HGETALL", reply))?;
        let version =
            ["id", "sequence"].map(|name| get(&fields, name).unwrap_or_default().to_owned());
        let record = record(&fields);
        let is_declared = get(&fields, "declared").is_some();
        let remains = match &record {
            Some(_) => Texts::new(),
            None => fields
                .into_iter()
                .filter(|(name, _)| is_ours(name))
                .map(|(name, text)| (name.to_owned(), text.to_owned()))
                .collect(),
        };
        Ok(Self {
            version,
            record,
            is_declared,
            remains,
        })
    }
}

/// The fields of the hash, in any order. Nearly all records are so small that searching costs less than a
/// map.
type Fields<'a> = [(&'a str, &'a str)];

/// The fields in a reply. They are borrowed, because each client reads each record every few seconds.
fn fields(reply: &Value) -> Option<Vec<(&str, &str)>> {
    fn text(value: &Value) -> Option<&str> {
        let Value::BulkString(bytes) = value else {
            return None;
        };
        str::from_utf8(bytes).ok()
    }
    let pairs = reply.as_map_iter()?;
    let fields = pairs.map(|(name, value)| Some((text(name)?, text(value)?)));
    fields.collect()
}

/// Returns `None` for an empty field as well.
fn get<'a>(fields: &Fields<'a>, name: &str) -> Option<&'a str> {
    let (_, text) = fields.iter().find(|(field, _)| *field == name)?;
    Some(*text).filter(|text| !text.is_empty())
}

fn one<T: Text>(fields: &Fields<'_>, name: &str) -> Option<T> {
    T::from_text(get(fields, name)?)
}

/// The fields whose names begin with `kind`, by the rest of their names.
fn all<N: Text + Ord, T: Text>(fields: &Fields<'_>, kind: &str) -> BTreeMap<N, T> {
    let all = fields.iter().filter_map(|(name, text)| {
        let name = name.strip_prefix(kind)?;
        Some((N::from_text(name)?, T::from_text(text)?))
    });
    all.collect()
}

fn record(fields: &Fields<'_>) -> Option<Record> {
    let past = get(fields, "past").unwrap_or_default().split(' ');
    Some(Record {
        id: one(fields, "id")?,
        sequence: one(fields, "sequence")?,
        run: one(fields, "run")?,
        past: past.filter_map(RecordChange::from_text).collect(),
        replication_id: one(fields, "replication_id")?,
        is_durable: get(fields, "durable").is_some(),
        made: one(fields, "made")?,
        memory_since: one(fields, "whole")?,
        broken_by: one(fields, "broken_by")?,
        is_declared: get(fields, "declared").is_some(),
        unused_since: one(fields, "unused")
            .filter(|Span { last, .. }| Some(*last) == one(fields, "whole"))
            .map(|Span { first, .. }| first),
        evicted_keys: one(fields, "evicted_keys")?,
        evicted: one(fields, "evicted"),
        announced: all(fields, TTL),
        lists: all(fields, LIST),
        met: all(fields, MET),
        clocks: all(fields, CLOCK),
        retention: one(fields, "retention").map(|Span { first, last }| (first, last)),
    })
}

type Texts = BTreeMap<String, String>;

/// The fields of a record, with their texts.
fn texts(record: &Record) -> Texts {
    let past: Vec<_> = record.past.iter().map(Text::to_text).collect();
    let always = [
        ("id", record.id.clone()),
        ("sequence", record.sequence.to_text()),
        ("run", record.run.clone()),
        ("past", past.join(" ")),
        ("replication_id", record.replication_id.clone()),
        ("made", record.made.to_text()),
        // The name of format 1.
        ("whole", record.memory_since.to_text()),
        ("broken_by", record.broken_by.to_text()),
        ("evicted_keys", record.evicted_keys.to_text()),
    ];
    let retention = record.retention.map(|(first, last)| Span { first, last });
    let optional = [
        ("durable", record.is_durable.then(|| "1".to_owned())),
        ("declared", record.is_declared.then(|| "1".to_owned())),
        // With the time of the memory that it belongs to: clients of 0.1.0 and 0.1.1 change that alone.
        (
            "unused",
            record.unused_since.map(|first| {
                let last = record.memory_since;
                Span { first, last }.to_text()
            }),
        ),
        ("evicted", record.evicted.map(|at| at.to_text())),
        ("retention", retention.map(|span| span.to_text())),
    ];
    let optional = optional
        .into_iter()
        .filter_map(|(name, text)| Some((name, text?)));
    let single = always.into_iter().chain(optional);
    let mut texts: Texts = single.map(|(name, text)| (name.to_owned(), text)).collect();
    add_all(&mut texts, TTL, &record.announced);
    add_all(&mut texts, LIST, &record.lists);
    add_all(&mut texts, MET, &record.met);
    add_all(&mut texts, CLOCK, &record.clocks);
    texts
}

fn add_all<N: Text, T: Text>(texts: &mut Texts, kind: &str, values: &BTreeMap<N, T>) {
    for (name, value) in values {
        texts.insert(kind.to_owned() + &name.to_text(), value.to_text());
    }
}

/// A value as it stands in a field, or in the name of one.
trait Text: Sized {
    /// Returns `None` for a text that cannot be read.
    fn from_text(text: &str) -> Option<Self>;
    fn to_text(&self) -> String;
}

/// Numbers and texts.
impl<T: FromStr + ToString> Text for T {
    fn from_text(text: &str) -> Option<Self> {
        text.parse().ok()
    }

    fn to_text(&self) -> String {
        self.to_string()
    }
}

/// `FIRST LAST`
impl Text for Span {
    fn from_text(text: &str) -> Option<Self> {
        let mut numbers = text.split(' ');
        Some(Self {
            first: numbers.next()?.parse().ok()?,
            last: numbers.next()?.parse().ok()?,
        })
    }

    fn to_text(&self) -> String {
        format!("{} {}", self.first, self.last)
    }
}

/// `AT LEAST MOST`
impl Text for PeerClock {
    fn from_text(text: &str) -> Option<Self> {
        let mut numbers = text.split(' ');
        Some(Self {
            at: numbers.next()?.parse().ok()?,
            least: numbers.next()?.parse().ok()?,
            most: numbers.next()?.parse().ok()?,
        })
    }

    fn to_text(&self) -> String {
        format!("{} {} {}", self.at, self.least, self.most)
    }
}

/// `RUN:SEQUENCE`
impl Text for RecordChange {
    fn from_text(text: &str) -> Option<Self> {
        let (run, sequence) = text.split_once(':')?;
        Some(Self {
            run: run.to_owned(),
            sequence: sequence.parse().ok()?,
        })
    }

    fn to_text(&self) -> String {
        format!("{}:{}", self.run, self.sequence)
    }
}

/// `FIRST RUN:SEQUENCE`
impl Text for MetNode {
    fn from_text(text: &str) -> Option<Self> {
        let (first, change) = text.split_once(' ')?;
        Some(Self {
            first: first.parse().ok()?,
            change: RecordChange::from_text(change)?,
        })
    }

    fn to_text(&self) -> String {
        format!("{} {}", self.first, self.change.to_text())
    }
}

/// `FIRST LAST`, and behind that `left`, and `closed` or `done`, where they apply.
impl Text for ListUse {
    fn from_text(text: &str) -> Option<Self> {
        let Span { first, last } = Span::from_text(text)?;
        let marks: Vec<_> = text.split(' ').skip(2).collect();
        let progress = if marks.contains(&"done") {
            ChangeProgress::Done
        } else if marks.contains(&"closed") {
            ChangeProgress::Closed
        } else {
            ChangeProgress::Begun
        };
        Some(Self {
            first,
            last,
            is_left: marks.contains(&"left"),
            progress,
        })
    }

    fn to_text(&self) -> String {
        let left = if self.is_left { " left" } else { "" };
        let progress = match self.progress {
            ChangeProgress::Begun => "",
            ChangeProgress::Closed => " closed",
            ChangeProgress::Done => " done",
        };
        format!("{} {}{left}{progress}", self.first, self.last)
    }
}

impl Text for NamedNodes {
    fn from_text(text: &str) -> Option<Self> {
        Self::parse(text)
    }

    fn to_text(&self) -> String {
        self.to_string()
    }
}

impl Text for MemoryBreak {
    fn from_text(text: &str) -> Option<Self> {
        match text {
            "made" => Some(Self::Made),
            "restarted" => Some(Self::Restarted),
            "promoted" => Some(Self::Promoted),
            "rolled back" => Some(Self::RolledBack),
            _ => None,
        }
    }

    fn to_text(&self) -> String {
        let text = match self {
            Self::Made => "made",
            Self::Restarted => "restarted",
            Self::Promoted => "promoted",
            Self::RolledBack => "rolled back",
        };
        text.to_owned()
    }
}

/// The names of the fields that are gone, and the fields that are new or have another text.
fn changes(old: &Texts, mut new: Texts) -> (Vec<&String>, Texts) {
    let gone = old.keys().filter(|name| !new.contains_key(*name)).collect();
    new.retain(|name, text| old.get(name) != Some(text));
    (gone, new)
}

/// Whether this version writes such a field beside those that every record has. Fields of other versions
/// stay.
fn is_ours(name: &str) -> bool {
    [TTL, LIST, MET, CLOCK]
        .iter()
        .any(|kind| name.starts_with(kind))
        || OPTIONAL.contains(&name)
}

/// Whether the record was written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RecordWrite {
    Written,
    /// Another client was faster, so nothing was written.
    Outdated,
}

impl Stored {
    /// Writes a record that differs, unless the stored one has changed since it was read.
    pub(super) async fn write(
        &self,
        record: &Record,
        connection: &Wire,
    ) -> Result<RecordWrite, NodeFailure> {
        if self.record.as_ref() == Some(record) {
            return Ok(RecordWrite::Written);
        }
        let replaced = self.record.as_ref().map(texts);
        let replaced = replaced.as_ref().unwrap_or(&self.remains);
        let (gone, changed) = changes(replaced, texts(record));
        let part = Part::new(&WRITE_RECORD, 256).key(&internal_key(RECORD));
        let part = self.version.iter().fold(part, Part::arg);
        let part = gone.iter().fold(part.arg(gone.len() as u64), Part::arg);
        let part = changed
            .iter()
            .fold(part, |part, (name, text)| part.arg(name).arg(text));
        let write = Command::new(part, |replies| replies.parse("EVALSHA"));
        Ok(if connection.send(write).await? {
            RecordWrite::Written
        } else {
            RecordWrite::Outdated
        })
    }
}

/// Changes the record of a node, if it has one.
pub(super) async fn change(
    connection: &Wire,
    change: impl Fn(&Record) -> Record,
) -> Result<(), NodeFailure> {
    for _ in 0..TRIES {
        let reply = connection.ask(&read()).await;
        let stored = Stored::parse(&reply.map_err(failure::of_command)?)?;
        let Some(record) = &stored.record else {
            return Ok(());
        };
        match stored.write(&change(record), connection).await? {
            RecordWrite::Written => return Ok(()),
            RecordWrite::Outdated => {}
        }
    }
    Err(changes_all_the_time())
}

pub(super) fn changes_all_the_time() -> NodeFailure {
    failure::unexpected("its record changes all the time")
}

/// The number of keys that a node may have to be declared new. Inspecting them takes the server some
/// milliseconds.
const DECLARED_KEYS_MAX: u32 = 10_000;

/// The result of declaring a node new.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Declared {
    /// The node is declared new, so a possible loss of locks does not quarantine it. Its votes count at once
    /// unless there is another reason against them, and until it restarts without being
    /// [durable](crate::Persistence::Durable).
    Now,
    /// The node had been declared new before.
    Before,
    /// Refused: the node's memory has been broken since clients first met it, so the node is not new. Its
    /// quarantine ends by itself.
    Older,
    /// Refused: the node holds a key that may be a lock, because the key expires and is not one of this
    /// library's internal keys.
    HoldsLocks,
    /// Refused: the node holds too many keys to be new.
    TooManyKeys,
}

/// Declares that a node is new and that nobody holds a lock on it, because an operator says so.
pub(crate) fn declare() -> Command<Declared> {
    let part = Part::new(&DECLARE, 256)
        .key(&internal_key(RECORD))
        .arg(&internal_key(""));
    Command::new(part.arg(u64::from(DECLARED_KEYS_MAX)), declared)
}

fn declared(replies: Replies) -> Result<Declared, NodeFailure> {
    let answer: String = replies.parse("EVALSHA")?;
    match answer.as_str() {
        "declared" => Ok(Declared::Now),
        "again" => Ok(Declared::Before),
        "older" => Ok(Declared::Older),
        "held" => Ok(Declared::HoldsLocks),
        "large" => Ok(Declared::TooManyKeys),
        _ => Err(failure::of_reply("EVALSHA", &Value::SimpleString(answer))),
    }
}

#[cfg(test)]
mod tests;
