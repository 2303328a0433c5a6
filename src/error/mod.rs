//! Errors: one enum per operation, and the vote of every node behind it.

mod advice;
mod node;
mod ready;
#[cfg(test)]
mod released_texts_tests;
mod run;
mod settings;

use std::cmp::Reverse;
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use crate::protocol::Quorum;

pub use advice::FailureCause;
pub use node::{NodeFailure, TlsCause};
pub use ready::ReadyError;
pub use run::RunError;
pub use settings::{SettingOrigin, SettingsError};

/// When to try again after contention: most locks are held for less.
const AFTER_CONTENTION: Duration = Duration::from_secs(1);
/// When to try again after an outage: a node takes about this time to restart.
const AFTER_OUTAGE: Duration = Duration::from_secs(5);

/// One node's vote in one attempt.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum NodeVote {
    /// The node granted what was asked.
    Granted,
    /// The node denied: another owner holds the key, or our key is gone.
    Denied,
    /// The answer is not known, or does not count. The command may have run.
    Unknown(NodeFailure),
    /// The node's answer was not needed: the other nodes had already decided, or the node was not asked.
    NotAwaited,
}

/// Every node's vote in one attempt, in the order of the configuration. `Display` prints one line that names
/// each node.
#[derive(Clone, PartialEq, Eq)]
pub struct Votes {
    quorum: Quorum,
    nodes: Box<[(Arc<str>, NodeVote)]>,
    /// For how long this process did nothing, where that explains the votes. In a box, because errors have to stay small.
    stood_still: Option<Box<Duration>>,
}

impl Votes {
    pub(crate) fn new(
        quorum: Quorum,
        nodes: impl IntoIterator<Item = (Arc<str>, NodeVote)>,
    ) -> Self {
        Self {
            quorum,
            nodes: nodes.into_iter().collect(),
            stood_still: None,
        }
    }

    pub(crate) fn after_standstill(self, stood_still: Option<Duration>) -> Self {
        Self {
            stood_still: stood_still.map(Box::new),
            ..self
        }
    }

    /// Node name (host and port) and vote, in the order of the configuration.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &NodeVote)> {
        self.nodes.iter().map(|(node, vote)| (&**node, vote))
    }

    /// The nodes whose vote is [`NodeVote::Unknown`], with the reason.
    pub fn failures(&self) -> impl Iterator<Item = (&str, &NodeFailure)> {
        self.iter().filter_map(|(node, vote)| match vote {
            NodeVote::Unknown(failure) => Some((node, failure)),
            NodeVote::Granted | NodeVote::Denied | NodeVote::NotAwaited => None,
        })
    }

    /// The nodes that denied.
    pub fn denials(&self) -> impl Iterator<Item = &str> {
        self.iter()
            .filter(|(_, vote)| **vote == NodeVote::Denied)
            .map(|(node, _)| node)
    }
}

impl fmt::Display for Votes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (i, (node, vote)) in self.iter().enumerate() {
            if i > 0 {
                f.write_str("; ")?;
            }
            match vote {
                NodeVote::Granted => write!(f, "{node}: granted")?,
                NodeVote::Denied => write!(f, "{node}: denied")?,
                NodeVote::Unknown(failure) => write!(f, "{node}: {failure}")?,
                NodeVote::NotAwaited => write!(f, "{node}: not awaited")?,
            }
        }
        if let Some(stood_still) = &self.stood_still {
            let seconds = stood_still.as_secs_f64();
            write!(f, "; this process did nothing for {seconds:.1} s")?;
        }
        Ok(())
    }
}

impl fmt::Debug for Votes {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "[{self}]")
    }
}

/// A resource that another owner holds, in the refusal of a lock.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Taken {
    /// The name of the resource.
    pub resource: String,
    /// The owner label, or the key's whole value if another implementation holds the lock; empty for a key of
    /// another type, which is no lock.
    pub owner: String,
    /// How many nodes named this owner.
    pub nodes: usize,
    /// Whether this client itself holds the resource, by another guard.
    pub is_this_client: bool,
}

impl fmt::Display for Taken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} by {}", self.resource, self.holder())
    }
}

impl Taken {
    fn holder(&self) -> String {
        match self {
            Self {
                is_this_client: true,
                owner,
                ..
            } => format!("this client ({owner:?})"),
            Self { owner, .. } if owner.is_empty() => {
                "data of another type, which is no lock".to_owned()
            }
            Self { owner, .. } => format!("{owner:?}"),
        }
    }
}

fn still_ours(left: Duration) -> String {
    if left.is_zero() {
        String::new()
    } else {
        format!(", still ours for {left:?}")
    }
}

/// Who holds what was asked for, as far as nodes named them.
fn holders(resource: &str, taken: &[Taken]) -> String {
    match taken {
        [] => "another owner".to_owned(),
        [one] if one.resource == resource => one.holder(),
        several => {
            let several: Vec<_> = several.iter().map(ToString::to_string).collect();
            format!("others: {}", several.join(", "))
        }
    }
}

/// The one error that a service needs from this crate: `?` turns all others into it.
pub type Error = LockError;

/// Why a lock was not acquired. No key is left behind: every node that may have set the key is sent a
/// release.
///
/// In a function that returns this error, `?` also accepts a [`Loss`], a [`SettingsError`], a [`ReadyError`],
/// an [`ExtendError`], a [`ReleaseError`], and a [`RunError`] whose body fails with one of them or with this error.
///
/// An enum of your own with `#[from] LockError` accepts what [`lock`](crate::Redlock::lock),
/// [`try_lock`](crate::Redlock::try_lock) and [`finish`](crate::Guard::finish) return. For the others, such as
/// the error of [`connect`](crate::Redlock::connect), write `.map_err(LockError::from)?`.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
#[non_exhaustive]
pub enum LockError {
    /// Another owner holds the lock. Try again later. After a wait, this is the `last` error of a
    /// [`Timeout`](Self::Timeout): [`is_contended`](Self::is_contended) answers for both.
    #[error("{resource:?} is held by {} ({votes})", holders(resource, taken))]
    Contended {
        /// The resource.
        resource: String,
        /// Each node's vote.
        votes: Votes,
        /// What is taken and by whom, as far as nodes named them. Empty for a semaphore.
        taken: Vec<Taken>,
    },
    /// Too few nodes answered with a vote that counts. Nobody can lock until a quorum is back; check the
    /// nodes.
    #[error("no quorum for {resource:?}: {} must answer ({votes})", votes.quorum)]
    NoQuorum {
        /// The resource.
        resource: String,
        /// How many nodes must agree at least.
        needed: usize,
        /// Each node's vote.
        votes: Votes,
    },
    /// A quorum granted the lock too late: less than `min_validity` of the lease was left. The network or a
    /// node is slow against the TTL; raise `ttl`.
    #[error(
        "{resource:?} was granted too late: {left:?} of validity left, {min_validity:?} needed ({votes})"
    )]
    TooLate {
        /// The resource.
        resource: String,
        /// The validity that was left.
        left: Duration,
        /// The validity that had to be left.
        min_validity: Duration,
        /// Each node's vote.
        votes: Votes,
    },
    /// This machine's wall clock is too far from the median of the nodes' clocks to propose fencing tokens.
    /// Set the clock, or raise `max_clock_skew`.
    #[error(
        "this machine's clock is {skew:?} away from the nodes' median, {max:?} allowed; set it right"
    )]
    ClockSkew {
        /// The distance from the median.
        skew: Duration,
        /// The setting `max_clock_skew`.
        max: Duration,
    },
    /// A node holds a score that no fencing token can exceed. Nobody gets a token for this resource until the
    /// score is removed from every node. Before the removal, make sure that the protected resource does not
    /// compare with older tokens.
    #[error(
        "a node's score {score} for {resource:?} leaves no fencing token; \
         remove it on every node with `ZREM {key} {member}`"
    )]
    FenceTooHigh {
        /// The resource.
        resource: String,
        /// The sorted set that holds the scores.
        key: String,
        /// The member of the set: the lock's key, the prefix included, or the number that all tokens of the node have
        /// to exceed.
        member: String,
        /// The score.
        score: f64,
    },
    /// No call returns this error, because clients of a semaphore may use different numbers of permits. It is
    /// there for programs that name it.
    #[error("semaphore {resource:?} was asked for {permits} permits, and has {others} ({votes})")]
    OtherPermits {
        /// The name of the semaphore.
        resource: String,
        /// The number of permits that was asked for.
        permits: usize,
        /// The number of permits that a node named.
        others: usize,
        /// Each node's vote.
        votes: Votes,
    },
    /// `max_wait` has elapsed. `last` says why the last attempt failed.
    #[error("gave up after waiting {max_wait:?}: {last}")]
    Timeout {
        /// The setting `max_wait`.
        max_wait: Duration,
        /// The error of the last attempt: the `source()`, as a `Box<LockError>`, and also a part of the text. So a
        /// report of all causes, such as anyhow's `{:#}`, has it twice: print this error by `{}`.
        #[source]
        last: Box<LockError>,
    },
    /// The name or a setting of this lock is out of its bounds. Nothing was sent.
    #[error(transparent)]
    Invalid(#[from] SettingsError),
    /// The lock was lost while it was held. The work under it may be done in part, and another client may have
    /// held the lock meanwhile. [`Guard::finish`](crate::Guard::finish) says so.
    #[error(transparent)]
    Lost(#[from] Loss),
    /// A lock that is held was not extended.
    #[error(transparent)]
    NotExtended(#[from] ExtendError),
    /// The release of a lock is not confirmed yet.
    #[error(transparent)]
    NotReleased(#[from] ReleaseError),
    /// [`Redlock::ready`](crate::Redlock::ready) found no quorum in time. The text says what to do about each node.
    #[error(transparent)]
    NotReady(#[from] ReadyError),
    /// The client was built with [`only_looks`](crate::RedlockBuilder::only_looks), so no node would know of
    /// its leases. Nothing was sent. Take locks with a client that is built without it.
    #[error(
        "the client only looks and takes no locks; take them with a client that is built without `only_looks`"
    )]
    OnlyLooks,
    /// [`Redlock::shutdown`](crate::Redlock::shutdown) was called.
    #[error("the client is shut down")]
    ShutDown,
    /// The tokio runtime in which the client was connected has ended, and the client's connections have ended
    /// with it. Connect once in each runtime, as in each `#[tokio::test]`, or keep that runtime running.
    #[error(
        "the tokio runtime in which the client was connected has ended, and its connections with it; \
         connect once in each runtime, as in each #[tokio::test], or keep that one"
    )]
    RuntimeEnded,
}

impl LockError {
    /// The votes of the attempt that failed; for [`LockError::Timeout`], those of the last attempt.
    #[must_use]
    pub fn votes(&self) -> Option<&Votes> {
        match self.reason() {
            Self::Contended { votes, .. }
            | Self::NoQuorum { votes, .. }
            | Self::TooLate { votes, .. }
            | Self::OtherPermits { votes, .. }
            | Self::NotExtended(
                ExtendError::Lost { votes, .. } | ExtendError::NoQuorum { votes, .. },
            )
            | Self::NotReleased(
                ReleaseError::Unconfirmed { votes, .. } | ReleaseError::UnknownToken { votes, .. },
            ) => Some(votes),
            Self::Lost(loss) => loss.votes(),
            Self::NotReady(error) => Some(error.votes()),
            Self::Timeout { .. }
            | Self::NotExtended(ExtendError::Invalid(_))
            | Self::ClockSkew { .. }
            | Self::FenceTooHigh { .. }
            | Self::Invalid(_)
            | Self::OnlyLooks
            | Self::ShutDown
            | Self::RuntimeEnded => None,
        }
    }

    /// The time from the last attempt until enough nodes have left quarantine for a quorum. `None` if there would
    /// be no quorum even then.
    #[must_use]
    pub fn quarantine(&self) -> Option<Duration> {
        if !matches!(self.reason(), Self::NoQuorum { .. } | Self::NotReady(_)) {
            return None;
        }
        let votes = self.votes()?;
        // In order of the time, the nodes that did not fail are first.
        let left = votes
            .quorum
            .highest_of_enough(|node| match &votes.nodes[node.0].1 {
                NodeVote::Unknown(failure) => failure.quarantine().map(Reverse),
                NodeVote::Granted | NodeVote::Denied | NodeVote::NotAwaited => {
                    Some(Reverse(Duration::ZERO))
                }
            });
        let Reverse(left) = left?;
        Some(left).filter(|left| !left.is_zero())
    }

    /// Why the lock was not acquired: for [`LockError::Timeout`], the error of its last attempt, else this
    /// error.
    #[must_use]
    pub fn reason(&self) -> &Self {
        if let Self::Timeout { last, .. } = self {
            last.reason()
        } else {
            self
        }
    }

    /// Whether another owner holds the lock, which is the ordinary refusal. A web service answers 409.
    #[must_use]
    pub fn is_contended(&self) -> bool {
        matches!(self.reason(), Self::Contended { .. })
    }

    /// Whether the same request may succeed later, here or at another instance of the service. If not,
    /// somebody has to correct a setting, the program, or the data on a node. After a [loss](Self::Lost), the
    /// work may be done in part: repeat it only if that does no harm.
    #[must_use]
    pub fn is_retryable(&self) -> bool {
        self.retry_after().is_some()
    }

    /// When to try again, where that [may help](Self::is_retryable): after a second if another owner holds
    /// the lock, after the [quarantine](Self::quarantine) that keeps a quorum away, and otherwise after 5 s.
    /// In whole seconds, as `Retry-After` of HTTP.
    #[must_use]
    pub fn retry_after(&self) -> Option<Duration> {
        match self {
            Self::Contended { .. } => Some(AFTER_CONTENTION),
            Self::NoQuorum { .. } | Self::NotReady(_) => {
                self.quarantine().map(whole_seconds).or(Some(AFTER_OUTAGE))
            }
            // Another instance may have a right clock, the right number of permits, or a client that is not
            // shut down.
            Self::TooLate { .. }
            | Self::ClockSkew { .. }
            | Self::OtherPermits { .. }
            | Self::Lost(_)
            | Self::NotExtended(ExtendError::Lost { .. } | ExtendError::NoQuorum { .. })
            | Self::ShutDown => Some(AFTER_OUTAGE),
            Self::FenceTooHigh { .. }
            | Self::Invalid(_)
            | Self::NotExtended(_)
            | Self::NotReleased(_)
            | Self::OnlyLooks
            | Self::RuntimeEnded => None,
            Self::Timeout { last, .. } => last.retry_after(),
        }
    }
}

/// Rounded up, because whoever comes back too early is refused again.
fn whole_seconds(time: Duration) -> Duration {
    Duration::from_secs(time.as_secs() + u64::from(time.subsec_nanos() > 0))
}

/// Why a lease was not extended.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
#[non_exhaustive]
pub enum ExtendError {
    /// The lease is lost: its deadline has passed, or too many nodes no longer hold the key. Stop the
    /// protected work.
    #[error("the lease on {resource:?} is lost ({votes})")]
    Lost {
        /// The resource.
        resource: String,
        /// Each node's vote; all `NotAwaited` when the deadline had passed before any node was asked.
        votes: Votes,
    },
    /// Too few nodes answered. The lease stays valid until its old deadline; try again before then.
    #[error("no quorum to extend {resource:?}{} ({votes})", still_ours(*left))]
    NoQuorum {
        /// The resource.
        resource: String,
        /// Time left until the old deadline; zero where that is not known.
        left: Duration,
        /// Each node's vote.
        votes: Votes,
    },
    /// The new TTL is out of its bounds. Nothing was sent.
    #[error(transparent)]
    Invalid(#[from] SettingsError),
}

/// How a release ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Released {
    /// The lease was valid until the release, and a quorum has removed the key.
    InTime,
    /// The lease had already expired when the release was called. Since the deadline, others may have held
    /// the lock.
    AlreadyExpired,
}

impl fmt::Display for Released {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::InTime => "released in time",
            Self::AlreadyExpired => "expired before its release",
        })
    }
}

/// Why a release is not confirmed. The release continues in the background until each node has confirmed it
/// or the TTL has passed.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
#[non_exhaustive]
pub enum ReleaseError {
    /// Fewer nodes than a quorum confirmed. Other clients may have to wait for the rest of the TTL.
    #[error(
        "release of {resource:?} not confirmed by a quorum; it goes on in the background ({votes})"
    )]
    Unconfirmed {
        /// The resource.
        resource: String,
        /// Each node's vote; `Granted` means that the node no longer holds the key.
        votes: Votes,
    },
    /// No node that answered has a lock that was taken with this value, and too few answered. The lock may stay taken until
    /// its time is over: release it again.
    #[error(
        "release of {resource:?} by its value: no node that answers has it, and too few do; release it again ({votes})"
    )]
    UnknownToken {
        /// The resource.
        resource: String,
        /// Each node's vote; `Denied` means that the node has no such lock.
        votes: Votes,
    },
}

/// Why a lease ended although its holder did not release it. Stop the protected work: another client may hold
/// the lock.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
#[non_exhaustive]
pub enum Loss {
    /// The deadline passed: too few nodes renewed the lease in time, or no renewal was sent.
    #[error("the lease on {resource:?} expired ({votes})")]
    Expired {
        /// The resource.
        resource: String,
        /// The last known vote of each node: `Granted` where the node still holds the lock, the reason where
        /// the node did not renew the lease, and `NotAwaited` where the node was not asked, as when this
        /// process was stopped.
        votes: Votes,
    },
    /// Too few nodes for a quorum still hold the lock or may hold it. The others lost their data, or somebody
    /// removed the key.
    #[error(
        "the lease on {resource:?} is gone from its nodes ({votes}{})",
        forgot(quarantined)
    )]
    Denied {
        /// The resource.
        resource: String,
        /// The last known vote of each node.
        votes: Votes,
        /// The nodes among them that are in quarantine, because they restarted or were replaced and have
        /// forgotten the lock.
        quarantined: Vec<String>,
    },
    /// `max_hold` has elapsed, and the lock has been released.
    #[error("the lease on {resource:?} was held for {max_hold:?}, the longest that was allowed")]
    MaxHold {
        /// The resource.
        resource: String,
        /// The setting `max_hold`.
        max_hold: Duration,
    },
    /// [`Redlock::shutdown`](crate::Redlock::shutdown) has released the lock.
    #[error("the lease on {resource:?} ended with its client, which is shut down")]
    ShutDown {
        /// The resource.
        resource: String,
    },
    /// The tokio runtime in which the client was connected has ended, so nothing renews the lock any more.
    /// The lock was released without waiting for the nodes' answers. Connect once in each runtime, or keep
    /// that runtime running.
    #[error(
        "the lease on {resource:?} ended with the tokio runtime in which its client was connected; \
         connect once in each runtime, or keep that one"
    )]
    RuntimeEnded {
        /// The resource.
        resource: String,
    },
    /// The lock was released, or its guard dropped. Only a [`Lease`](crate::Lease) says so, because it may
    /// outlive its guard.
    #[error("the lease on {resource:?} ended with its guard")]
    Released {
        /// The resource.
        resource: String,
    },
}

fn forgot(quarantined: &[String]) -> String {
    if quarantined.is_empty() {
        return String::new();
    }
    format!(
        "; restarted or replaced, and in quarantine: {}",
        quarantined.join(", ")
    )
}

impl Loss {
    /// Each [`kind`](Self::kind) of a lock that its holder has lost.
    pub(crate) const KINDS: [&str; 5] = [
        "expired",
        "denied",
        "max hold",
        "shut down",
        "runtime ended",
    ];

    /// The kind of loss in a word or two, for counting and as a label.
    #[must_use]
    pub fn kind(&self) -> &'static str {
        match self {
            Self::Expired { .. } => "expired",
            Self::Denied { .. } => "denied",
            Self::MaxHold { .. } => "max hold",
            Self::ShutDown { .. } => "shut down",
            Self::RuntimeEnded { .. } => "runtime ended",
            Self::Released { .. } => "released",
        }
    }

    /// For how long this process did nothing, if the lock was lost for that.
    pub(crate) fn stood_still(&self) -> Option<Duration> {
        self.votes()?.stood_still.as_deref().copied()
    }

    /// The last known vote of each node, where the nodes were the reason.
    #[must_use]
    pub fn votes(&self) -> Option<&Votes> {
        match self {
            Self::Expired { votes, .. } | Self::Denied { votes, .. } => Some(votes),
            Self::MaxHold { .. }
            | Self::ShutDown { .. }
            | Self::RuntimeEnded { .. }
            | Self::Released { .. } => None,
        }
    }
}

#[cfg(test)]
mod tests;
