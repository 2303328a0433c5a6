//! Waiting for the lock: which lock, for how long, when to refuse, and what to tell the user.

pub(super) mod conflicting_lists;
pub(super) mod lock_wait_policy;
pub(super) mod locks;
pub(super) mod nested;
pub(super) mod outage_notices;
pub(super) mod skip_message;
