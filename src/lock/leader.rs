//! The leader as others see it.

use std::collections::HashMap;
use std::fmt;
use std::time::{Duration, SystemTime};

use super::Election;
use crate::protocol::{Holders, NodeSet};
use crate::types::{FencingToken, FoundValue, LeaderLabel, NodeId};

/// How often a [`LeaderWatch`] asks the nodes.
const WATCH_EVERY: Duration = Duration::from_millis(500);

/// Who leads, as far as the nodes say.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum LeaderState {
    /// A quorum of nodes names this leader.
    Leads(Leader),
    /// Nobody leads: no leader has a quorum, whatever is on the nodes that did not answer or may have
    /// forgotten.
    Vacant,
    /// Not known: it depends on the nodes that did not answer, or that are in quarantine and may have
    /// forgotten.
    Unknown,
}

impl LeaderState {
    /// The state that follows from the values that nodes have under the key; `silent` nodes did not answer.
    pub(super) fn of<'a>(
        holders: &Holders,
        silent: NodeSet,
        values: impl Iterator<Item = (NodeId, &'a FoundValue)>,
    ) -> Self {
        let mut leaders: HashMap<&FoundValue, NodeSet> = HashMap::new();
        for (node, value) in values.filter(|(_, value)| label(value).is_some()) {
            leaders.entry(value).or_default().insert(node);
        }
        let leads = leaders.iter().find(|(_, nodes)| holders.hold_on(**nodes));
        if let Some(leader) = leads.and_then(|(value, _)| label(value)) {
            return Self::Leads(Leader::new(leader));
        }
        let mut all = leaders.values().chain([&NodeSet::EMPTY]);
        if all.any(|nodes| holders.may_hold_on(nodes.union(silent))) {
            Self::Unknown
        } else {
            Self::Vacant
        }
    }
}

fn label(value: &FoundValue) -> Option<LeaderLabel<'_>> {
    value.label().and_then(LeaderLabel::parse)
}

/// A leader as others see it. `Display` escapes what the leader says of itself.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Leader {
    value: String,
    term: FencingToken,
    since: SystemTime,
}

impl Leader {
    fn new(label: LeaderLabel<'_>) -> Self {
        let since = Duration::from_millis(label.since_ms);
        let since = SystemTime::UNIX_EPOCH.checked_add(since);
        Self {
            value: label.value.to_owned(),
            term: FencingToken::new(label.term),
            since: since.unwrap_or(SystemTime::UNIX_EPOCH),
        }
    }

    /// What the leader says of itself; see [`Election::value`]. Any text: escape it before you print it.
    #[must_use]
    pub fn value(&self) -> &str {
        &self.value
    }

    /// The term: the leader's fencing token.
    #[must_use]
    pub fn term(&self) -> FencingToken {
        self.term
    }

    /// When the leader asked for its lease, by its own wall clock.
    #[must_use]
    pub fn since(&self) -> SystemTime {
        self.since
    }
}

impl fmt::Display for LeaderState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Leads(leader) => write!(f, "{leader} leads"),
            Self::Vacant => f.write_str("nobody leads"),
            Self::Unknown => f.write_str("it is not known who leads"),
        }
    }
}

impl fmt::Display for Leader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} in term {}", self.value, self.term)
    }
}

/// Reports changes of the leader. [`Election::watch`] makes one.
#[derive(Debug)]
pub struct LeaderWatch {
    election: Election,
    readings: Readings,
    /// What [`changed`](Self::changed) returned last.
    told: Option<Option<Leader>>,
}

/// What was read of the leader, and what of that was reported.
#[derive(Debug)]
struct Readings {
    last: Option<LeaderState>,
    reported: Option<LeaderState>,
    term: FencingToken,
}

impl LeaderWatch {
    pub(super) fn new(election: Election) -> Self {
        let readings = Readings {
            last: None,
            reported: None,
            term: FencingToken::new(0),
        };
        Self {
            election,
            readings,
            told: None,
        }
    }

    /// Waits for the next change: the new leader, or `None` if nobody leads. The first call returns the
    /// present state. While it is not known who leads, there is no change; [`next_state`](Self::next_state)
    /// says so.
    ///
    /// When the runtime has ended in which the client was connected, the watch cannot know any more: from
    /// then on it returns `None`, every half second.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe; no change is lost.
    pub async fn changed(&mut self) -> Option<Leader> {
        loop {
            if self.told == Some(None) && self.election.has_ended() {
                tokio::time::sleep(WATCH_EVERY).await;
                return None;
            }
            let told = match self.next_state().await {
                LeaderState::Leads(leader) => Some(leader),
                LeaderState::Vacant => None,
                LeaderState::Unknown if self.election.has_ended() => None,
                LeaderState::Unknown => continue,
            };
            if self.told.as_ref() != Some(&told) {
                self.told = Some(told.clone());
                return told;
            }
        }
    }

    /// Waits for the next change of what is known: another leader, nobody, or that it is not known who leads.
    /// The first call returns the present state.
    ///
    /// Asks the nodes every half second, and waits for their answers for at most `connect_timeout`. Two states are
    /// reported only when the nodes have said so twice: that it is not known who leads, and a leader with a
    /// lower term than the one before, which can follow when nodes have lost their data. A short term may be
    /// skipped. When the runtime has ended in which the client was connected, this returns
    /// [`LeaderState::Unknown`] every half second.
    ///
    /// # Cancel safety
    ///
    /// Cancel safe; no change is lost.
    pub async fn next_state(&mut self) -> LeaderState {
        loop {
            let state = self.election.leader().await;
            if self.readings.is_news(&state) {
                return state;
            }
            tokio::time::sleep(WATCH_EVERY).await;
            if self.election.has_ended() {
                return LeaderState::Unknown;
            }
        }
    }
}

impl Readings {
    /// Whether to report the next reading.
    fn is_news(&mut self, state: &LeaderState) -> bool {
        let is_seen_again = self.last.replace(state.clone()).as_ref() == Some(state);
        // A candidate whose term was not new gives up in a moment, and a late answer comes the next time.
        let may_pass = match state {
            LeaderState::Leads(leader) => leader.term < self.term,
            LeaderState::Vacant => false,
            LeaderState::Unknown => true,
        };
        if self.reported.as_ref() == Some(state) || (may_pass && !is_seen_again) {
            return false;
        }
        if let LeaderState::Leads(leader) = state {
            self.term = leader.term;
        }
        self.reported = Some(state.clone());
        true
    }
}

#[cfg(test)]
mod tests;
