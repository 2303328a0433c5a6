//! What the surveys of `doctor` and `tune` tell of each node.

use std::net::IpAddr;
use std::time::{Duration, SystemTime};

use redlock_console::output::{Tone, percentile, short};
use redlock_quorum::{
    Certificate, ClockRate, FailureCause, NodeFacts, NodeFailure, NodeSurvey, Persistence,
    QuarantineCause, Settings,
};

/// One node.
#[derive(Clone, Debug, Default)]
pub(crate) struct SurveyedNode {
    pub(crate) name: String,
    pub(crate) id: Option<String>,
    /// Where its host name leads from this machine.
    pub(crate) addresses: Vec<IpAddr>,
    /// Why the vote of the node does not count now.
    pub(crate) failure: Option<NodeFailure>,
    /// Why the last survey could not measure the node.
    pub(crate) silence: Option<NodeFailure>,
    pub(crate) facts: Option<NodeFacts>,
    /// Host and port of the present master, where sentinels choose it.
    pub(crate) master: Option<String>,
    /// The certificate of its connection that expires first, if that is soon.
    pub(crate) expiring: Option<Expiring>,
    pub(crate) measured: Option<Measured>,
    pub(crate) pace: Pace,
    /// The survey from which on the rate of the clock is measured.
    pub(crate) first: Option<NodeSurvey>,
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Measured {
    /// The median round trip of each survey.
    pub(crate) round_trips: Vec<Duration>,
    /// How long a round trip took at times in the last survey.
    pub(crate) p99: Duration,
    /// The times that votes take: those of writes, or of the slowest round trips where the user may not
    /// write.
    pub(crate) votes: Vec<Duration>,
    /// The longest write of the last survey; `None` if the user may not write.
    pub(crate) write: Option<Duration>,
    /// How far the node's wall clock is ahead of this machine's.
    pub(crate) clock_offset_micros: i64,
    /// How much faster that clock runs than this machine's; `None` if the time was too short to tell.
    pub(crate) clock_rate: Option<ClockRate>,
    pub(crate) clients: u64,
}

/// Whether the votes of a node come in time, by the writes of all surveys.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Pace {
    #[default]
    InTime,
    /// Some votes come too late, so that locks are slow.
    LateAtTimes,
    /// No vote comes in time.
    TooLate,
}

impl Pace {
    /// A single late vote may be this machine's fault.
    pub(crate) fn of(votes: &[Duration], node_timeout: Duration) -> Self {
        let late = votes.iter().filter(|vote| **vote > node_timeout).count();
        match late {
            _ if late > 0 && late == votes.len() => Self::TooLate,
            0 | 1 => Self::InTime,
            _ => Self::LateAtTimes,
        }
    }
}

/// A certificate that should have been renewed by now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Expiring {
    pub(crate) is_ours: bool,
    pub(crate) left: Duration,
}

/// The state of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum State {
    Votes,
    Quarantined(Duration),
    /// The node answers, but its vote does not count.
    Refused,
    /// The node's votes come too late, because writes take too long.
    Late,
    Unreachable,
}

impl State {
    /// The cell STATE of a table.
    pub(crate) fn cell(self) -> (String, Tone) {
        match self {
            Self::Votes => ("votes".to_owned(), Tone::Good),
            Self::Quarantined(left) => (format!("quarantine {}", short(left)), Tone::Doubtful),
            Self::Refused => ("refused".to_owned(), Tone::Bad),
            Self::Late => ("too slow".to_owned(), Tone::Bad),
            Self::Unreachable => ("unreachable".to_owned(), Tone::Bad),
        }
    }
}

/// Those who renew a certificate do so well before, in the last third of its time, and weeks before where it
/// lasts for months.
const RENEWED_BEFORE: Duration = Duration::from_secs(14 * 24 * 3600);
const RENEWED_BEFORE_PART: u32 = 5;

impl SurveyedNode {
    /// A node whose clock is followed since this survey.
    pub(crate) fn since(first: &NodeSurvey) -> Self {
        Self {
            first: Some(first.clone()),
            ..Self::default()
        }
    }

    /// Adds what a survey has found. The state is that of the last one.
    pub(crate) fn add(&mut self, survey: &NodeSurvey, node_timeout: Duration) {
        let status = survey.status();
        status.name().clone_into(&mut self.name);
        self.id = status.id().map(str::to_owned);
        self.addresses = survey.addresses().to_vec();
        // The survey comes second: a node that hangs is found out only by asking it.
        let failure = status.failure().filter(|failure| !is_of_newcomers(failure));
        self.failure = failure.or(survey.failure()).cloned();
        self.silence = survey.failure().cloned();
        self.facts = status.facts().cloned();
        self.master = status.master().map(str::to_owned);
        let now = now();
        let certificates = status.certificates().iter();
        self.expiring = certificates
            .filter_map(|certificate| Expiring::of(certificate, now))
            .min_by_key(|expiring| expiring.left);
        if survey.failure().is_some() {
            return;
        }
        let first = self.first.as_ref();
        let writes_before = first.map_or_else(Vec::new, |first| first.writes().to_vec());
        let rate = first.and_then(|first| survey.clock_rate_since(first));
        if rate.is_none() {
            self.first = Some(survey.clone());
        }
        let write = survey.longest_write();
        let measured = self.measured.get_or_insert_with(|| Measured {
            votes: writes_before,
            ..Measured::default()
        });
        measured
            .round_trips
            .push(survey.round_trip(0.5).unwrap_or_default());
        measured.p99 = survey.round_trip(0.99).unwrap_or_default();
        match write {
            Some(_) => {
                measured.votes.extend(survey.writes());
                self.pace = Pace::of(&measured.votes, node_timeout);
            }
            None => measured.votes.extend(survey.round_trip(1.0)),
        }
        measured.write = write;
        measured.clock_offset_micros = survey.clock_offset_micros().unwrap_or_default();
        measured.clock_rate = rate;
        measured.clients = survey.connected_clients().unwrap_or_default();
    }

    pub(crate) fn state(&self) -> State {
        match &self.failure {
            None => match self.pace {
                Pace::InTime | Pace::LateAtTimes => State::Votes,
                Pace::TooLate => State::Late,
            },
            Some(NodeFailure::Quarantined { left, .. }) => State::Quarantined(*left),
            Some(failure) if failure.cause() == Some(FailureCause::TooSlow) => State::Late,
            Some(
                NodeFailure::Connecting
                | NodeFailure::Unreachable { .. }
                | NodeFailure::Sentinel { .. }
                | NodeFailure::NoAnswer { .. }
                | NodeFailure::ConnectionLost { .. },
            ) => State::Unreachable,
            Some(_) => State::Refused,
        }
    }

    pub(crate) fn votes(&self) -> bool {
        self.state() == State::Votes
    }

    /// Where the name leads from this machine, because it may lead to another server elsewhere. `None` if the name says
    /// so itself.
    pub(crate) fn destination(&self) -> Option<String> {
        let addresses: Vec<_> = self.addresses.iter().map(ToString::to_string).collect();
        let is_told = addresses.iter().any(|address| self.name.contains(address));
        (!addresses.is_empty() && !is_told).then(|| addresses.join(" or "))
    }

    /// Whether another server may take its place, which may lack its last writes.
    pub(crate) fn may_fail_over(&self) -> bool {
        let facts = self.facts.as_ref();
        self.master.is_some()
            || facts.is_some_and(|facts| facts.is_member() || facts.has_replicas())
    }

    /// Whether the node could evict locks.
    pub(crate) fn may_evict(&self) -> bool {
        self.facts
            .as_ref()
            .is_some_and(|facts| facts.max_memory() > 0 && facts.eviction_policy() != "noeviction")
    }

    pub(crate) fn persistence(&self) -> Option<Persistence> {
        let told = self.facts.as_ref()?.persistence();
        Some(if self.may_fail_over() {
            Persistence::Weak
        } else {
            told
        })
    }

    /// Whether the node keeps every write, for programs.
    pub(crate) fn is_durable(&self) -> Option<bool> {
        match self.persistence()? {
            Persistence::Durable => Some(true),
            Persistence::Weak => Some(false),
            Persistence::NotTold => None,
        }
    }

    /// Whether the node keeps every write, for people.
    pub(crate) fn durability(&self) -> Option<String> {
        let facts = self.facts.as_ref()?;
        let told = match (self.persistence()?, facts.append_fsync()) {
            (Persistence::Durable, _) => "yes",
            (Persistence::NotTold, _) => "not told",
            (Persistence::Weak, _) if self.may_fail_over() => "no",
            (Persistence::Weak, Some("always")) => "not in rewrites",
            (Persistence::Weak, Some(other)) => other,
            (Persistence::Weak, None) => "no",
        };
        Some(told.to_owned())
    }

    pub(crate) fn clock_rate(&self) -> Option<ClockRate> {
        self.measured.as_ref()?.clock_rate
    }

    /// How long each vote took. Empty if the node never answered.
    pub(crate) fn vote_times(&self) -> &[Duration] {
        self.measured
            .as_ref()
            .map_or(&[], |measured| &measured.votes)
    }

    /// How long a vote takes: `percent` of a hundred votes take at most this time. `None` if the node never
    /// answered.
    pub(crate) fn vote(&self, percent: usize) -> Option<Duration> {
        percentile(self.vote_times().iter().copied(), percent)
    }

    /// The median round trip.
    pub(crate) fn round_trip(&self) -> Option<Duration> {
        percentile(self.measured.as_ref()?.round_trips.iter().copied(), 50)
    }
}

/// Adds a survey of all nodes.
pub(crate) fn add(nodes: &mut Vec<SurveyedNode>, surveys: &[NodeSurvey], node_timeout: Duration) {
    nodes.resize_with(surveys.len(), SurveyedNode::default);
    for (node, survey) in nodes.iter_mut().zip(surveys) {
        node.add(survey, node_timeout);
    }
}

impl Expiring {
    fn of(certificate: &Certificate, now: SystemTime) -> Option<Self> {
        let valid = &certificate.valid;
        let lasts = valid.end.duration_since(valid.start).unwrap_or_default();
        let left = valid.end.duration_since(now).unwrap_or_default();
        let is_soon = left < RENEWED_BEFORE.min(lasts / RENEWED_BEFORE_PART);
        is_soon.then_some(Self {
            is_ours: certificate.is_ours,
            left,
        })
    }
}

#[expect(
    clippy::disallowed_methods,
    reason = "certificates are valid by the wall clock"
)]
fn now() -> SystemTime {
    SystemTime::now()
}

/// Whether only clients that have just come, as this one, do not count the node: too few others can be
/// reached to tell it with which nodes it is used, or to compare its clock with.
pub(crate) fn is_of_newcomers(failure: &NodeFailure) -> bool {
    matches!(
        failure,
        NodeFailure::NotObserved
            | NodeFailure::Quarantined {
                cause: QuarantineCause::ClockUnknown,
                ..
            }
    )
}

/// Whether the nodes that count make a quorum.
pub(crate) fn are_quorum<T>(nodes: &[T], settings: &Settings, counts: impl Fn(&T) -> bool) -> bool {
    let counted = nodes.iter().enumerate().filter(|(_, node)| counts(node));
    settings.is_quorum(counted.map(|(number, _)| number))
}

/// The cell RATE of a table.
pub(crate) fn rate(rate: ClockRate) -> String {
    // Zero is added because a rounded -0.3 would be -0.
    format!(
        "{:+.0} ± {:.0} ppm",
        rate.ppm.round() + 0.0,
        rate.uncertainty_ppm.ceil()
    )
}

#[cfg(test)]
mod tests;
