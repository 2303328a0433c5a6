//! The diagnosis of a missing quorum. Does no IO.

use std::time::Duration;

use redlock_quorum::Settings;

use crate::node_report::{SurveyedNode, VotingState, form_quorum};

/// Why the voting nodes form no quorum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outage {
    /// Enough quarantines end within this time.
    Quarantine(Duration),
    /// A majority of the nodes is usable, but the configured quorum is larger.
    RaisedQuorum,
    /// Too few nodes are reachable.
    UnreachableNodes,
}

impl Outage {
    /// Returns `None` if there is a quorum, or if only the nodes' own findings explain its absence.
    pub(super) fn of(nodes: &[SurveyedNode], settings: &Settings) -> Option<Self> {
        if form_quorum(nodes, settings, SurveyedNode::is_voting) {
            return None;
        }
        let waits: Vec<_> = nodes.iter().map(time_until_vote).collect();
        let is_enough = |time: &Duration| {
            form_quorum(&waits, settings, |wait| {
                wait.is_some_and(|wait| wait <= *time)
            })
        };
        let usable = waits.iter().flatten().copied();
        if let Some(left) = usable.clone().filter(is_enough).min() {
            return Some(Self::Quarantine(left));
        }
        if !settings.changes_nodes() && usable.count() > nodes.len() / 2 {
            return Some(Self::RaisedQuorum);
        }
        let is_reachable = |node: &SurveyedNode| node.state() != VotingState::Unreachable;
        (!form_quorum(nodes, settings, is_reachable)).then_some(Self::UnreachableNodes)
    }
}

/// Returns how long it takes until the node votes, or `None` if waiting does not help.
fn time_until_vote(node: &SurveyedNode) -> Option<Duration> {
    match node.state() {
        VotingState::Votes => Some(Duration::ZERO),
        VotingState::Quarantined(left) => Some(left),
        VotingState::Refused | VotingState::Late | VotingState::Unreachable => None,
    }
}

#[cfg(test)]
mod tests {
    use redlock_quorum::{NodeFailure, QuarantineCause, Redlock};

    use super::*;
    use crate::node_report::VoteTimeliness;

    /// Diagnoses one node per character: `v` votes, `l` is late, `u` is unreachable, and a digit is in
    /// quarantine for that many seconds.
    fn diagnose(states: &str, settings: &Settings) -> Option<Outage> {
        let node = |state: char| {
            let mut node = SurveyedNode::default();
            match state {
                'v' => {}
                'l' => node.pace = VoteTimeliness::TooLate,
                'u' => node.failure = Some(NodeFailure::Connecting),
                digit => node.failure = Some(quarantined(digit.to_digit(10).unwrap())),
            }
            node
        };
        let nodes: Vec<_> = states.chars().map(node).collect();
        Outage::of(&nodes, settings)
    }

    fn quarantined(seconds: u32) -> NodeFailure {
        NodeFailure::Quarantined {
            cause: QuarantineCause::Stepped,
            left: Duration::from_secs(seconds.into()),
        }
    }

    fn urls(hosts: &str) -> impl Iterator<Item = String> {
        hosts.chars().map(|host| format!("redis://{host}"))
    }

    /// The bug: a single unreachable node led to the procedure for the loss of most nodes.
    #[test]
    fn a_missing_quorum_is_attributed_to_quarantines_a_raised_quorum_or_unreachable_nodes() {
        let table = [
            (3, "vvvuu", None),
            (3, "vvuuu", Some(Outage::UnreachableNodes)),
            (3, "vvllu", None),
            (3, "v739u", Some(Outage::Quarantine(Duration::from_secs(7)))),
            (4, "vvvuu", Some(Outage::RaisedQuorum)),
            (4, "vv5uu", Some(Outage::RaisedQuorum)),
            (4, "vvuuu", Some(Outage::UnreachableNodes)),
        ];
        for (quorum, states, expected) in table {
            let builder = Redlock::builder().nodes(urls("abcde")).quorum(quorum);
            let settings = builder.settings().unwrap();
            assert_eq!(diagnose(states, &settings), expected, "{quorum} {states}");
        }
    }

    /// The bug: the end of a quarantine in one list was announced as the end of the other's outage.
    #[test]
    fn an_outage_during_a_membership_change_ends_when_both_lists_have_a_quorum() {
        let builder = Redlock::builder().nodes(urls("abc"));
        let settings = builder.next_nodes(urls("cde")).settings().unwrap();
        assert_eq!(diagnose("uuvv3", &settings), Some(Outage::UnreachableNodes));
        let left = Duration::from_secs(8);
        assert_eq!(diagnose("u8vv3", &settings), Some(Outage::Quarantine(left)));
    }
}
