//! What nodes remember, and what clients know of it: whose votes count.

pub(crate) mod clock_history;
pub(crate) mod clock_peers;
pub(crate) mod gains;
pub(crate) mod holders;
pub(crate) mod intervals;
pub(crate) mod node_list;
pub(crate) mod quarantine;
pub(crate) mod record;
