//! The error of [`Redlock::ready`](crate::Redlock::ready).

use std::fmt;
use std::time::Duration;

use super::{NodeVote, Votes};

/// The error of [`Redlock::ready`](crate::Redlock::ready): too few nodes are usable to form a
/// quorum. `Display` includes the reason and advice for each node whose vote does not count.
#[derive(Clone, Debug, PartialEq)]
pub struct ReadyError {
    limit: Duration,
    votes: Votes,
}

impl ReadyError {
    pub(crate) fn new(limit: Duration, votes: Votes) -> Self {
        Self { limit, votes }
    }

    /// Each node's vote: `Granted` if it counts, otherwise `Unknown` with the reason.
    #[must_use]
    pub fn votes(&self) -> &Votes {
        &self.votes
    }
}

impl Votes {
    /// Whether the nodes that granted are a quorum.
    pub(crate) fn has_quorum(&self) -> bool {
        self.client
            .quorum
            .highest_reached_by_quorum(|node| {
                (self.nodes[node.0].1 == NodeVote::Granted).then_some(())
            })
            .is_some()
    }
}

impl fmt::Display for ReadyError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { limit, votes } = self;
        write!(
            f,
            "no quorum within {limit:?}: {} must vote",
            votes.client.quorum
        )?;
        votes
            .failures()
            .try_for_each(|(node, failure)| write!(f, "; {node}: {failure}"))?;
        let advice = votes.advice();
        if !advice.is_empty() {
            write!(f, ". {}", advice.join(" "))?;
        }
        Ok(())
    }
}

impl std::error::Error for ReadyError {}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::error::NodeFailure;
    use crate::protocol::{Quorum, QuorumSize};
    use crate::types::{NodeId, QuarantineCause};

    /// The bug that services had: they counted the nodes that vote, and a quorum of the present list
    /// alone looked like enough.
    #[test]
    fn both_lists_need_a_quorum_while_the_node_list_changes() {
        let nodes = |nodes: [usize; 3]| nodes.map(NodeId).into_iter().collect();
        let quorum = Quorum::of(nodes([0, 1, 2]), QuorumSize::Majority).unwrap();
        let quorum = quorum
            .with_next(nodes([2, 3, 4]), QuorumSize::Majority)
            .unwrap();
        let votes = |voting: &[usize]| {
            let vote = |node| {
                let votes = voting.contains(&node);
                (
                    "n".into(),
                    if votes {
                        NodeVote::Granted
                    } else {
                        NodeVote::Unknown(NodeFailure::Loading)
                    },
                )
            };
            Votes::new(quorum, (0..5).map(vote))
        };
        assert!(votes(&[0, 2, 3]).has_quorum());
        assert!(!votes(&[0, 1, 2]).has_quorum());
        assert!(!votes(&[0, 3, 4]).has_quorum());
        let left = Duration::from_secs(9);
        let cause = QuarantineCause::Restarted;
        let restarted = || {
            (
                "n".into(),
                NodeVote::Unknown(NodeFailure::Quarantined { left, cause }),
            )
        };
        let error =
            ReadyError::new(left, Votes::new(quorum, (0..5).map(|_| restarted()))).to_string();
        assert!(
            error.matches(cause.advice()).count() == 1 && !error.contains("redlock init"),
            "{error}"
        );
        assert_eq!(
            ReadyError::new(Duration::from_secs(5), votes(&[0, 1, 2, 3])).to_string(),
            "no quorum within 5s: 2 of 3 nodes and 2 of 3 of the next list must vote; n: still loading its data. \
             Wait until the server has loaded its data files."
        );
    }
}
