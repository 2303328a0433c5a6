//! The warnings about instances that have not taken part in the whole run. They change no verdict.

use super::super::run_log::RunLog;
use super::super::scenario::Scenario;
use super::Guarantees;
use super::lock_usage::{has_exited_in_fault, length_of};

/// Returns at most one sentence for each instance, without a full stop.
pub(super) fn describe(log: &RunLog, guarantees: &Guarantees, scenario: &Scenario) -> Vec<String> {
    let service = &log.service;
    // Such a run is inconclusive, and its instances may have had no time to start.
    if service.locks.holds().is_empty() || log.faults.is_empty() {
        return Vec::new();
    }
    let mut warnings = Vec::new();
    for (number, instance) in service.instances.iter().enumerate() {
        let name = &instance.name;
        if !service.locks.has_asked(number) {
            warnings.push(format!(
                "{name} never asked these nodes for a lock: unless it has no such work, check that it \
                 uses the same nodes as the other instances"
            ));
        } else if let Some(at) = instance.exited_at
            && !scenario.has_finite_work
            && has_exited_in_fault(number, log, guarantees)
        {
            warnings.push(format!(
                "{name} exited during a fault at {:.1} s: pass --finite-work if its work has run out",
                length_of(&(log.began_at..at)).as_secs_f64(),
            ));
        }
    }
    warnings
}

#[cfg(test)]
mod tests {
    //! The made-up runs of the search for stalls. Times are milliseconds.

    use std::time::Duration;

    use redlock_testing::Nemesis;

    use super::super::stalls::tests::Scene;
    use super::super::tests::{at, hit, node, promise};
    use super::super::{Judgement, judge_run};
    use crate::chaos::plan::FaultAction;
    use crate::chaos::scenario::ClientFault;

    /// Two instances take turns at one lock, each at this interval, and until its entry in `ends`.
    fn workers(interval: u64, ends: [u64; 2]) -> Scene {
        let mut scene = Scene::new();
        for (turn, time) in (0..60_000).step_by(interval as usize / 2).enumerate() {
            if time < ends[turn % 2] {
                scene.hold(turn % 2, "a", time..time + 5);
            }
        }
        scene
    }

    fn cut_off(instance: usize) -> FaultAction {
        FaultAction::Client {
            client: instance + 1,
            fault: ClientFault::Cut,
        }
    }

    /// Checks how each warning begins, and that the service has neither failed nor stalled.
    #[track_caller]
    fn assert_warnings(scene: &Scene, expected: &[&str]) -> Judgement {
        let judgement = judge_run(&scene.log, &promise(), &scene.scenario);
        assert!(judgement.failures().is_empty() && judgement.stalls.is_empty());
        let warnings = judgement.service_warnings();
        assert_eq!(warnings.len(), expected.len(), "{warnings:?}");
        for (warning, expected) in warnings.iter().zip(expected) {
            assert!(warning.starts_with(expected), "{warning}");
        }
        judgement
    }

    #[test]
    fn a_gap_lasts_to_the_end_only_if_all_users_have_exited_in_a_fault() {
        let hang = |victim| node(victim, Nemesis::Pause);
        let flush = |victim| node(victim, Nemesis::FlushAll);
        let both = &[
            "first exited during a fault",
            "second exited during a fault",
        ][..];
        for (faults, exited_at, is_finite, warnings, gap) in [
            ([cut_off(0), cut_off(1)], 17_000, false, both, 45_500),
            ([hang(0), hang(1)], 17_000, false, both, 45_500),
            ([flush(0), flush(1)], 23_000, false, both, 45_500),
            ([hang(0), hang(1)], 23_000, false, &[], 500),
            ([cut_off(0), cut_off(1)], 17_000, true, &[], 500),
            ([cut_off(0), cut_off(1)], 22_000, false, &[], 500),
            ([cut_off(0), hang(1)], 17_000, false, &both[..1], 500),
        ] {
            let mut scene = workers(1_000, [15_000; 2]);
            scene.scenario.has_finite_work = is_finite;
            for fault in faults {
                hit(&mut scene.log, fault, 15_000, 21_000);
            }
            for instance in &mut scene.log.service.instances {
                instance.exited_at = Some(at(exited_at));
            }
            let figures = &assert_warnings(&scene, warnings).service_locks[0];
            assert_eq!(figures.longest_gap, Some(Duration::from_millis(gap)));
        }
    }

    #[test]
    fn an_instance_that_never_asks_for_a_lock_is_named() {
        let mut scene = workers(1_000, [60_000, 0]);
        assert_warnings(&scene, &["second never asked"]);
        // A replica of a periodic job sends only this if it loses the tick.
        scene.send(1, 59_900, "EXISTS job:1");
        assert_warnings(&scene, &[]);
    }

    #[test]
    fn a_hold_with_a_huge_ttl_causes_no_overflow() {
        let mut scene = workers(1_000, [59_000; 2]);
        scene.send(0, 59_500, "SET a token NX PX 9000000000000000");
        assert_warnings(&scene, &[]);
    }
}
