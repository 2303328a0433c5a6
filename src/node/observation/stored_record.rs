//! A node's record on the server: a Redis hash that is updated by compare-and-set, so that only a
//! client that has read the latest version can change it. Also contains the command by which
//! `redlock init` declares a node new.

use std::sync::Arc;

use redis::Value;

use crate::error::NodeFailure;
use crate::node::classify_errors;
use crate::node::commands::RECORD_KEY;
use crate::node::commands::command::{Command, Replies};
use crate::node::commands::script_call::ScriptCall;
use crate::node::commands::scripts::{DECLARE, WRITE_RECORD};
use crate::node::connection::{self, ReplyShape, Request};
use crate::node::lock_multiplexer::Multiplexer;
use crate::protocol::record_codec::{
    EncodedFields, decode_record, diff_fields, encode_record, field_value, is_known_optional_field,
};
use crate::protocol::{NodeRecord, WRITE_TRIES_MAX};
use crate::types::internal_key;

/// A record as it was read from a node, with the version that a compare-and-set needs.
#[derive(Clone, Debug, Default)]
pub(in crate::node) struct StoredRecord {
    /// The record's `id` and `sequence` fields; empty strings if the hash lacks them.
    version: [String; 2],
    /// The parsed node record; `None` if the hash is absent or lacks a required field. An
    /// incomplete record is no evidence of the node's history.
    pub(in crate::node) record: Option<Arc<NodeRecord>>,
    /// Whether an operator has declared the node new. Can be true before a record exists.
    pub(in crate::node) is_declared: bool,
    /// The leftover fields of an incomplete record, which the next write replaces.
    leftover_fields: EncodedFields,
}

pub(in crate::node) fn read_request() -> Request {
    Request::new("HGETALL", ReplyShape::Map).arg(internal_key(RECORD_KEY))
}

impl StoredRecord {
    pub(in crate::node) fn parse(reply: &Value) -> Result<Self, NodeFailure> {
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

/// The result of a compare-and-set of the record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::node) enum WriteOutcome {
    Written,
    /// Another client has changed the record since it was read, so nothing was written.
    Outdated,
}

impl StoredRecord {
    /// Writes `record`, unless the stored record has changed since it was read.
    pub(in crate::node) async fn write_if_unchanged(
        &self,
        record: &NodeRecord,
        mux: &Multiplexer,
    ) -> Result<WriteOutcome, NodeFailure> {
        let replaced = self.record.as_deref().map(encode_record);
        let replaced = replaced.as_ref().unwrap_or(&self.leftover_fields);
        let (gone, changed) = diff_fields(replaced, encode_record(record));
        let script_call = ScriptCall::new(&WRITE_RECORD, 256).key(&internal_key(RECORD_KEY));
        let script_call = self.version.iter().fold(script_call, ScriptCall::arg);
        let script_call = gone
            .iter()
            .fold(script_call.arg(gone.len() as u64), ScriptCall::arg);
        let script_call = changed
            .iter()
            .fold(script_call, |script_call, (name, text)| {
                script_call.arg(name).arg(text)
            });
        let write = Command::new(script_call, |replies| replies.parse("EVALSHA"));
        Ok(if mux.send(write).await? {
            WriteOutcome::Written
        } else {
            WriteOutcome::Outdated
        })
    }
}

/// Applies `change` to the node's record, retrying on conflicts. Does nothing if the node has no
/// record.
pub(in crate::node) async fn update_record(
    mux: &Multiplexer,
    change: impl Fn(&NodeRecord) -> NodeRecord,
) -> Result<(), NodeFailure> {
    for _ in 0..WRITE_TRIES_MAX {
        let reply = mux.request(&read_request()).await;
        let stored = StoredRecord::parse(&reply.map_err(classify_errors::from_command_error)?)?;
        let Some(record) = &stored.record else {
            return Ok(());
        };
        match stored.write_if_unchanged(&change(record), mux).await? {
            WriteOutcome::Written => return Ok(()),
            WriteOutcome::Outdated => {}
        }
    }
    Err(too_many_conflicts_failure())
}

pub(in crate::node) fn too_many_conflicts_failure() -> NodeFailure {
    classify_errors::unexpected("other clients keep changing the node's record")
}

/// The maximum number of keys on a node that is to be declared new. Inspecting that many keys takes
/// the server some milliseconds.
const DECLARED_KEYS_MAX: u32 = 10_000;

/// The result of declaring a node new.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Declared {
    /// The node is now declared new, and skips the quarantine that a node gets on first use. Its
    /// votes count immediately, unless another reason excludes them. The declaration holds until
    /// the node restarts without being [durable](crate::Persistence::Durable).
    Now,
    /// The node had already been declared new.
    Before,
    /// Refused: clients have used the node before, and it may have lost their locks since. Its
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
    let script_call = ScriptCall::new(&DECLARE, 256)
        .key(&internal_key(RECORD_KEY))
        .arg(&internal_key(""));
    Command::new(
        script_call.arg(u64::from(DECLARED_KEYS_MAX)),
        parse_declare_reply,
    )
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
mod tests {
    use super::*;

    #[test]
    fn only_known_fields_of_a_partial_record_are_listed_as_leftovers() {
        let text = |text: &str| Value::BulkString(text.into());
        let fields = ["declared", "ttl:5", "later"].map(|name| (text(name), text("1")));
        let stored = StoredRecord::parse(&Value::Map(fields.into())).unwrap();
        assert!(stored.is_declared);
        assert_eq!(
            stored.leftover_fields.into_keys().collect::<Vec<_>>(),
            ["declared", "ttl:5"]
        );
    }
}
