//! The state of one resource on all nodes, for people.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use crate::error::NodeFailure;
use crate::node::{FoundKey, KeySnapshot};
use crate::protocol::{Holders, NodeSet, Quorum};
use crate::types::{Claim, EndedLabel, FoundValue, NodeId};

/// Who held a resource, on each node, when [`Redlock::inspect`](crate::Redlock::inspect) asked.
#[derive(Clone, Debug)]
pub struct Inspection {
    claim: Claim,
    quorum: Quorum,
    holders: Holders,
    pub(super) nodes: Vec<NodeInspection>,
}

/// What one node held of a resource.
#[derive(Clone, Debug)]
pub struct NodeInspection {
    pub(super) name: Arc<str>,
    pub(super) seen: Result<KeySnapshot, NodeFailure>,
}

/// What a node holds under the key of a resource.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum KeyContent {
    /// Nothing: the lock is free on this node.
    Nothing,
    /// A lock.
    Lock(Holder),
    /// Readers, at most 64 of them, those that stay longest.
    Readers(Vec<Holder>),
    /// A key of another type, which is no lock. The node denies every attempt until somebody removes the key.
    Other,
}

/// Whether somebody holds a resource.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum LockState {
    /// One owner's key is on a quorum of nodes. The remaining time is how long the key stays on a quorum.
    Held(Holder),
    /// Readers hold the lock, each on a quorum of nodes.
    HeldByReaders(Vec<Holder>),
    /// No owner holds the lock, whatever is on the nodes that are not known. Keys on fewer nodes than a
    /// quorum belong to an attempt that failed or is still running.
    NotHeld,
    /// Not known: it depends on nodes that did not answer, that have no vote, or that this client does not
    /// know although others use them.
    Unknown,
}

/// Who holds a lock.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Holder {
    value: FoundValue,
    owner: String,
    remaining: Option<Duration>,
    held: Option<Duration>,
}

/// How the work under a lock ended, after which the lock was [left taken](crate::Guard::leave).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WorkEnd {
    at: SystemTime,
    exit_code: Option<u8>,
}

/// A client that waits for a lock.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Waiter {
    owner: Option<String>,
    waited: Duration,
}

impl Holder {
    /// `clock_ms` is the time on a node that has the value.
    fn new(value: &FoundValue, remaining: Option<Duration>, clock_ms: u64) -> Self {
        let since = value.since_ms();
        Self {
            value: value.clone(),
            owner: value.owner(),
            remaining,
            held: since.map(|since| Duration::from_millis(clock_ms.saturating_sub(since))),
        }
    }

    /// The owner label, or the key's whole value if another implementation holds the lock. A label that is
    /// not printable text is shown with escapes: `\xff` for a byte that is not UTF-8, `\u{1b}` for a control
    /// character, `\\` for a backslash.
    #[must_use]
    pub fn owner(&self) -> &str {
        &self.owner
    }

    /// The value that was given to [`TokenLock::take`](crate::TokenLock::take); `None` for other locks.
    #[must_use]
    pub fn value(&self) -> Option<&str> {
        self.value.given()
    }

    /// The whole value of the key, by which a [`TokenLock`](crate::TokenLock) extends or releases the lock;
    /// `None` if it is no text, which other implementations may write.
    #[must_use]
    pub fn token(&self) -> Option<&str> {
        std::str::from_utf8(self.value.as_bytes()).ok()
    }

    /// Whether `earlier` is this holder under the same lock: renewed perhaps, but neither released nor taken
    /// again.
    #[must_use]
    pub fn is_still(&self, earlier: &Self) -> bool {
        self.value == earlier.value
    }

    /// How long the lock lasts unless it is renewed; `None` for a lock that does not expire.
    #[must_use]
    pub fn remaining(&self) -> Option<Duration> {
        self.remaining
    }

    /// How long ago the holder acquired the lock, by its clock and the nodes' clocks. `None` if the key does not
    /// say it, as with other implementations.
    #[must_use]
    pub fn held(&self) -> Option<Duration> {
        self.held
    }

    /// How the holder's work ended, if the lock was [left taken](crate::Guard::leave) after it. `None` while the
    /// work goes on, and for readers and holders that do not say it.
    #[must_use]
    pub fn ended(&self) -> Option<WorkEnd> {
        self.value.ended().map(WorkEnd::new)
    }
}

impl WorkEnd {
    fn new(ended: EndedLabel<'_>) -> Self {
        let at = SystemTime::UNIX_EPOCH.checked_add(Duration::from_millis(ended.at_ms));
        Self {
            at: at.unwrap_or(SystemTime::UNIX_EPOCH),
            exit_code: ended.exit_code,
        }
    }

    /// When the work ended, by the holder's wall clock.
    #[must_use]
    pub fn at(&self) -> SystemTime {
        self.at
    }

    /// The exit code, if the work was a command.
    #[must_use]
    pub fn exit_code(&self) -> Option<u8> {
        self.exit_code
    }
}

impl Waiter {
    /// The owner label of the client; `None` if the client does not tell it.
    #[must_use]
    pub fn owner(&self) -> Option<&str> {
        self.owner.as_deref()
    }

    /// How long the client has waited.
    #[must_use]
    pub fn waited(&self) -> Duration {
        self.waited
    }
}

impl Inspection {
    /// `holders` tells by which quorums keys make a holder.
    pub(super) fn new(
        claim: Claim,
        quorum: Quorum,
        holders: Holders,
        nodes: Vec<NodeInspection>,
    ) -> Self {
        Self {
            claim,
            quorum,
            holders,
            nodes,
        }
    }

    /// What was looked at: a lock, or a slot of a semaphore.
    pub(crate) fn claim(&self) -> &Claim {
        &self.claim
    }

    /// Whether any node had this value under the key, or this reader.
    pub(crate) fn has(&self, owner: &FoundValue) -> bool {
        self.answers().any(|(_, seen)| match &seen.key {
            FoundKey::Plain(value) => value == owner,
            FoundKey::Readers(readers) => readers.iter().any(|(reader, _)| reader == owner),
            FoundKey::Absent | FoundKey::Other => false,
        })
    }

    /// The value on each node that has one under the key.
    pub(crate) fn values(&self) -> impl Iterator<Item = (NodeId, &FoundValue)> {
        self.answers().filter_map(|(node, seen)| match &seen.key {
            FoundKey::Plain(value) => Some((node, value)),
            FoundKey::Absent | FoundKey::Readers(_) | FoundKey::Other => None,
        })
    }

    /// By which quorums keys make a holder.
    pub(crate) fn holders(&self) -> &Holders {
        &self.holders
    }

    pub(crate) fn answers(&self) -> impl Iterator<Item = (NodeId, &KeySnapshot)> {
        let nodes = self.nodes.iter().enumerate();
        nodes.filter_map(|(i, node)| Some((NodeId(i), node.seen.as_ref().ok()?)))
    }

    /// The nodes that did not answer, or lack a key that they may have forgotten.
    pub(crate) fn silent(&self) -> NodeSet {
        let known = self
            .answers()
            .filter(|(_, seen)| !seen.is_forgetful)
            .map(|(node, _)| node);
        NodeSet::first(self.nodes.len()).without(known.collect())
    }

    /// The name of the resource.
    #[must_use]
    pub fn resource(&self) -> &str {
        self.claim.name()
    }

    /// How many nodes make a quorum, at least.
    #[must_use]
    pub fn quorum(&self) -> usize {
        self.quorum.needed()
    }

    /// Every node, in the order of the configuration.
    pub fn nodes(&self) -> impl ExactSizeIterator<Item = &NodeInspection> {
        self.nodes.iter()
    }

    /// The number of permits of the semaphore of this name, while somebody holds one or did so lately; `None`
    /// if a quorum of the nodes knows of none.
    /// [`Redlock::inspect_semaphore`](crate::Redlock::inspect_semaphore) says who holds them.
    #[must_use]
    pub fn permits(&self) -> Option<usize> {
        self.holders
            .hold_for(|node| self.nodes[node.0].seen.as_ref().ok()?.permits)
    }

    /// The clients that wait for the lock, or for a permit of the semaphore of this name. The first one has
    /// waited longest. Each client is there once, even if many of its tasks wait. A client that died while it
    /// waited stays for a while. A client that polls is missing: its [`Retry`](crate::Retry) says so, or its
    /// nodes cannot notify it.
    #[must_use]
    pub fn waiters(&self) -> Vec<Waiter> {
        let mut clients: HashMap<&str, Waiter> = HashMap::new();
        for waiting in self.answers().flat_map(|(_, seen)| &seen.waiters) {
            let client = clients.entry(&waiting.channel).or_insert_with(|| Waiter {
                owner: waiting.owner.clone(),
                waited: Duration::ZERO,
            });
            client.waited = client.waited.max(waiting.waited);
        }
        let mut waiters: Vec<_> = clients.into_values().collect();
        waiters.sort_unstable_by(|one, other| {
            (other.waited, &one.owner).cmp(&(one.waited, &other.owner))
        });
        waiters
    }

    /// Whether so many nodes have a key of another type under the name that nobody can take the lock. Such
    /// keys are probably data of an application.
    #[must_use]
    pub fn is_other_data(&self) -> bool {
        let others = self
            .answers()
            .filter(|(_, seen)| seen.key == FoundKey::Other);
        !self
            .quorum
            .is_met_without(others.map(|(node, _)| node).collect())
    }

    /// Whether somebody holds the resource, derived from all answers.
    #[must_use]
    pub fn state(&self) -> LockState {
        let mut keys: HashMap<&FoundValue, OnNodes> = HashMap::new();
        let mut reading: HashMap<&FoundValue, OnNodes> = HashMap::new();
        // A node that may have forgotten the key has neither value nor readers.
        for (node, seen) in self.answers() {
            match &seen.key {
                FoundKey::Plain(value) => {
                    let left = ttl(seen).unwrap_or(Duration::MAX);
                    keys.entry(value).or_default().push((node, left));
                }
                FoundKey::Readers(readers) => {
                    for (token, left) in readers {
                        reading.entry(token).or_default().push((node, *left));
                    }
                }
                FoundKey::Absent | FoundKey::Other => {}
            }
        }
        let mut readers: Vec<Holder> = reading
            .iter()
            .filter_map(|(token, nodes)| self.holder(token, nodes))
            .collect();
        if !readers.is_empty() {
            readers.sort_by(|one, other| {
                (&one.owner, one.remaining).cmp(&(&other.owner, other.remaining))
            });
            return LockState::HeldByReaders(readers);
        }
        if let Some(holder) = keys
            .iter()
            .find_map(|(value, nodes)| self.holder(value, nodes))
        {
            return LockState::Held(holder);
        }
        let nowhere = OnNodes::new();
        let mut all = keys.values().chain(reading.values()).chain([&nowhere]);
        if all.any(|nodes| self.may_be_held_on(nodes)) {
            LockState::Unknown
        } else {
            LockState::NotHeld
        }
    }

    /// Whether a value on these nodes may be on a quorum, because others are silent.
    fn may_be_held_on(&self, nodes: &OnNodes) -> bool {
        let nodes: NodeSet = nodes.iter().map(|(node, _)| *node).collect();
        self.holders.may_hold_on(nodes.union(self.silent()))
    }

    /// The owner of a value that is on a quorum of nodes. The remaining time is how long it stays on a
    /// quorum.
    fn holder(&self, value: &FoundValue, nodes: &OnNodes) -> Option<Holder> {
        let remaining = self.holders.hold_for(|node| {
            let (_, left) = nodes.iter().find(|(on, _)| *on == node)?;
            Some(*left)
        })?;
        let (node, _) = nodes.first()?;
        let clock_ms = self.nodes[node.0].seen.as_ref().ok()?.clock_ms;
        let remaining = Some(remaining).filter(|left| *left < Duration::MAX);
        Some(Holder::new(value, remaining, clock_ms))
    }
}

/// The nodes that hold a value, and for how long.
type OnNodes = Vec<(NodeId, Duration)>;

impl NodeInspection {
    /// The node's name.
    #[must_use]
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Why the node's content is not known; `None` if the node answered.
    #[must_use]
    pub fn failure(&self) -> Option<&NodeFailure> {
        self.seen.as_ref().err()
    }

    /// What the node holds; `None` if the node did not answer.
    #[must_use]
    pub fn content(&self) -> Option<KeyContent> {
        let seen = self.seen.as_ref().ok()?;
        Some(match &seen.key {
            FoundKey::Absent => KeyContent::Nothing,
            FoundKey::Plain(value) => {
                KeyContent::Lock(Holder::new(value, ttl(seen), seen.clock_ms))
            }
            FoundKey::Readers(readers) => {
                let readers = readers.iter();
                let holders =
                    readers.map(|(token, left)| Holder::new(token, Some(*left), seen.clock_ms));
                KeyContent::Readers(holders.collect())
            }
            FoundKey::Other => KeyContent::Other,
        })
    }

    /// The highest fencing token of the resource that the node remembers; `None` if the node did not answer or
    /// remembers none, as for a lock that was taken longer than `fence_retention` ago.
    #[must_use]
    pub fn fence(&self) -> Option<f64> {
        let seen = self.seen.as_ref().ok()?;
        Some(seen.score).filter(|score| *score > 0.0)
    }
}

fn ttl(seen: &KeySnapshot) -> Option<Duration> {
    seen.ttl_ms.map(Duration::from_millis)
}

#[cfg(test)]
mod tests;
