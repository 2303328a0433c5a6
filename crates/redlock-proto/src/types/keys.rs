//! The prefixes of keys: a client's own, and that of the library's internal keys.

use std::sync::Arc;

/// The maximum length of the key prefix in bytes. The prefix is part of every command.
pub(super) const PREFIX_BYTES_MAX: usize = 64;
/// The prefix of the library's internal keys and channels. It is not `redlock:`, because
/// RedLock.net and pottery use that prefix for their locks.
pub const INTERNAL_PREFIX: &str = "redlock-quorum:";

/// The prefix of a client's lock keys; empty by default.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct KeyPrefix(Arc<str>);

impl KeyPrefix {
    /// A description of the rules that [`parse`](Self::parse) checks, for error messages.
    pub const RULES: &'static str =
        "at most 64 bytes without control characters, not beginning with `redlock-quorum:`";

    /// Validates a prefix. Returns `None` if `text` breaks the rules in [`RULES`](Self::RULES).
    pub fn parse(text: &str) -> Option<Self> {
        let taken = text.len() <= PREFIX_BYTES_MAX
            && !text.chars().any(char::is_control)
            // With such a prefix all locks would have the names of internal keys.
            && !text.starts_with(INTERNAL_PREFIX);
        taken.then(|| Self(text.into()))
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }
}

/// The full name of the internal key or channel `name`.
///
/// Internal names do not depend on the client's key prefix, because clients with different prefixes
/// can share a lock. For example, `x` with the prefix `app:` is the same lock as `app:x` without a
/// prefix, so both need the same fencing tokens and wait queue. The node record is shared too,
/// because it covers all locks on the node.
pub fn internal_key(name: &str) -> String {
    // Avoid `format!`, which would grow the string three times.
    [INTERNAL_PREFIX, name].concat()
}
