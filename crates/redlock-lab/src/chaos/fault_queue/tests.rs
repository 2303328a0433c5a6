use super::super::plan::plan_faults;
use super::super::quarantine::Quarantine;
use super::super::scenario::Scenario;
use super::*;

fn queue(faults: &str) -> FaultQueue {
    let text = format!("about = 'x'\nduration = '15s'\n[[fault]]\nnemesis = 'kill'\n{faults}");
    let plan = plan_faults(&Scenario::of_text(&text), &Quarantine::default(), 1);
    FaultQueue::new(plan, seconds(12))
}

fn seconds(seconds: u64) -> Duration {
    Duration::from_secs(seconds)
}

/// The bug: with a slow `docker start`, a rolling restart had all nodes down at once.
#[test]
fn a_fault_is_postponed_while_the_previous_one_is_overdue_to_heal() {
    let mut queue = queue("nodes = 'next'\nevery = '2s'\nfor = '1s'");
    let first = queue.start_due_faults(seconds(1));
    assert_eq!(first.len(), 1);
    assert_eq!(queue.start_due_faults(seconds(7)), []);
    queue.handle_healed(&first[0].action);
    let second = queue.start_due_faults(seconds(8));
    let healings: Vec<_> = second.iter().map(|fault| fault.until).collect();
    assert_eq!(healings, [Some(seconds(9))]);
    assert_eq!(queue.overdue_faults().len(), 2);
}

#[test]
fn faults_that_the_plan_overlaps_do_not_wait_for_each_other() {
    let mut queue = queue("nodes = 'next'\nevery = '2s'\nfor = '3s'");
    assert_eq!(queue.start_due_faults(seconds(1)).len(), 1);
    assert_eq!(queue.start_due_faults(seconds(3)).len(), 1);
    assert_eq!(queue.start_due_faults(seconds(5)), []);
}

/// The bug: with slow healings, most repetitions missed the end, and the run was inconclusive.
#[test]
fn run_is_extended_until_postponed_faults_have_been_injected() {
    let mut queue = queue("nodes = 'next'\nevery = '2s'\nfor = '1s'");
    for at in [1, 7, 13, 19, 25, 31] {
        let started = queue.start_due_faults(seconds(at));
        assert_eq!(started[0].until, Some(seconds(at + 1)));
        assert_eq!(queue.start_due_faults(seconds(at + 5)), []);
        queue.handle_healed(&started[0].action);
    }
    assert_eq!(queue.overdue_faults(), []);
    assert_eq!(queue.extension(), seconds(20));
}
