//! Who waits for a lock, who is next, and when to try again.

pub(crate) mod backoff;
mod contender;
pub(crate) mod looks;
pub(crate) mod queue_node;
pub(crate) mod wait;
mod wait_queue;
pub(crate) mod wait_queues;
