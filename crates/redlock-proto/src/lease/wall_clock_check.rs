//! Checks of the client's wall clock against the nodes' clocks. The nodes are the reference,
//! because they are several machines and the client is only one.
//!
//! The clock has two uses, each with its own rule:
//!
//! - *Proposing* a fencing token from a wrong clock uses up token numbers, but refusing to propose
//!   fails the lock. [`skew_from_median`] therefore rejects only a clock that is certainly far off.
//! - *Removing* old scores by a wrong clock lets the next holder get a lower token, whereas keeping
//!   a score only costs 100 bytes for a while. [`is_confirmed_by_quorum`] therefore accepts only a
//!   clock that is certainly right.

use std::time::Duration;

use crate::Quorum;
use crate::types::NodeId;

/// Returns a lower bound on the distance between `ours` and the median of the nodes' clocks.
/// Checked before a fencing token is proposed. With two voter sets, the larger distance applies.
/// With an even number of clocks, the nearer of the two middle clocks is used.
///
/// An unknown clock counts as equal to ours. Otherwise, while most nodes are unreachable, a few
/// wrong clocks could decide the median. The caller would then get a permanent error about its
/// clock for what is only a temporary outage.
pub fn skew_from_median(quorum: Quorum, clocks: &[(NodeId, u64)], ours: u64) -> Duration {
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

/// Whether a quorum of the nodes' clocks is within `max` of `ours`. Checked before old scores are
/// removed.
///
/// If so, the median over all nodes of a voter set is within `max` as well, whatever the unknown
/// clocks say. Checking the median of only the known clocks would not be enough. If just one right
/// and one wrong clock are known, either could be taken as the median.
pub fn is_confirmed_by_quorum(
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
