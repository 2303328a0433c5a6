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
    active_quorums::ActiveQuorums,
    clock_history::{ClockHistory, ClockReading, DriftAllowance},
    clock_jumps::{ClockJumps, GrantDelay},
    clock_offsets::{ClockOffset, jump_against_peers},
    intervals::{
        ANNOUNCED_TTL_MAX, LONGEST_LEASE, membership_in_use_period, observation_interval,
        observation_validity, quarantine_length,
    },
    membership::{
        Membership, MembershipRefusal, MembershipUsage, VoterSet, find_excluding_superset,
        membership_to_adopt,
    },
    node_record::{
        AnnouncementTimes, Durability, KnownPeer, NodeRecord, Observation, RecordVersion, StateLoss,
    },
    quarantine::{
        Eligibility, NodeView, Quarantine, RestartGuard, VotePurpose, is_announced_to_all,
        longest_lease, missing_versions,
    },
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
