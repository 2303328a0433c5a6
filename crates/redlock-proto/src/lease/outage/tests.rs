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
        // A dead connection is replaced too late.
        (10_000, 0.01, 1_100, 1_000, 0),
    ] {
        let floor = Duration::from_millis(2);
        let timings = HolderTimings {
            ttl: Ttl::from_millis(ttl),
            drift: Drift { factor, floor },
            node_timeout: Duration::from_millis(node_timeout),
            connect_timeout: Duration::from_millis(connect_timeout),
        };
        let survived = timings.survivable_outage();
        assert_eq!(survived.as_millis(), outage, "{timings:?}");
    }
}
