//! The storage format of a node's record: a Redis hash that is updated by compare-and-set, so that
//! only a client that has read the latest version can change it. Also contains the command by which
//! `redlock init` declares a node new.

use std::collections::BTreeMap;
use std::str::FromStr;
use std::sync::Arc;

use redis::Value;

use super::classify_errors;
use super::commands::RECORD_KEY;
use super::commands::command::{Command, Replies};
use super::commands::script_call::ScriptCall;
use super::commands::scripts::{DECLARE, WRITE_RECORD};
use super::connection::{self, ReplyShape, Request};
use super::lock_multiplexer::Multiplexer;
use crate::error::NodeFailure;
use crate::protocol::{
    AnnouncementTimes, ChangeProgress, ClockOffset, KnownPeer, Membership, MembershipUsage,
    NodeRecord, RecordVersion, StateLoss, WRITE_TRIES_MAX,
};
use crate::types::internal_key;

const TTL_PREFIX: &str = "ttl:";
const LIST_PREFIX: &str = "list:";
const PEER_PREFIX: &str = "met:";
const CLOCK_PREFIX: &str = "clock:";

/// The names of a record's optional fields.
const OPTIONAL_FIELDS: [&str; 5] = ["durable", "declared", "unused", "evicted", "retention"];

/// A record as it was read from a node, with the version that a compare-and-set needs.
#[derive(Clone, Debug, Default)]
pub(super) struct StoredRecord {
    /// The record's `id` and `sequence` fields; empty strings if the hash lacks them.
    version: [String; 2],
    /// The parsed node record; `None` if the hash is absent or lacks a required field. An
    /// incomplete record is no evidence of the node's history.
    pub(super) record: Option<Arc<NodeRecord>>,
    /// Whether an operator has declared the node new. Can be true before a record exists.
    pub(super) is_declared: bool,
    /// The leftover fields of an incomplete record, which the next write replaces.
    leftover_fields: EncodedFields,
}

pub(super) fn read_request() -> Request {
    Request::new("HGETALL", ReplyShape::Map).arg(internal_key(RECORD_KEY))
}

impl StoredRecord {
    pub(super) fn parse(reply: &Value) -> Result<Self, NodeFailure> {
        let fields = extract_fields(connection::check_reply(reply)?);
        let fields = fields.ok_or_else(|| classify_errors::unexpected_reply("HGETALL", reply))?;
        let version = ["id", "sequence"]
            .map(|name| field_value(&fields, name).unwrap_or_default().to_owned());
        let record = decode_record(&fields).map(Arc::new);
        let is_declared = field_value(&fields, "declared").is_some();
        let remains = match &record {
            Some(_) => EncodedFields::new(),
            None => fields
                .into_iter()
                .filter(|(name, _)| is_known_optional_field(name))
                .map(|(name, text)| (name.to_owned(), text.to_owned()))
                .collect(),
        };
        Ok(Self {
            version,
            record,
            is_declared,
            leftover_fields: remains,
        })
    }
}

/// The fields of the hash as name-value pairs, in any order. Nearly all records are so small that a
/// linear search is cheaper than a map.
type Fields<'a> = [(&'a str, &'a str)];

/// Extracts the fields from an `HGETALL` reply. They are borrowed rather than copied, because this
/// runs often: each client reads each node record every few seconds.
fn extract_fields(reply: &Value) -> Option<Vec<(&str, &str)>> {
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

/// Returns the value of the field `name`; `None` if the field is absent or empty.
fn field_value<'a>(fields: &Fields<'a>, name: &str) -> Option<&'a str> {
    let (_, text) = fields.iter().find(|(field, _)| *field == name)?;
    Some(*text).filter(|text| !text.is_empty())
}

fn parse_field<T: FieldCodec>(fields: &Fields<'_>, name: &str) -> Option<T> {
    T::from_text(field_value(fields, name)?)
}

/// Parses all fields whose names have the prefix `kind`, into a map keyed by the rest of the name.
fn parse_prefixed_fields<N: FieldCodec + Ord, T: FieldCodec>(
    fields: &Fields<'_>,
    kind: &str,
) -> BTreeMap<N, T> {
    let all = fields.iter().filter_map(|(name, text)| {
        let name = name.strip_prefix(kind)?;
        Some((N::from_text(name)?, T::from_text(text)?))
    });
    all.collect()
}

fn decode_record(fields: &Fields<'_>) -> Option<NodeRecord> {
    let past = field_value(fields, "past").unwrap_or_default().split(' ');
    Some(NodeRecord {
        id: parse_field(fields, "id")?,
        sequence: parse_field(fields, "sequence")?,
        run: parse_field(fields, "run")?,
        past_runs: past.filter_map(RecordVersion::from_text).collect(),
        replication_id: parse_field(fields, "replication_id")?,
        is_durable: field_value(fields, "durable").is_some(),
        created_at: parse_field(fields, "made")?,
        intact_since: parse_field(fields, "whole")?,
        state_loss: parse_field(fields, "broken_by")?,
        is_declared_new: field_value(fields, "declared").is_some(),
        unused_since: parse_field(fields, "unused")
            .filter(|AnnouncementTimes { last, .. }| Some(*last) == parse_field(fields, "whole"))
            .map(|AnnouncementTimes { first, .. }| first),
        evicted_keys: parse_field(fields, "evicted_keys")?,
        last_eviction: parse_field(fields, "evicted"),
        announced_ttls: parse_prefixed_fields(fields, TTL_PREFIX),
        memberships: parse_prefixed_fields(fields, LIST_PREFIX),
        peers: parse_prefixed_fields(fields, PEER_PREFIX),
        clock_offsets: parse_prefixed_fields(fields, CLOCK_PREFIX),
        retention: parse_field(fields, "retention")
            .map(|AnnouncementTimes { first, last }| (first, last)),
    })
}

type EncodedFields = BTreeMap<String, String>;

/// Encodes a record as the fields of its hash.
fn encode_record(record: &NodeRecord) -> EncodedFields {
    let past: Vec<_> = record.past_runs.iter().map(FieldCodec::to_text).collect();
    let always = [
        ("id", record.id.clone()),
        ("sequence", record.sequence.to_text()),
        ("run", record.run.clone()),
        ("past", past.join(" ")),
        ("replication_id", record.replication_id.clone()),
        ("made", record.created_at.to_text()),
        // `intact_since` is stored as `whole`, its name in storage format 1.
        ("whole", record.intact_since.to_text()),
        ("broken_by", record.state_loss.to_text()),
        ("evicted_keys", record.evicted_keys.to_text()),
    ];
    let retention = record
        .retention
        .map(|(first, last)| AnnouncementTimes { first, last });
    let optional = [
        ("durable", record.is_durable.then(|| "1".to_owned())),
        ("declared", record.is_declared_new.then(|| "1".to_owned())),
        // Store the current `intact_since` next to `unused_since`, so that readers can tell when
        // `unused_since` is outdated. That happens because clients of 0.1.0 and 0.1.1 update
        // `intact_since` but leave the `unused` field unchanged.
        (
            "unused",
            record.unused_since.map(|first| {
                let last = record.intact_since;
                AnnouncementTimes { first, last }.to_text()
            }),
        ),
        ("evicted", record.last_eviction.map(|at| at.to_text())),
        ("retention", retention.map(|span| span.to_text())),
    ];
    let optional = optional
        .into_iter()
        .filter_map(|(name, text)| Some((name, text?)));
    let single = always.into_iter().chain(optional);
    let mut texts: EncodedFields = single.map(|(name, text)| (name.to_owned(), text)).collect();
    add_prefixed_fields(&mut texts, TTL_PREFIX, &record.announced_ttls);
    add_prefixed_fields(&mut texts, LIST_PREFIX, &record.memberships);
    add_prefixed_fields(&mut texts, PEER_PREFIX, &record.peers);
    add_prefixed_fields(&mut texts, CLOCK_PREFIX, &record.clock_offsets);
    texts
}

fn add_prefixed_fields<N: FieldCodec, T: FieldCodec>(
    texts: &mut EncodedFields,
    kind: &str,
    values: &BTreeMap<N, T>,
) {
    for (name, value) in values {
        texts.insert(kind.to_owned() + &name.to_text(), value.to_text());
    }
}

/// The text encoding of a value in a record's field or field name.
trait FieldCodec: Sized {
    /// Decodes a value; `None` if the text is malformed.
    fn from_text(text: &str) -> Option<Self>;
    fn to_text(&self) -> String;
}

/// Numbers and strings use their standard text form.
impl<T: FromStr + ToString> FieldCodec for T {
    fn from_text(text: &str) -> Option<Self> {
        text.parse().ok()
    }

    fn to_text(&self) -> String {
        self.to_string()
    }
}

/// Encoded as `FIRST LAST`.
impl FieldCodec for AnnouncementTimes {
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

/// Encoded as three integers, `<at> <least> <most>`: the time of the measurement, then the lower
/// and upper bounds of the offset.
impl FieldCodec for ClockOffset {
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

/// Encoded as `RUN:SEQUENCE`.
impl FieldCodec for RecordVersion {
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

/// Encoded as `FIRST RUN:SEQUENCE`.
impl FieldCodec for KnownPeer {
    fn from_text(text: &str) -> Option<Self> {
        let (first, change) = text.split_once(' ')?;
        Some(Self {
            first_announced: first.parse().ok()?,
            version: RecordVersion::from_text(change)?,
        })
    }

    fn to_text(&self) -> String {
        format!("{} {}", self.first_announced, self.version.to_text())
    }
}

/// Encoded as `FIRST LAST`, optionally followed by `left`, and by `closed` or `done`.
impl FieldCodec for MembershipUsage {
    fn from_text(text: &str) -> Option<Self> {
        let AnnouncementTimes { first, last } = AnnouncementTimes::from_text(text)?;
        let marks: Vec<_> = text.split(' ').skip(2).collect();
        let progress = if marks.contains(&"done") {
            ChangeProgress::Done
        } else if marks.contains(&"closed") {
            ChangeProgress::Closed
        } else {
            ChangeProgress::Begun
        };
        Some(Self {
            first_announced: first,
            last_announced: last,
            was_left_by_client: marks.contains(&"left"),
            progress,
        })
    }

    fn to_text(&self) -> String {
        let left = if self.was_left_by_client { " left" } else { "" };
        let progress = match self.progress {
            ChangeProgress::Begun => "",
            ChangeProgress::Closed => " closed",
            ChangeProgress::Done => " done",
        };
        format!(
            "{} {}{left}{progress}",
            self.first_announced, self.last_announced
        )
    }
}

impl FieldCodec for Membership {
    fn from_text(text: &str) -> Option<Self> {
        Self::parse(text)
    }

    fn to_text(&self) -> String {
        self.to_string()
    }
}

impl FieldCodec for StateLoss {
    fn from_text(text: &str) -> Option<Self> {
        match text {
            "made" => Some(Self::NoRecord),
            "restarted" => Some(Self::Restarted),
            "promoted" => Some(Self::Promoted),
            "rolled back" => Some(Self::RolledBack),
            _ => None,
        }
    }

    fn to_text(&self) -> String {
        let text = match self {
            Self::NoRecord => "made",
            Self::Restarted => "restarted",
            Self::Promoted => "promoted",
            Self::RolledBack => "rolled back",
        };
        text.to_owned()
    }
}

/// Compares two encoded records. Returns the names of the removed fields, and the fields that are
/// new or changed.
fn diff_fields(old: &EncodedFields, mut new: EncodedFields) -> (Vec<&String>, EncodedFields) {
    let gone = old.keys().filter(|name| !new.contains_key(*name)).collect();
    new.retain(|name, text| old.get(name) != Some(text));
    (gone, new)
}

/// Whether `name` is an optional or prefixed field that this version of the library writes. Fields
/// that only other versions know must be preserved.
fn is_known_optional_field(name: &str) -> bool {
    [TTL_PREFIX, LIST_PREFIX, PEER_PREFIX, CLOCK_PREFIX]
        .iter()
        .any(|kind| name.starts_with(kind))
        || OPTIONAL_FIELDS.contains(&name)
}

/// The result of a compare-and-set of the record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WriteOutcome {
    Written,
    /// Another client has changed the record since it was read, so nothing was written.
    Outdated,
}

impl StoredRecord {
    /// Writes `record`, unless the stored record has changed since it was read.
    pub(super) async fn write_if_unchanged(
        &self,
        record: &NodeRecord,
        connection: &Multiplexer,
    ) -> Result<WriteOutcome, NodeFailure> {
        let replaced = self.record.as_deref().map(encode_record);
        let replaced = replaced.as_ref().unwrap_or(&self.leftover_fields);
        let (gone, changed) = diff_fields(replaced, encode_record(record));
        let part = ScriptCall::new(&WRITE_RECORD, 256).key(&internal_key(RECORD_KEY));
        let part = self.version.iter().fold(part, ScriptCall::arg);
        let part = gone
            .iter()
            .fold(part.arg(gone.len() as u64), ScriptCall::arg);
        let part = changed
            .iter()
            .fold(part, |part, (name, text)| part.arg(name).arg(text));
        let write = Command::new(part, |replies| replies.parse("EVALSHA"));
        Ok(if connection.send(write).await? {
            WriteOutcome::Written
        } else {
            WriteOutcome::Outdated
        })
    }
}

/// Applies `change` to the node's record, retrying on conflicts. Does nothing if the node has no
/// record.
pub(super) async fn update_record(
    connection: &Multiplexer,
    change: impl Fn(&NodeRecord) -> NodeRecord,
) -> Result<(), NodeFailure> {
    for _ in 0..WRITE_TRIES_MAX {
        let reply = connection.request(&read_request()).await;
        let stored = StoredRecord::parse(&reply.map_err(classify_errors::from_command_error)?)?;
        let Some(record) = &stored.record else {
            return Ok(());
        };
        match stored
            .write_if_unchanged(&change(record), connection)
            .await?
        {
            WriteOutcome::Written => return Ok(()),
            WriteOutcome::Outdated => {}
        }
    }
    Err(too_many_conflicts_failure())
}

pub(super) fn too_many_conflicts_failure() -> NodeFailure {
    classify_errors::unexpected("its record changes all the time")
}

/// The maximum number of keys on a node that is to be declared new. Inspecting that many keys takes
/// the server some milliseconds.
const DECLARED_KEYS_MAX: u32 = 10_000;

/// The result of declaring a node new.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Declared {
    /// The node is now declared new, so it is not quarantined for locks that it might have lost.
    /// Its votes count immediately, unless another reason excludes them. The declaration holds
    /// until the node restarts without being [durable](crate::Persistence::Durable).
    Now,
    /// The node had already been declared new.
    Before,
    /// Refused: the node may have lost state since clients first used it, so it is not new. Its
    /// quarantine ends by itself.
    Older,
    /// Refused: the node holds a key that may be a lock, because the key expires and is not one of
    /// this library's internal keys.
    HoldsLocks,
    /// Refused: the node holds too many keys to be new.
    TooManyKeys,
}

/// The command by which an operator declares that a node is new and that no client holds a lock on
/// it.
pub(crate) fn declare_new_command() -> Command<Declared> {
    let part = ScriptCall::new(&DECLARE, 256)
        .key(&internal_key(RECORD_KEY))
        .arg(&internal_key(""));
    Command::new(part.arg(u64::from(DECLARED_KEYS_MAX)), parse_declare_reply)
}

fn parse_declare_reply(replies: Replies) -> Result<Declared, NodeFailure> {
    let answer: String = replies.parse("EVALSHA")?;
    match answer.as_str() {
        "declared" => Ok(Declared::Now),
        "again" => Ok(Declared::Before),
        "older" => Ok(Declared::Older),
        "held" => Ok(Declared::HoldsLocks),
        "large" => Ok(Declared::TooManyKeys),
        _ => Err(classify_errors::unexpected_reply(
            "EVALSHA",
            &Value::SimpleString(answer),
        )),
    }
}

#[cfg(test)]
mod tests;
