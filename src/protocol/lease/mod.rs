//! What `hold.rs` goes by: the drift of clocks, fencing tokens, and the times of renewals.

pub(crate) mod drift;
pub(crate) mod fencing;
pub(crate) mod renewal;
pub(crate) mod state;
pub(crate) mod wall_clock;
