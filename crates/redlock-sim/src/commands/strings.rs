//! String commands: `SET`, `GET`, `GETRANGE` and `MGET`.

use crate::errors::{NOT_AN_INTEGER, WRONG_TYPE, error_reply, not_simulated};
use crate::keyspace::{Entry, Value};
use crate::state::{CommandCall, State};
use crate::version::Version;
use redlock_resp::{Reply, number};

pub(super) fn get(state: &mut State, call: &CommandCall<'_>) -> Reply {
    match state.value_of_key_argument(call, 1) {
        None => Reply::Nil,
        Some(Value::Text(text)) => Reply::Bulk(text.clone()),
        Some(Value::Hash(_) | Value::SortedSet(_)) => error_reply(WRONG_TYPE),
    }
}

pub(super) fn getrange(state: &mut State, call: &CommandCall<'_>) -> Reply {
    let range = [2, 3].map(|index| number(call.argument(index)).map(usize::try_from));
    let [Some(Ok(0)), Some(Ok(last))] = range else {
        return not_simulated("GETRANGE but of the start of a value");
    };
    match state.value_of_key_argument(call, 1) {
        None => Reply::Bulk(Vec::new()),
        Some(Value::Text(text)) => Reply::Bulk(text[..text.len().min(last + 1)].to_vec()),
        Some(Value::Hash(_) | Value::SortedSet(_)) => error_reply(WRONG_TYPE),
    }
}

pub(super) fn mget(state: &mut State, call: &CommandCall<'_>) -> Reply {
    let values =
        (1..call.arguments.len()).map(|index| match state.value_of_key_argument(call, index) {
            Some(Value::Text(text)) => Reply::Bulk(text.clone()),
            None | Some(Value::Hash(_) | Value::SortedSet(_)) => Reply::Nil,
        });
    Reply::Array(values.collect())
}

pub(super) fn set(state: &mut State, call: &CommandCall<'_>) -> Reply {
    let mut is_only_new = false;
    let mut expires = None;
    let mut index = 3;
    while index < call.arguments.len() {
        match call.lowercase_argument(index).as_str() {
            "nx" => is_only_new = true,
            "px" => {
                index += 1;
                let Some(ttl) = number(call.argument(index)) else {
                    return error_reply(NOT_AN_INTEGER);
                };
                if ttl <= 0 {
                    return error_reply("ERR invalid expire time in 'set' command");
                }
                expires = Some(call.now.millis() + ttl);
            }
            _ => return not_simulated("SET with other options than NX and PX"),
        }
        index += 1;
    }
    let db_key = call.db_key(state, 1);
    // The `NX` of Kvrocks overlooks a key of another type.
    let sees_all_types = state.settings.version != Version::Kvrocks;
    state.keyspace.modify_entry(&db_key, call.now, |entry| {
        let exists = entry
            .as_ref()
            .is_some_and(|entry| sees_all_types || matches!(entry.value, Value::Text(_)));
        if is_only_new && exists {
            return Reply::Nil;
        }
        let value = Value::Text(call.argument(2).to_vec());
        *entry = Some(Entry { value, expires });
        Reply::ok()
    })
}
