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
pub use eligibility::other_clients::{ListInUse, OtherClients};
pub(crate) use eligibility::{
    active_quorums::ActiveQuorums,
    clock_history::ClockReading,
    clock_jumps::ClockJumps,
    clock_offsets::ClockOffset,
    events::{Action, CloseReason, ConnectionId, Effects, Event},
    intervals::{ANNOUNCED_TTL_MAX, LONGEST_LEASE, quarantine_length},
    membership::{Membership, MembershipRefusal, MembershipUsage},
    node_record::{AnnouncementTimes, Durability, KnownPeer, NodeRecord, RecordVersion, StateLoss},
    probe::{ProbePlan, ProbeResult},
    quarantine::RestartGuard,
    server::{ProcessId, ServerIdentity, ServerReport, SlotState, StorageFacts},
    snapshot::{EligibilitySettings, Snapshot, VoteRefusal},
    state::{EligibilityState, WRITE_TRIES_MAX},
};
#[cfg(test)]
pub(crate) use eligibility::{
    fixtures,
    intervals::observation_interval,
    node_record::Observation,
    quarantine::{NodeView, VotePurpose, is_announced_to_all},
};
pub(crate) use lease::{
    drift::Drift,
    fencing::{RaiseOutcome, ScoreTooHigh, TOKEN_MAX, propose_token, token_above_scores},
    renewal::{RenewalState, stagger_fraction},
    state::{AttemptStep, EndReason, FenceProposal, LeaseState, LeaseTerms, SetStatus},
    wall_clock_check,
};
pub(crate) use votes::{
    quorum::{ListQuorum, NODES_MAX, Quorum, QuorumError, QuorumSize},
    round::{Decision, Round, RoundFailure, Vote},
};
pub use wait::backoff::Retry;
pub(crate) use wait::backoff::{POLL_INTERVAL, RetryDecision, Strategy};
pub(crate) use wait::polling::{QUEUE_TTL, SLOW_QUEUE_TTL, SLOW_RANK};
pub(crate) use wait::queue_node::{QueueNodeHealth, nodes_to_notify, rendezvous_hash};
pub(crate) use wait::queues::{QueueMessage, WaitQueues};
pub(crate) use wait::state::{
    Attempt, RegisterOutcome, Registration, RetryableFailure, Role, SleepWatch, WaitMode, WaitStep,
    WaitTerms, WaiterState,
};
