//! Tests of the timer queue that schedules the checks of leases.

use super::*;
use proptest::prelude::*;

fn at(nanos: u64) -> Moment {
    Moment::from_nanos(nanos)
}

#[test]
fn timers_with_the_same_deadline_are_all_kept_and_taken_in_order() {
    let mut timers = BTreeMap::new();
    for number in 0..5 {
        timers.insert((at(7), number), number);
    }
    assert_eq!(timers.remove(&(at(7), 3)), Some(3));
    assert_eq!(timers.remove(&(at(7), 3)), None, "once");
    assert!(
        take_due(&mut timers, at(6), 10).is_empty(),
        "the moment has not come"
    );
    assert_eq!(take_due(&mut timers, at(7), 3), [0, 1, 2]);
    assert_eq!(take_due(&mut timers, at(7), 3), [4]);
    assert!(timers.is_empty());
}

proptest! {
    /// The queue behaves like a list that is searched from end to end.
    #[test]
    fn schedule_matches_a_reference_list(steps in proptest::collection::vec((0_u64..50, 0_u8..4), 1..200)) {
        let mut timers = BTreeMap::new();
        let mut list: Vec<(u64, u64)> = Vec::new();
        for (number, (time, step)) in steps.into_iter().enumerate() {
            let number = number as u64;
            match step {
                0 | 1 => {
                    timers.insert((at(time), number), number);
                    list.push((time, number));
                }
                2 => if let Some((time, number)) = list.pop() {
                    prop_assert_eq!(timers.remove(&(at(time), number)), Some(number));
                },
                _ => {
                    list.sort_unstable();
                    let due = list.iter().filter(|(due, _)| *due <= time).map(|(_, number)| *number);
                    let due: Vec<_> = due.take(3).collect();
                    prop_assert_eq!(take_due(&mut timers, at(time), 3), due.clone());
                    list.retain(|(_, number)| !due.contains(number));
                }
            }
            prop_assert_eq!(timers.first_key_value().map(|((at, _), _)| *at), list.iter().map(|(time, _)| at(*time)).min());
        }
    }
}
