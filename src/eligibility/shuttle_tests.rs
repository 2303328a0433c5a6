//! Schedules of looks at several nodes at once.

use shuttle::thread;

use super::membership::tests::client_of_three;
use super::*;
use crate::protocol::ClockOffset;
use crate::verification::shuttle_harness::explore;

const TTL: Ttl = Ttl::from_millis(20_000);
const NOW: Moment = Moment::from_nanos(1_000_000_000_000);
/// The clock of all nodes but the first.
const CLOCK: u64 = 5_000_000_000;
/// In microseconds.
const STEP: u64 = 50_000_000;

/// Other clients have written that all clocks are alike.
fn look(tracker: &EligibilityTracker, node: usize) {
    let alike = ClockOffset {
        at: CLOCK,
        least: 0,
        most: 0,
    };
    let others = ["a", "b", "c"].into_iter().enumerate();
    let others = others.filter(|(other, _)| *other != node);
    let record = NodeRecord {
        id: tracker.names[node].to_string(),
        clock_offsets: others.map(|(_, id)| (id.to_owned(), alike)).collect(),
        ..NodeRecord::default()
    };
    let clock = if node == 0 { CLOCK + STEP } else { CLOCK };
    let seen = NodeView::new(record, ClockReading::at(NOW, clock), "");
    tracker.handle_observed(NodeId(node), seen, &Observation::default());
}

/// The bug: the look that came first wrote last that no clock was ahead, and which nodes we had
/// met. The node whose clock was put ahead gave the client a lock that another one held.
#[test]
fn what_all_nodes_tell_is_seen_when_they_are_met_at_once() {
    explore(|| {
        let tracker = Arc::new(client_of_three(TTL, NOW));
        let looks = [0, 1, 2].map(|node| {
            let tracker = Arc::clone(&tracker);
            thread::spawn(move || look(&tracker, node))
        });
        for look in looks {
            look.join().unwrap();
        }
        assert!(
            tracker
                .clock_guard
                .clock_jumps
                .grant_delay(NodeId(0), NOW)
                .is_some()
        );
        assert!(tracker.membership.read_with(Membership::is_complete));
    });
}

/// The bug: the first reading after the step shows it, and the next one, of a grant, counted before
/// the first had told anybody.
#[test]
fn a_grant_heeds_a_gain_that_another_reading_has_shown() {
    explore(|| {
        let tracker = Arc::new(client_of_three(TTL, NOW));
        tracker.handle_clock_reading(NodeId(0), ClockReading::at(NOW, CLOCK));
        let readings = [1, 2].map(|millis| {
            let tracker = Arc::clone(&tracker);
            let later = NOW + Duration::from_millis(millis);
            thread::spawn(move || {
                tracker.handle_clock_reading(NodeId(0), ClockReading::at(later, CLOCK + STEP));
                assert!(
                    tracker
                        .clock_guard
                        .clock_jumps
                        .grant_delay(NodeId(0), later)
                        .is_some()
                );
            })
        });
        for reading in readings {
            reading.join().unwrap();
        }
    });
}
