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
        ANNOUNCED_TTL_MAX, LONGEST_LEASE, lease_horizon, observation_interval,
        observation_validity, quarantine_length,
    },
    membership::{
        Membership, MembershipRefusal, MembershipUsage, VoterSet, membership_to_adopt,
        superset_in_use,
    },
    quarantine::{
        Eligibility, NodeView, Quarantine, RestartGuard, VotePurpose, is_announced_to_all,
        longest_lease, missing_versions,
    },
    record::{
        AnnouncementTimes, Durability, KnownPeer, NodeRecord, Observation, RecordVersion, StateLoss,
    },
};
pub(crate) use lease::{
    drift::Drift,
    fencing::{Raise, ScoreTooHigh, TOKEN_MAX, next_token, propose_token},
    renewal::{Renewal, stagger_fraction},
    state::{AttemptStep, EndReason, Fence, LeaseState, LeaseTerms, SetStatus},
    wall_clock,
};
pub(crate) use votes::{
    quorum::{ListQuorum, NODES_MAX, Quorum, QuorumError, QuorumSize},
    round::{Decision, Round, RoundFailure, Vote},
};
pub use wait::backoff::Retry;
pub(crate) use wait::backoff::{POLL_INTERVAL, Pause, Strategy};
pub(crate) use wait::polling::{QUEUE_TTL, SLOW_QUEUE_TTL, SLOW_RANK};
pub(crate) use wait::queue_node::{Health, nodes_to_notify, rendezvous_hash};
pub(crate) use wait::queues::{Message, WaitQueues};
pub(crate) use wait::state::{
    Attempt, Failure, RegisterOutcome, Registration, SleepWatch, Step, Wait, WaitMode, WaitTerms,
};
