//! Interleavings of clock readings with readers of the snapshot.

use std::time::Duration;

use shuttle::thread;

use super::*;
use crate::config::RedlockBuilder;
use crate::group::eligibility_settings;
use crate::verification::shuttle_harness::explore;

const NODE: NodeId = NodeId(0);
const NOW: Moment = Moment::from_nanos(1_000_000_000_000);
/// The node's clock before its jump, and the jump, in microseconds.
const CLOCK: u64 = 5_000_000_000;
const JUMP: u64 = 50_000_000;

fn reading(at: Moment, clock: u64) -> ClockReading {
    ClockReading {
        sent: at,
        received: at,
        clock,
    }
}

/// Only the first reading after a jump reveals it. The grant that comes with the second reading
/// must not count before leases can see the jump, both in the snapshot and by its version.
#[test]
fn concurrent_readings_after_a_clock_jump_both_see_the_jump_and_delay_grants() {
    explore(|| {
        let builder = RedlockBuilder::default().nodes(["redis://a"]);
        let settings = eligibility_settings(&builder.settings().unwrap());
        let tracker = Arc::new(EligibilityTracker::new(
            vec!["a".into()],
            settings,
            NOW,
            || (),
        ));
        tracker.handle_clock_reading(NODE, reading(NOW, CLOCK));
        let before = tracker.clock_jumps_version();
        let grants = [1, 2].map(|millis| {
            let tracker = Arc::clone(&tracker);
            let later = NOW + Duration::from_millis(millis);
            thread::spawn(move || {
                tracker.handle_clock_reading(NODE, reading(later, CLOCK + JUMP));
                let (jumps, version) = tracker.clock_jumps();
                assert_ne!(version, before);
                assert!(jumps.grant_delay(NODE, later).is_some());
            })
        });
        for grant in grants {
            grant.join().unwrap();
        }
    });
}
