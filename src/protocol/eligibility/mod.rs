//! What nodes remember, and what clients know of it: whose votes count.

pub(crate) mod active_quorums;
pub(crate) mod clock_history;
pub(crate) mod clock_jumps;
pub(crate) mod clock_offsets;
pub(crate) mod intervals;
pub(crate) mod membership;
pub(crate) mod quarantine;
pub(crate) mod record;
