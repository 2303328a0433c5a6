//! The storage format of a node's record: the names and values of the fields of a Redis hash.

use std::collections::BTreeMap;
use std::str::FromStr;

use super::clock_offsets::ClockOffset;
use super::membership::{ChangeProgress, Membership, MembershipUsage};
use super::node_record::{AnnouncementTimes, KnownPeer, NodeRecord, RecordVersion, StateLoss};

const TTL_PREFIX: &str = "ttl:";
const LIST_PREFIX: &str = "list:";
const PEER_PREFIX: &str = "met:";
const CLOCK_PREFIX: &str = "clock:";

/// The names of a record's optional fields.
const OPTIONAL_FIELDS: [&str; 5] = ["durable", "declared", "unused", "evicted", "retention"];

/// The fields of the hash as name-value pairs, in any order. Nearly all records are so small that a
/// linear search is cheaper than a map.
pub type Fields<'a> = [(&'a str, &'a str)];

/// Returns the value of the field `name`; `None` if the field is absent or empty.
pub fn field_value<'a>(fields: &Fields<'a>, name: &str) -> Option<&'a str> {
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

/// Decodes a record; `None` if a required field is missing or malformed.
pub fn decode_record(fields: &Fields<'_>) -> Option<NodeRecord> {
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

/// The fields of a hash, by name.
pub type EncodedFields = BTreeMap<String, String>;

/// Encodes a record as the fields of its hash.
pub fn encode_record(record: &NodeRecord) -> EncodedFields {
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
pub fn diff_fields(old: &EncodedFields, mut new: EncodedFields) -> (Vec<&String>, EncodedFields) {
    let gone = old.keys().filter(|name| !new.contains_key(*name)).collect();
    new.retain(|name, text| old.get(name) != Some(text));
    (gone, new)
}

/// Whether `name` is an optional or prefixed field that this version of the library writes. Fields
/// that only other versions know must be preserved.
pub fn is_known_optional_field(name: &str) -> bool {
    [TTL_PREFIX, LIST_PREFIX, PEER_PREFIX, CLOCK_PREFIX]
        .iter()
        .any(|kind| name.starts_with(kind))
        || OPTIONAL_FIELDS.contains(&name)
}

#[cfg(test)]
mod tests;
