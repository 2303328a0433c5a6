//! When our wall clock counts as right. The nodes' clocks are the standard, because ours is one machine's and
//! theirs are several.
//!
//! Two questions have two rules:
//!
//! - A wrong clock that *proposes* a token uses up numbers, and a refused proposal is a lock that nobody
//!   gets. [`skew`] therefore refuses only a clock that is certainly far off.
//! - A wrong clock that *removes* old tokens lets the next lock have a lower token, and a token that is kept
//!   costs 100 bytes for a while. [`is_confirmed`] therefore accepts only a clock that is certainly right.

use std::time::Duration;

use crate::protocol::Quorum;
use crate::types::NodeId;

/// How far `ours` is, at least, from the median of the clocks of each list of nodes, for proposing a token.
/// With an even number of clocks, the distance is that from the nearer of the two in the middle.
///
/// A clock that is not known counts as equal to ours. Without it, a minority of wrong clocks could be the
/// majority of those that are known, and would turn an outage, which passes, into an error that stays.
pub(crate) fn skew(quorum: Quorum, clocks: &[(NodeId, u64)], ours: u64) -> Duration {
    let of_lists = quorum.lists().map(|list| {
        let known = clocks
            .iter()
            .filter(|(node, _)| list.nodes().contains(*node));
        let mut all: Vec<u64> = known.map(|(_, clock)| *clock).collect();
        all.resize(list.nodes().len(), ours);
        all.sort_unstable();
        let lower = all[(all.len() - 1) / 2];
        let upper = all[all.len() / 2];
        Duration::from_micros(ours.abs_diff(ours.clamp(lower, upper)))
    });
    of_lists.max().unwrap_or_default()
}

/// Whether a quorum of the nodes' clocks is within `max` of `ours`, for removing tokens. If so, the median of
/// all nodes of a list is within `max` as well, whatever the clocks of the unmet nodes are. The median of the
/// met nodes is not enough: if one right and one wrong clock are known, both are the middle.
pub(crate) fn is_confirmed(
    quorum: Quorum,
    clocks: impl IntoIterator<Item = (NodeId, u64)>,
    ours: u64,
    max: Duration,
) -> bool {
    let near = clocks
        .into_iter()
        .filter(|(_, clock)| Duration::from_micros(ours.abs_diff(*clock)) <= max);
    quorum.is_met_by(near.map(|(node, _)| node).collect())
}

#[cfg(test)]
mod tests;
