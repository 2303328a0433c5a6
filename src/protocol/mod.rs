//! The protocol: pure rules over values. No async, no IO, no clock, no randomness, no logging.
//!
//! Time and randomness are arguments, so tests choose both.

mod hold;
mod holding;
mod memory;
mod votes;
mod waiting;

pub(crate) use crate::types::NodeSet;
pub(crate) use hold::{End, Fence, Hold, LeaseTerms, Next, SetStatus};
pub(crate) use holding::{
    drift::Drift,
    fencing::{Raise, ScoreTooHigh, TOKEN_MAX, next_token, proposal},
    renewal::{Renewal, spread},
    wall_clock,
};
pub use memory::node_list::ChangeProgress;
pub(crate) use memory::{
    clock_history::{ClockHistory, ClockReading, ClockRule},
    clock_peers::{PeerClock, ahead},
    gains::{Delay, Gains},
    holders::Holders,
    intervals::{LONGEST_LEASE, ORDINARY_TTL, observation_lasts, observe_every, span, used_for},
    node_list::{ListRefusal, ListUse, NamedNodes, NodeList, taken_over, whole_of},
    quarantine::{
        NodeView, Purpose, Quarantine, RestartGuard, Standing, is_introduced, lacking,
        longest_lease,
    },
    record::{Durability, MemoryBreak, MetNode, Observation, Record, RecordChange, Span},
};
pub(crate) use votes::{
    quorum::{ListQuorum, NODES_MAX, Quorum, QuorumError, QuorumSize},
    round::{Decision, Round, RoundFailure, Vote},
};
pub use waiting::backoff::Retry;
pub(crate) use waiting::backoff::{LOOK_AGAIN, Pause, Strategy};
pub(crate) use waiting::looks::{QUEUE_TTL, SLOW_QUEUE_TTL, SLOW_RANK};
pub(crate) use waiting::queue_node::{Health, nodes_to_notify, queue_rank};
pub(crate) use waiting::wait::{
    Attempt, Failure, Manner, QueueAnswer, Registration, Step, Wait, WaitTerms, Watch,
};
pub(crate) use waiting::wait_queues::{Message, WaitQueues};
