//! The pace of the extra renewals after the return of a node. They are sent in steps, and each step
//! waits for the replies to the previous one. At a fixed rate, they would pile up on busy nodes, and
//! delay the regular renewals until leases expire.

use std::time::Duration;

use crate::RESTORES_MAX;

/// The number of extra renewals in the first step, when the nodes' spare capacity is unknown.
const CATCH_UP_STEP_MIN: usize = 4;
/// The most leases that one step visits. Its restores leave capacity for those of regular renewals.
pub const CATCH_UP_STEP_MAX: usize = RESTORES_MAX / 4;

/// The extra renewals of one step. The default precedes the first step.
#[derive(Clone, Copy, Debug, Default)]
pub struct CatchUpStep {
    pub renewals: usize,
    /// The time until a quorum and the returned node had replied.
    pub took: Duration,
}

impl CatchUpStep {
    /// Returns the size of the next step, which takes one node timeout at this step's speed.
    ///
    /// Returns `None` if the other nodes are slow, judging by the mean round trip of their quorum.
    /// They then need their capacity for the regular renewals, which restore the remaining keys. A
    /// slow returned node ends no catch-up, because it may only be busy with reconnecting clients.
    pub fn next_size(self, quorum_round_trip: Duration, node_timeout: Duration) -> Option<usize> {
        if quorum_round_trip > node_timeout / 2 {
            return None;
        }
        let size = self.renewals as f64 * node_timeout.div_duration_f64(self.took);
        Some((size as usize).clamp(CATCH_UP_STEP_MIN, CATCH_UP_STEP_MAX))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const TIMEOUT: Duration = Duration::from_millis(250);

    #[test]
    fn steps_follow_the_speed_of_the_nodes() {
        for (renewals, millis, next) in [(4, 10, 100), (100, 10, 1024), (100, 500, 50), (4, 500, 4)]
        {
            let took = Duration::from_millis(millis);
            let step = CatchUpStep { renewals, took };
            assert_eq!(step.next_size(Duration::ZERO, TIMEOUT), Some(next));
        }
    }

    #[test]
    fn a_slow_quorum_gets_no_step() {
        for (millis, size) in [(125, Some(4)), (126, None)] {
            let round_trip = Duration::from_millis(millis);
            assert_eq!(CatchUpStep::default().next_size(round_trip, TIMEOUT), size);
        }
    }
}
