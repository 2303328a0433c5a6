//! The IO of the eligibility state machine: finds out what a node's server is, and whether it may have
//! lost locks. `handshake.rs` does that for a new connection, and `observe.rs` periodically.

mod balancer_probe;
mod compatibility;
pub(super) mod established_connection;
pub(super) mod handshake;
mod name_check;
pub(super) mod observe;
pub(super) mod server_facts;
pub(super) mod stored_record;
