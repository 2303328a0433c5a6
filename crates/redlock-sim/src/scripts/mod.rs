//! Script commands. Scripts run unmodified in Lua 5.1, the version that Redis uses.
//!
//! There is one difference from a real server. If a script catches an error of `redis.call` with
//! Lua's own `pcall`, the error value is not a table here. Errors that `redis.pcall` returns are
//! tables, both here and on a real server.

mod interpreter;

use crate::errors::{error_reply, not_simulated};
use crate::state::{CommandCall, DeclaredKeys, State, sha1_hex};
use crate::version::Version;
use redlock_resp::{Reply, number};

/// The first line of a script that may access undeclared keys, as Dragonfly defines it.
const ALLOW_UNDECLARED_KEYS: &[u8] = b"--!df flags=allow-undeclared-keys\n";

pub(crate) fn eval(state: &mut State, call: &CommandCall<'_>) -> Reply {
    let hash = cache_script(state, call.argument(1));
    run_cached_script(state, call, &hash)
}

pub(crate) fn evalsha(state: &mut State, call: &CommandCall<'_>) -> Reply {
    run_cached_script(state, call, &call.lowercase_argument(1))
}

/// `SCRIPT LOAD`.
pub(crate) fn script_load(state: &mut State, call: &CommandCall<'_>) -> Reply {
    if call.lowercase_argument(1) != "load" {
        return not_simulated("SCRIPT but LOAD");
    }
    Reply::text(&cache_script(state, call.argument(2)))
}

/// Adds a script to the script cache, and returns its hash.
fn cache_script(state: &mut State, text: &[u8]) -> String {
    let hash = sha1_hex(text);
    state.process.scripts.insert(hash.clone(), text.into());
    hash
}

fn run_cached_script(state: &mut State, call: &CommandCall<'_>, hash: &str) -> Reply {
    let Some(text) = state.process.scripts.get(hash).cloned() else {
        return error_reply("NOSCRIPT No matching script.");
    };
    let rest = &call.arguments[3..];
    let count = number(call.argument(2)).and_then(|count| usize::try_from(count).ok());
    let Some((keys, arguments)) = rest.split_at_checked(count.unwrap_or(usize::MAX)) else {
        return error_reply("ERR Number of keys can't be greater than number of args");
    };
    if state.settings.version == Version::Kvrocks && !text.starts_with(ALLOW_UNDECLARED_KEYS) {
        state.declared_keys = Some(DeclaredKeys {
            keys: keys.to_vec(),
            violation: None,
        });
    }
    let reply = interpreter::run(hash, &text, [keys, arguments], state, call);
    // An access to an undeclared key fails the script, even if `redis.pcall` has caught the error.
    let declared = state.declared_keys.take();
    declared.and_then(|keys| keys.violation).unwrap_or(reply)
}
