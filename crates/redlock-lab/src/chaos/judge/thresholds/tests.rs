use super::super::tests::{at, promise, run};
use super::super::{RunVerdict, judge_run};
use super::*;
use crate::chaos::run_log::FailedInjection;
use crate::chaos::service::locks::{ObservedLocks, tests as monitor};
use crate::chaos::service::log::InstanceLog;

/// Returns a run of a minute, in which the service makes no progress from 10 s to 20 s.
fn run_with_service_gap() -> RunLog {
    let mut log = run(1);
    log.service.locks = ObservedLocks::new(1);
    log.service.instances.push(InstanceLog {
        name: "worker".to_owned(),
        exited_at: None,
    });
    for time in (0..10_000).chain(20_000..60_000).step_by(200) {
        let time = at(time) / monitor::MS;
        let locks = &mut log.service.locks;
        monitor::run(locks, &[0], Some(0), time, "SET a token NX PX 1000");
        monitor::run(locks, &[0], Some(0), time + 5, "DEL a");
    }
    log
}

#[test]
fn service_gap_fails_the_run_only_if_it_was_too_long_before_an_injection_failed() {
    let thresholds = Thresholds {
        min_availability: None,
        max_gap: None,
        max_lost_leases: None,
        max_service_gap: Some(Duration::from_secs(5)),
    };
    let mut scenario = Scenario::of_text("about = 'x'\nduration = '60s'\nclients = 1");
    scenario.instances = 1;
    for (failed_at, expected) in [
        (9_000, RunVerdict::Inconclusive),
        (14_000, RunVerdict::Inconclusive),
        (16_000, RunVerdict::Violated),
        (50_000, RunVerdict::Violated),
    ] {
        let mut log = run_with_service_gap();
        log.failed_injections.push(FailedInjection {
            at: at(failed_at),
            leaves_victim_down: false,
            text: "docker pause failed".to_owned(),
        });
        let mut judgement = judge_run(&log, &promise(), &scenario);
        thresholds.judge(&mut judgement, &log, &scenario);
        assert_eq!(judgement.verdict(), expected, "{failed_at}");
    }
}
