//! The rules of the protocol, as pure functions and state machines. This module contains no async
//! code and no IO, reads no clock, draws no random numbers and does not log.
//!
//! Time and randomness are passed in as arguments, so tests control both.

mod eligibility;
mod lease;
mod votes;
mod wait;

pub(crate) use crate::types::NodeSet;
pub use eligibility::membership::ChangeProgress;
pub(crate) use eligibility::{
    active_quorums::Holders,
    clock_history::{ClockHistory, ClockReading, ClockRule},
    clock_jumps::{Delay, Gains},
    clock_offsets::{PeerClock, ahead},
    intervals::{LONGEST_LEASE, ORDINARY_TTL, observation_lasts, observe_every, span, used_for},
    membership::{ListRefusal, ListUse, NamedNodes, NodeList, taken_over, whole_of},
    quarantine::{
        NodeView, Purpose, Quarantine, RestartGuard, Standing, is_introduced, lacking,
        longest_lease,
    },
    record::{Durability, MemoryBreak, MetNode, Observation, Record, RecordChange, Span},
};
pub(crate) use lease::{
    drift::Drift,
    fencing::{Raise, ScoreTooHigh, TOKEN_MAX, next_token, proposal},
    renewal::{Renewal, spread},
    state::{End, Fence, Hold, LeaseTerms, Next, SetStatus},
    wall_clock,
};
pub(crate) use votes::{
    quorum::{ListQuorum, NODES_MAX, Quorum, QuorumError, QuorumSize},
    round::{Decision, Round, RoundFailure, Vote},
};
pub use wait::backoff::Retry;
pub(crate) use wait::backoff::{LOOK_AGAIN, Pause, Strategy};
pub(crate) use wait::polling::{QUEUE_TTL, SLOW_QUEUE_TTL, SLOW_RANK};
pub(crate) use wait::queue_node::{Health, nodes_to_notify, queue_rank};
pub(crate) use wait::queues::{Message, WaitQueues};
pub(crate) use wait::state::{
    Attempt, Failure, Manner, QueueAnswer, Registration, Step, Wait, WaitTerms, Watch,
};
