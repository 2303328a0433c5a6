use proptest::prelude::*;

use super::*;
use crate::types::{NodeId, Ttl};
use crate::{ClockJumps, ClockOffset, Quorum};

/// Helpers shared by all tests of this crate.
impl ClockReading {
    /// A reading that took no time.
    pub(crate) fn at(at: Moment, clock: u64) -> Self {
        Self {
            sent: at,
            received: at,
            clock,
        }
    }
}

fn rule() -> DriftAllowance {
    DriftAllowance::new(Drift::USUAL)
}

fn ms(ms: u64) -> Moment {
    Moment::from_nanos(ms * 1_000_000)
}

/// The node's clock reading in microseconds. It is 500 s when our clock is at 0.
fn clock(ms: u64) -> u64 {
    (500_000 + ms) * 1000
}

/// A reading at `at` ms on our clock, of a node clock that has gained `ahead` ms.
fn reading(at: u64, ahead: u64) -> ClockReading {
    ClockReading::at(ms(at), clock(at + ahead))
}

/// The clock jump, in milliseconds.
fn gained(rule: DriftAllowance, readings: &[(u64, u64)]) -> u128 {
    let mut history = ClockHistory::default();
    let readings = readings.iter().map(|(at, ahead)| reading(*at, *ahead));
    let gained: Duration = readings
        .map(|reading| history.handle_reading(reading, rule))
        .sum();
    // Clocks are read to a microsecond.
    (gained.as_micros() + 500) / 1000
}

#[test]
fn a_jump_is_the_clock_gain_beyond_the_allowed_drift() {
    for (readings, expected) in [
        (&[(1_000, 0), (2_000, 32)][..], 22),
        (&[(1_000, 0), (2_000, 30_000)], 29_990),
        // A gain of 12 ms in a second is within the allowed drift.
        (&[(1_000, 0), (2_000, 12)], 0),
        // Setting a clock back only prolongs keys. Setting it forward again is a jump.
        (&[(1_000, 5_000), (2_000, 0)], 0),
        (&[(1_000, 5_000), (2_000, 0), (2_100, 5_000)], 4_999),
        // A jump is reported only once.
        (&[(1_000, 0), (1_500, 32), (2_000, 32)], 27),
    ] {
        assert_eq!(gained(rule(), readings), expected, "{readings:?}");
    }
    // A client that allows more drift notices the same gains.
    let lax = Drift {
        factor: 0.09,
        ..Drift::USUAL
    };
    let readings = [(1_000, 0), (11_000, 800)];
    assert_eq!(gained(DriftAllowance::new(lax), &readings), 700);
}

#[test]
fn the_bounds_of_a_measured_clock_rate_allow_for_both_round_trips() {
    let lasting = |sent, received, then| ClockReading {
        sent: ms(sent),
        received: ms(received),
        clock: clock(then),
    };
    // The clock advances by 1010 ms, and ours by something from 990 to 1010 ms.
    let earlier = lasting(1_000, 1_010, 1_000);
    let later = lasting(2_000, 2_010, 2_010);
    let (least, most) = later.rate_since(earlier).unwrap();
    assert!((-1.0..=0.0).contains(&least), "{least}");
    assert!((20_202.0..20_204.0).contains(&most), "{most}");
    // A clock that was set back.
    let (least, most) = lasting(3_000, 3_010, 0).rate_since(earlier).unwrap();
    assert!(least < most && most < -1_000_000.0, "{least} {most}");
    // Readings that overlap in time yield no rate.
    for overlapping in [earlier, lasting(1_005, 1_015, 1_005)] {
        assert_eq!(overlapping.rate_since(earlier), None);
    }
}

#[test]
fn small_clock_gains_beyond_the_drift_accumulate_into_a_jump() {
    let of_percent = |percent, count| {
        let readings: Vec<_> = (0..count).map(|i| (1_000 + 100 * i, percent * i)).collect();
        gained(rule(), &readings)
    };
    // Each gain is below the 3 ms of drift allowed between two readings, but their sum of 18 ms in
    // 0.9 s exceeds the allowance.
    assert_eq!(of_percent(2, 2), 0);
    assert!((7..=9).contains(&of_percent(2, 10)));
    // A hundredth of 20 s.
    assert!((197..=199).contains(&of_percent(2, 200)));
    assert_eq!(of_percent(1, 200), 0, "within the drift");
}

proptest! {
    /// A clock within the drift never costs a vote, however long round trips take and whenever it
    /// is read.
    #[test]
    fn a_clock_within_the_allowed_drift_is_never_reported_as_jumping(
        rate in -0.01f64..=0.01,
        readings in prop::collection::vec((1u64..2_000, 0u64..300, 0.0f64..=1.0), 1..100),
    ) {
        let mut history = ClockHistory::default();
        let mut now = 1_000;
        for (pause, round_trip, share) in readings {
            let sent = now + pause;
            now = sent + round_trip;
            let at = sent as f64 + round_trip as f64 * share;
            let clock = (500_000.0 + at * (1.0 + rate)) * 1000.0;
            let reading = ClockReading { sent: ms(sent), received: ms(now), clock: clock as u64 };
            prop_assert_eq!(history.handle_reading(reading, rule()), Duration::ZERO);
        }
    }

    /// A clock jump may expire a key between two readings. A holder that sees the jump must then
    /// consider its lease over. A grant to another client must be delayed until the deadline of a
    /// holder that has not seen the jump.
    #[test]
    fn grants_are_delayed_until_leases_whose_keys_expired_early_have_ended(
        steps in prop::collection::vec((1u64..1_500, 0u64..100, 0u64..60), 2..100),
        ttl in 100u64..20_000,
    ) {
        let node = NodeId(0);
        // The clocks of the other two nodes are correct.
        let mut jumps = ClockJumps::new(Quorum::majority(3), Duration::ZERO, Duration::from_secs(21));
        let drift = Drift::USUAL.for_ttl(Ttl::from_millis(ttl));
        let (mut history, mut now, mut ahead, mut granted) = (ClockHistory::default(), 1_000, 0, Vec::new());
        for (pause, step, every) in steps {
            now += pause;
            // Most readings have no jump.
            ahead += if every == 0 { step * 100 } else { 0 };
            let reading = reading(now, ahead);
            let jump = history.handle_reading(reading, rule());
            if !jump.is_zero() {
                jumps.record_jump(node, reading, jump);
            }
            for (sent, then) in &granted {
                let is_gone = now + ahead >= sent + then + ttl;
                let deadline = ms(sent + ttl).saturating_sub(drift);
                // 1 ms for our rounding here.
                let noticed = deadline.saturating_sub(jumps.max_jump_since(node, ms(*sent))) <= ms(now + 1);
                prop_assert!(!is_gone || noticed, "{ttl} ms at {now}: {granted:?}");
                let from = jumps.grant_delay(node, ms(now)).map_or(ms(now), |delay| delay.counts_from);
                prop_assert!(!is_gone || deadline <= from + Duration::from_millis(1), "{ttl} ms at {now}: {granted:?}");
            }
            granted.push((now, ahead));
        }
    }
}

#[test]
fn the_rate_of_a_clock_allows_for_its_rounding_to_microseconds() {
    let earlier = ClockReading::at(ms(1_000), 5_000_000);
    let later = ClockReading::at(ms(3_000), 7_000_000);
    assert_eq!(later.rate_since(earlier), Some((-0.5, 0.5)));
}

/// Other clients' leases may allow only for the default drift.
#[test]
fn the_allowed_drift_follows_the_settings_up_to_the_default() {
    for (factor, allowed_ms) in [(0.001, 3), (0.01, 12), (0.1, 12)] {
        let allowance = DriftAllowance::new(Drift {
            factor,
            ..Drift::USUAL
        });
        let allowed = allowance.allowed_drift(Duration::from_secs(1));
        assert_eq!(allowed, Duration::from_millis(allowed_ms));
    }
}

#[test]
fn the_offset_between_two_clocks_is_uncertain_by_both_round_trips() {
    let reading = |sent, received, clock| ClockReading {
        sent: ms(sent),
        received: ms(received),
        clock,
    };
    let own = reading(1_000, 1_002, 5_000_000);
    let other = reading(990, 991, 2_000_000);
    let expected = ClockOffset {
        at: 4_988_000,
        least: 2_987_999,
        most: 2_991_001,
    };
    assert_eq!(ClockOffset::between(own, other), expected);
}

/// Keys that were set while the clock was back expire early by the second jump.
#[test]
fn a_second_jump_is_detected_after_the_clock_was_set_back() {
    let exact = DriftAllowance::new(Drift::NONE);
    let mut history = ClockHistory::default();
    let jumps = [(1, 0), (2, 5), (3, 2), (4, 5)].map(|(second, lead)| {
        let reading = ClockReading::at(ms(second * 1000), (second + lead) * 1_000_000);
        history.handle_reading(reading, exact).as_millis()
    });
    assert_eq!(jumps, [0, 4_999, 0, 2_999]);
}

#[test]
fn the_rate_of_a_clock_that_was_set_back_is_lowest_over_the_shortest_interval() {
    let lasting = |sent, received, clock| ClockReading {
        sent: ms(sent),
        received: ms(received),
        clock,
    };
    // The clock goes back by 1 s, while ours advances by something from 1 to 2 s.
    let earlier = lasting(1_000, 1_500, 5_000_000);
    let later = lasting(2_500, 3_000, 4_000_000);
    let expected = (-2_000_001.0, -1_499_999.5);
    assert_eq!(later.rate_since(earlier), Some(expected));
}

#[test]
fn only_a_gain_above_the_drift_floor_is_a_jump() {
    let floor_only = DriftAllowance::new(Drift {
        factor: 0.0,
        ..Drift::USUAL
    });
    // The first reading may have been rounded down by 999 ns.
    for (elapsed_ns, jump_ns) in [(1_001, 0), (1_000, 2_000_001)] {
        let mut history = ClockHistory::default();
        history.handle_reading(ClockReading::at(ms(0), 0), floor_only);
        let reading = ClockReading::at(Moment::from_nanos(elapsed_ns), 2_002);
        let jump = history.handle_reading(reading, floor_only);
        assert_eq!(jump.as_nanos(), jump_ns);
    }
}
