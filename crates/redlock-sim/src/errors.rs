//! The error replies of Redis. The library classifies errors by their codes, and some by their
//! first words.

use crate::commands::CommandSource;
use redlock_resp::Reply;

pub(crate) const WRONG_TYPE: &str =
    "WRONGTYPE Operation against a key holding the wrong kind of value";
pub(crate) const NOT_AN_INTEGER: &str = "ERR value is not an integer or out of range";
pub(crate) const NOT_A_FLOAT: &str = "ERR value is not a valid float";
pub(crate) const OUT_OF_MEMORY: &str = "OOM command not allowed when used memory > 'maxmemory'.";
pub(crate) const READ_ONLY: &str = "READONLY You can't write against a read only replica.";

pub(crate) fn error_reply(text: impl Into<String>) -> Reply {
    Reply::Error(text.into())
}

/// Returns the error for a feature that the simulation lacks. It is distinct from every real error,
/// so the two cannot be confused.
pub(crate) fn not_simulated(what: &str) -> Reply {
    error_reply(format!("ERR not simulated: {what}"))
}

pub(crate) fn no_permission(command: &str, sender: CommandSource) -> Reply {
    let code = match sender {
        CommandSource::Client => "NOPERM",
        CommandSource::Script { .. } => "ERR ACL failure in script:",
    };
    error_reply(format!(
        "{code} No permissions to run the '{command}' command"
    ))
}
