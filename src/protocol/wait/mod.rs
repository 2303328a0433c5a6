//! Who waits for a lock, who is next, and when to try again.

pub(crate) mod backoff;
mod head;
pub(crate) mod polling;
mod queue;
pub(crate) mod queue_node;
pub(crate) mod queues;
pub(crate) mod state;
