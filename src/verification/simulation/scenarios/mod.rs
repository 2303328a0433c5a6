//! The scenarios: fixed orders of events, and sweeps over their parameters.

pub(crate) mod balancer;
pub(crate) mod blocked_runtime;
mod campaign;
mod drain;
pub(crate) mod fair_turns;
mod fence_gc;
mod fleet;
mod flush;
mod full_memory;
mod idle;
mod key;
mod leave;
mod limiter;
mod maintenance;
mod node_list;
mod outage;
mod overload;
mod queue_node;
mod reconnect;
mod redundancy;
pub(crate) mod refusal_sweep;
mod rolling_restarts;
mod silent_node;
mod site;
mod split_votes;
mod survey;
mod tries;
