//! The rig: the simulated time, network and clients, their faults, and the fixtures of the scenarios.

pub(crate) mod clients;
pub(crate) mod clock;
pub(crate) mod fault_kind;
pub(crate) mod fault_schedule;
pub(crate) mod fleet;
mod follow_up_faults;
pub(crate) mod inject;
pub(crate) mod locks;
pub(crate) mod lost_writes;
pub(crate) mod membership;
mod mistaken_lists;
pub(crate) mod network;
pub(crate) mod open_load;
pub(crate) mod outcome;
pub(crate) mod placement;
pub(crate) mod shrink;
pub(crate) mod sockets;
pub(crate) mod stalled_waiters;
pub(crate) mod summary;
pub(crate) mod unrenewed_locks;
mod wire_trace;
pub(crate) mod workload;
