//! The longest pause or network outage that a holder survives. `docs/configuration.md` states the
//! formula, and the tool prints its result.

use std::time::Duration;

use super::drift::Drift;
use super::renewal::{RETRY_INTERVAL_MAX, renewal_period};
use super::silence::SilenceTimeouts;
use crate::types::Ttl;

/// The maximum backoff while no server responds at a node's address. A node that comes back is used
/// again within about this time.
pub const RECONNECT_BACKOFF_MAX: Duration = Duration::from_secs(1);
/// A handshake and a renewal take about seven round trips, and a node timeout should cover four.
const NODE_TIMEOUTS_TO_RENEW: u32 = 2;
/// TCP repeats a lost connection request after this time, and then doubles the interval (RFC 6298).
const FIRST_RETRANSMISSION: Duration = Duration::from_secs(1);
/// The result is rounded down to this step, because it is no more exact.
const STEP: Duration = Duration::from_millis(100);

/// The settings that decide whether a lease is renewed in time after an outage.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct HolderTimings {
    /// Counts in whole milliseconds.
    pub ttl: Duration,
    pub drift: Drift,
    pub node_timeout: Duration,
    pub connect_timeout: Duration,
}

impl HolderTimings {
    /// Returns the longest outage after which a lease is renewed in time; zero if any outage can end
    /// the lease.
    ///
    /// In the worst case, the outage begins just before a renewal, and leaves the connections dead.
    /// It ends just after a connection request was lost. The attempt then times out, unless TCP
    /// repeats the request first.
    pub fn survivable_outage(self) -> Duration {
        let ttl = Ttl::from_duration(self.ttl);
        let at_renewal = self.drift.validity(ttl).saturating_sub(renewal_period(ttl));
        let renewing = self.node_timeout * NODE_TIMEOUTS_TO_RENEW + RETRY_INTERVAL_MAX;
        let until_connected = at_renewal.saturating_sub(renewing);
        // However short the outage is, a dead connection is replaced only once it has stalled.
        if until_connected < SilenceTimeouts::new(self.node_timeout, ttl).stalled {
            return Duration::ZERO;
        }
        let until_attempt_ends = until_connected.saturating_sub(RECONNECT_BACKOFF_MAX);
        let with_timeout = until_attempt_ends.saturating_sub(self.connect_timeout);
        // The interval until the next request is at most the outage plus the first interval.
        let with_retransmission = until_attempt_ends.saturating_sub(FIRST_RETRANSMISSION) / 2;
        let outage = with_timeout.max(with_retransmission);
        STEP * (outage.as_millis() / STEP.as_millis()) as u32
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The simulation holds the results against outages. Times are milliseconds.
    #[test]
    fn the_survivable_outage_follows_from_ttl_drift_and_timeouts() {
        for (ttl, factor, node_timeout, connect_timeout, outage) in [
            (10_000, 0.01, 250, 1_000, 3_500),
            (4_500, 0.01, 250, 1_000, 0),
            (5_000, 0.01, 250, 1_000, 200),
            (15_000, 0.01, 250, 1_000, 6_800),
            (20_000, 0.01, 250, 1_000, 10_100),
            // The renewal period grows no further.
            (30_000, 0.01, 250, 1_000, 20_000),
            (10_000, 0.09, 250, 1_000, 2_700),
            (10_000, 0.01, 250, 2_000, 2_500),
            // TCP repeats the connection request before the attempt times out.
            (10_000, 0.01, 250, 5_000, 1_700),
            (10_000, 0.01, 250, u64::MAX, 1_700),
            (10_000, 0.01, 1_000, 1_000, 2_000),
            // A dead connection is replaced just in time, and too late.
            (9_006, 0.0, 917, 1_000, 1_600),
            (10_000, 0.01, 1_100, 1_000, 0),
        ] {
            let floor = Duration::from_millis(2);
            let timings = HolderTimings {
                ttl: Duration::from_millis(ttl),
                drift: Drift { factor, floor },
                node_timeout: Duration::from_millis(node_timeout),
                connect_timeout: Duration::from_millis(connect_timeout),
            };
            let survived = timings.survivable_outage();
            assert_eq!(survived.as_millis(), outage, "{timings:?}");
        }
    }
}
