//! What a node understands: its commands as bytes, and what their replies mean. Nothing here sends or waits.

pub(super) mod batch;
pub(super) mod command;
pub(super) mod fencing;
pub(super) mod inspect;
pub(super) mod lock;
pub(super) mod script_call;
pub(super) mod scripts;
pub(super) mod wait_queue;

/// The internal key of the node's record.
pub(super) const RECORD: &str = "node";
/// An internal key that never exists.
pub(super) const ABSENT_KEY: &str = "none";
