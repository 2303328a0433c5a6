//! The state machine that decides whose votes count, and its rules.
//!
//! `state.rs` is the machine, `events.rs` has its inputs and outputs, and `snapshot.rs` the value
//! that it publishes. The other files are the rules that it applies:
//!
//! | subject | files |
//! |---|---|
//! | node records | `node_record.rs`, `record_codec.rs`, `observation.rs`, `server.rs` |
//! | restart guard | `quarantine.rs`, `intervals.rs` |
//! | clock guard | `clock_guard.rs`, `clock_history.rs`, `clock_jumps.rs`, `clock_offsets.rs` |
//! | memberships | `membership/`, `own_membership.rs`, `other_clients.rs`, `active_quorums.rs` |
//! | diagnoses of memberships, for operators | `diagnosis/` |
//! | load-balancer probe | `probe.rs` |
//! | name check | `host_name.rs` |

pub(crate) mod active_quorums;
mod clock_guard;
pub(crate) mod clock_history;
pub(crate) mod clock_jumps;
pub(crate) mod clock_offsets;
pub(crate) mod diagnosis;
pub(crate) mod events;
#[cfg(test)]
pub(crate) mod fixtures;
pub(crate) mod host_name;
pub(crate) mod intervals;
pub(crate) mod membership;
pub(crate) mod node_record;
mod observation;
pub(crate) mod other_clients;
mod own_membership;
pub(crate) mod probe;
pub(crate) mod quarantine;
pub mod record_codec;
pub(crate) mod record_tag;
pub(crate) mod server;
pub(crate) mod snapshot;
pub(crate) mod state;
