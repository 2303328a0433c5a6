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
mod tests {
    use super::*;
    use crate::QuorumSize;
    use proptest::prelude::*;

    const MAX: Duration = Duration::from_micros(60);

    fn of(nodes: usize) -> Quorum {
        Quorum::new(nodes, QuorumSize::Majority).unwrap()
    }

    /// The clocks of the first nodes.
    fn first(clocks: impl IntoIterator<Item = u64>) -> Vec<(NodeId, u64)> {
        clocks
            .into_iter()
            .enumerate()
            .map(|(i, clock)| (NodeId(i), clock))
            .collect()
    }

    #[test]
    fn fewer_clocks_than_a_quorum_neither_confirm_nor_reject_our_clock() {
        assert_eq!(skew_from_median(of(3), &first([5_000]), 0), Duration::ZERO);
        assert!(!is_confirmed_by_quorum(of(3), first([5_000]), 5_000, MAX));
        assert!(!is_confirmed_by_quorum(
            of(5),
            first([5_000, 5_000]),
            5_000,
            MAX
        ));
    }

    #[test]
    fn one_wrong_node_cannot_confirm_a_wrong_clock() {
        let (right, wrong) = (1_000, 900_000);
        assert_eq!(
            skew_from_median(of(3), &first([right, wrong]), wrong),
            Duration::ZERO,
            "as good as the other"
        );
        assert!(!is_confirmed_by_quorum(
            of(3),
            first([right, wrong]),
            wrong,
            MAX
        ));
        assert!(!is_confirmed_by_quorum(
            of(3),
            first([right, wrong]),
            right,
            MAX
        ));
        assert!(!is_confirmed_by_quorum(
            of(3),
            first([right, wrong, right]),
            wrong,
            MAX
        ));
        assert!(is_confirmed_by_quorum(
            of(3),
            first([right, wrong, right]),
            right,
            MAX
        ));
        assert!(is_confirmed_by_quorum(of(1), first([right]), right, MAX));
    }

    #[test]
    fn a_clock_is_confirmed_up_to_and_including_the_maximum_skew() {
        assert!(
            is_confirmed_by_quorum(of(1), first([1_000]), 1_060, MAX)
                && is_confirmed_by_quorum(of(1), first([1_060]), 1_000, MAX)
        );
        assert!(
            !is_confirmed_by_quorum(of(1), first([1_000]), 1_061, MAX)
                && !is_confirmed_by_quorum(of(1), first([1_061]), 1_000, MAX)
        );
        assert_eq!(
            skew_from_median(of(1), &first([1_000]), 1_061),
            Duration::from_micros(61)
        );
        assert_eq!(
            skew_from_median(of(3), &first([0, 1_000, 9_000]), 1_007),
            Duration::from_micros(7)
        );
        assert_eq!(
            skew_from_median(of(4), &first([1_000, 0, 9_000, 2_000]), 1_500),
            Duration::ZERO
        );
    }

    /// The bug: a client with a right clock was refused, because the median was that of the known
    /// clocks. The clocks of two of five nodes are wrong, and these two are among the three that answer
    /// first.
    #[test]
    fn a_minority_of_wrong_clocks_never_refuses_a_right_one() {
        let (right, wrong) = (1_000, 900_000);
        assert_eq!(
            skew_from_median(of(5), &first([wrong, wrong, right]), right),
            Duration::ZERO
        );
        assert_eq!(
            skew_from_median(of(5), &first([right, right, right]), wrong),
            Duration::from_micros(wrong - right)
        );
        assert_eq!(
            skew_from_median(of(3), &first([right, right]), wrong),
            Duration::from_micros(wrong - right)
        );
    }

    proptest! {
        /// The unseen nodes may have any clocks.
        #[test]
        fn skew_measured_on_some_nodes_never_exceeds_skew_measured_on_all_nodes(
            all in prop::collection::vec(0u64..400, 1..8),
            met in 0usize..8,
            ours in 0u64..400,
        ) {
            let met = first(all.iter().copied().take(met));
            prop_assert!(skew_from_median(of(all.len()), &met, ours) <= skew_from_median(of(all.len()), &first(all.clone()), ours));
        }

        /// The unseen nodes may have any clocks.
        #[test]
        fn a_confirmed_clock_is_near_the_median_of_all_nodes(
            all in prop::collection::vec(0u64..400, 1..8),
            met in 0usize..8,
            ours in 0u64..400,
        ) {
            let quorum = of(all.len());
            let met = all.iter().copied().take(met);
            if is_confirmed_by_quorum(quorum, first(met), ours, MAX) {
                let mut sorted = all.clone();
                sorted.sort_unstable();
                for median in [sorted[(all.len() - 1) / 2], sorted[all.len() / 2]] {
                    prop_assert!(ours.abs_diff(median) <= 60, "{ours} {all:?}");
                }
                prop_assert!(skew_from_median(quorum, &first(all.clone()), ours) <= MAX);
            }
        }
    }

    #[test]
    fn skew_is_measured_from_the_median_in_both_directions() {
        let clocks = first([100, 500, 900]);
        for ours in [200, 800] {
            let skew = skew_from_median(of(3), &clocks, ours);
            assert_eq!(skew, Duration::from_micros(300), "{ours}");
        }
    }
}
