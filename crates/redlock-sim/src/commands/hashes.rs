//! Hash commands. Fields are returned sorted by name, which differs from a real server.

use crate::errors::{WRONG_TYPE, error_reply};
use crate::keyspace::{Entry, Fields, Value};
use crate::state::{CommandCall, State};
use redlock_resp::Reply;

pub(super) fn hmget(state: &mut State, call: &CommandCall<'_>) -> Reply {
    read_hash(state, call, |fields| {
        let names = call.arguments[2..].iter();
        let values = names.map(|name| Reply::of(fields.get(&name[..])));
        Reply::Array(values.collect())
    })
}

pub(super) fn hgetall(state: &mut State, call: &CommandCall<'_>) -> Reply {
    read_hash(state, call, |fields| {
        let pairs = fields
            .iter()
            .map(|(name, value)| (Reply::of(Some(name)), Reply::of(Some(value))));
        Reply::Map(pairs.collect())
    })
}

pub(super) fn hset(state: &mut State, call: &CommandCall<'_>) -> Reply {
    modify_hash(state, call, |fields| {
        let (pairs, _) = call.arguments[2..].as_chunks();
        let new = pairs.iter().filter(|[name, value]| {
            let before = fields.insert(name[..].into(), value[..].into());
            before.is_none()
        });
        new.count()
    })
}

pub(super) fn hdel(state: &mut State, call: &CommandCall<'_>) -> Reply {
    modify_hash(state, call, |fields| {
        let names = call.arguments[2..].iter();
        names
            .filter(|name| fields.remove(&name[..]).is_some())
            .count()
    })
}

fn read_hash(
    state: &mut State,
    call: &CommandCall<'_>,
    read: impl FnOnce(&Fields) -> Reply,
) -> Reply {
    match state.value_of_key_argument(call, 1) {
        None => read(&Fields::new()),
        Some(Value::Hash(fields)) => read(fields),
        Some(Value::Text(_) | Value::SortedSet(_)) => error_reply(WRONG_TYPE),
    }
}

fn modify_hash(
    state: &mut State,
    call: &CommandCall<'_>,
    write: impl FnOnce(&mut Fields) -> usize,
) -> Reply {
    let db_key = call.db_key(state, 1);
    state.keyspace.modify_entry(&db_key, call.now, |entry| {
        let entry = entry.get_or_insert_with(|| Entry::new(Value::Hash(Fields::new())));
        match &mut entry.value {
            Value::Hash(fields) => Reply::count(write(fields)),
            Value::Text(_) | Value::SortedSet(_) => error_reply(WRONG_TYPE),
        }
    })
}
