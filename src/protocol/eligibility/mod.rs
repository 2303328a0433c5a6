//! The rules that decide whose votes count: node records, the restart guard, the clock guard and
//! membership changes.

pub(crate) mod active_quorums;
pub(crate) mod clock_history;
pub(crate) mod clock_jumps;
pub(crate) mod clock_offsets;
pub(crate) mod intervals;
pub(crate) mod membership;
pub(crate) mod node_record;
pub(crate) mod quarantine;
