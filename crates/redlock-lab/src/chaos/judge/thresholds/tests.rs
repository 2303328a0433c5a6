//! Each threshold is held against a made-up run of a minute. Times are milliseconds.

use std::ops::Range;

use redlock_testing::Nemesis;

use super::super::tests::{acquire, at, hit, hold, node, promise, run, say, stand_still};
use super::super::{RunVerdict, judge_run};
use super::*;
use crate::chaos::event::EventKind;
use crate::chaos::run_log::FailedInjection;
use crate::chaos::service::locks::{ObservedLocks, tests as monitor};
use crate::chaos::service::log::InstanceLog;

const NO_THRESHOLDS: Thresholds = Thresholds {
    min_availability: None,
    max_gap: None,
    max_lost_leases: None,
    max_service_gap: None,
};

fn max_service_gap(seconds: u64) -> Thresholds {
    Thresholds {
        max_service_gap: Some(Duration::from_secs(seconds)),
        ..NO_THRESHOLDS
    }
}

fn judged(log: &RunLog, thresholds: &Thresholds) -> Judgement {
    let mut scenario = Scenario::of_text("about = 'x'\nduration = '60s'\nclients = 1");
    scenario.instances = log.service.instances.len();
    let mut judgement = judge_run(log, &promise(), &scenario);
    thresholds.judge(&mut judgement, log, &scenario);
    judgement
}

fn passes(log: &RunLog, thresholds: &Thresholds) -> bool {
    judged(log, thresholds).failures().is_empty()
}

fn run_with_service() -> RunLog {
    let mut log = run(1);
    log.service.locks = ObservedLocks::new(1);
    log.service.instances.push(InstanceLog {
        name: "worker".to_owned(),
        exited_at: None,
    });
    log
}

fn send(log: &mut RunLog, time: u64, line: &str) {
    let locks = &mut log.service.locks;
    monitor::run(locks, &[0], Some(0), at(time) / monitor::MS, line);
}

/// The service acquires a lock, and renews it for the last time at the end of `period`.
fn lead(log: &mut RunLog, period: Range<u64>) {
    send(log, period.start, "SET a token NX PX 1000");
    for time in (period.start..=period.end).step_by(500) {
        send(log, time, "PEXPIRE a 1000");
    }
}

/// Returns a run in which the service makes no progress from 10 s to 20 s.
fn run_with_service_gap() -> RunLog {
    let mut log = run_with_service();
    for time in (0..10_000).chain(20_000..60_000).step_by(200) {
        send(&mut log, time, "SET a token NX PX 1000");
        send(&mut log, time + 5, "DEL a");
    }
    log
}

/// Returns a run with a service, in which most nodes hang from 10 s to 18 s.
fn run_with_outage() -> RunLog {
    let mut log = run_with_service();
    for victim in [0, 1] {
        hit(&mut log, node(victim, Nemesis::Pause), 10_000, 18_000);
    }
    log
}

/// Returns a run in which a client waits 6 s for a free lock.
fn run_with_gap() -> RunLog {
    let mut log = run(1);
    hold(&mut log, 0, [10_000, 16_000, 16_010, 19_000], 1);
    log
}

#[test]
fn max_gap_fails_only_below_the_longest_gap() {
    for (limit, expected) in [(5_999, false), (6_000, true)] {
        let thresholds = Thresholds {
            max_gap: Some(Duration::from_millis(limit)),
            ..NO_THRESHOLDS
        };
        assert_eq!(passes(&run_with_gap(), &thresholds), expected, "{limit}");
    }
}

#[test]
fn min_availability_fails_only_above_the_share_without_a_gap() {
    for (limit, expected) in [(90.01, false), (89.99, true)] {
        let thresholds = Thresholds {
            min_availability: Some(limit),
            ..NO_THRESHOLDS
        };
        assert_eq!(passes(&run_with_gap(), &thresholds), expected, "{limit}");
    }
}

/// The extension lasts a second minute. A fault overruns after the first gap, which lasts 6 s.
#[test]
fn the_extension_of_a_run_counts_only_with_its_gaps() {
    let mut log = run_with_gap();
    log.overrun_at = Some(at(30_000));
    log.extended_at = Some(at(60_000));
    log.ended_at = at(120_000);
    for (limit, expected) in [(90.01, false), (89.99, true)] {
        let thresholds = Thresholds {
            min_availability: Some(limit),
            ..NO_THRESHOLDS
        };
        assert_eq!(passes(&log, &thresholds), expected, "{limit}");
    }
    hold(&mut log, 0, [70_000, 85_000, 85_010, 88_000], 2);
    let availability = judged(&log, &NO_THRESHOLDS).availability;
    assert!(
        (availability.share - 54.0 / 75.0).abs() < 1e-9,
        "{availability:?}"
    );
    assert_eq!(availability.longest_gap(), Duration::from_secs(15));
}

#[test]
fn max_service_gap_fails_only_below_the_absence_of_a_leader() {
    let mut log = run_with_outage();
    lead(&mut log, 0..10_000);
    // So far, the leader never returns.
    assert!(!passes(&log, &max_service_gap(49)));
    assert!(passes(&log, &max_service_gap(50)));
    lead(&mut log, 18_000..60_000);
    assert!(!passes(&log, &max_service_gap(7)));
    assert!(passes(&log, &max_service_gap(8)));
}

#[test]
fn max_service_gap_sees_an_outage_before_the_first_renewal() {
    let mut log = run_with_outage();
    send(&mut log, 0, "SET a token NX PX 15000");
    assert!(!passes(&log, &max_service_gap(30)));
}

/// After the flush, the rollback of an attempt looks like the leader's release.
#[test]
fn max_service_gap_sees_a_leader_whose_keys_were_flushed() {
    let mut log = run_with_service();
    for victim in [0, 1] {
        hit(&mut log, node(victim, Nemesis::FlushAll), 10_000, 10_000);
    }
    lead(&mut log, 0..10_000);
    send(&mut log, 10_500, "DEL a");
    lead(&mut log, 18_000..60_000);
    assert!(!passes(&log, &max_service_gap(7)));
    assert!(passes(&log, &max_service_gap(8)));
}

#[test]
fn the_rest_of_a_rare_job_is_no_gap_even_if_an_outage_has_ended_its_run() {
    let mut log = run_with_outage();
    lead(&mut log, 0..1_000);
    send(&mut log, 1_000, "DEL a");
    lead(&mut log, 9_000..10_000);
    assert!(passes(&log, &max_service_gap(1)));
}

#[test]
fn service_gap_fails_the_run_only_if_it_was_too_long_before_an_injection_failed() {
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
        let judgement = judged(&log, &max_service_gap(5));
        assert_eq!(judgement.verdict(), expected, "{failed_at}");
    }
}

/// The client's gap lasts from 10 s to 16 s, and that of the service to 20 s.
#[test]
fn a_threshold_that_is_missed_only_because_of_a_standstill_fails_no_run() {
    let max_gap = Thresholds {
        max_gap: Some(Duration::from_secs(3)),
        ..NO_THRESHOLDS
    };
    let min_availability = Thresholds {
        min_availability: Some(95.0),
        ..NO_THRESHOLDS
    };
    for thresholds in [max_gap, min_availability, max_service_gap(7)] {
        for (until, is_excused) in [(12_000, false), (15_000, true)] {
            let mut log = run_with_service_gap();
            hold(&mut log, 0, [10_000, 16_000, 16_010, 19_000], 1);
            stand_still(&mut log, 11_000, until);
            let judgement = judged(&log, &thresholds);
            assert_eq!(judgement.failures().is_empty(), is_excused);
            assert_eq!(judgement.untested.concat().contains("no CPU"), is_excused);
        }
    }
}

#[test]
fn max_service_gap_warns_but_passes_if_it_has_measured_nothing() {
    let mut log = run_with_service();
    lead(&mut log, 0..10_000);
    let judgement = judged(&log, &max_service_gap(1));
    assert_eq!(judgement.service_locks[0].longest_gap, None);
    assert_eq!(judgement.failures(), [""; 0]);
    assert!(judgement.caveats[0].contains("nothing to measure"));
    let measured = judged(&run_with_service_gap(), &max_service_gap(1));
    assert_eq!(measured.caveats, [""; 0]);
}

fn max_lost_leases(limit: usize) -> Thresholds {
    Thresholds {
        max_lost_leases: Some(limit),
        ..NO_THRESHOLDS
    }
}

#[test]
fn max_lost_leases_fails_only_below_the_losses_of_the_workload_and_the_standing_lock() {
    let mut log = run(1);
    let why = "expired".to_owned();
    acquire(&mut log, 0, [1_000, 1_010, 4_000], 1);
    say(&mut log, 0, 4_000, EventKind::Lost { why: why.clone() });
    say(&mut log, 0, 4_000, EventKind::StandingLost { why });
    assert!(!passes(&log, &max_lost_leases(1)));
    assert!(passes(&log, &max_lost_leases(2)));
}

#[test]
fn max_lost_leases_warns_that_it_ignores_the_service() {
    let judgement = judged(&run_with_service(), &max_lost_leases(0));
    assert!(judgement.caveats[0].contains("not those of your service"));
    assert_eq!(judged(&run(1), &max_lost_leases(0)).caveats, [""; 0]);
}

#[test]
fn max_lost_leases_warns_if_the_holder_of_the_standing_lock_was_killed() {
    let mut log = run(1);
    log.clients[0].kill_times = vec![Some(at(1_000)), None];
    assert!(judged(&log, &max_lost_leases(0)).caveats[0].contains("killed client 0"));
}

#[test]
fn max_lost_leases_ignores_a_loss_while_the_service_starts() {
    for (lost_at, expected) in [(4_999, true), (5_000, false)] {
        let mut log = run(1);
        log.began_at = at(5_000);
        let why = "expired".to_owned();
        say(&mut log, 0, lost_at, EventKind::StandingLost { why });
        assert_eq!(passes(&log, &max_lost_leases(0)), expected, "{lost_at}");
    }
}
