//! Aimed faults in made-up runs with one node. Times are milliseconds since the run began.

use super::super::plan::{FaultAction, PlannedFault};
use super::super::service::locks::tests::{MS, run};
use super::*;

struct Scene {
    aimer: Aimer,
    log: RunLog,
}

impl Scene {
    /// A pause every second from 1 s on, which hits the middle of a hold.
    fn new() -> Self {
        let scenario = Scenario::of_text(
            "about = 'x'\nduration = '60s'\n[[fault]]\nnemesis = 'pause-client'\nevery = '1s'\n\
             when = 'holding'\nuntil = 'taken'\nfor = '30ms'",
        );
        let mut aimer = Aimer::new(&scenario, 1);
        for fault in &mut aimer.planned {
            fault.position = 0.5;
        }
        let mut log = RunLog::default();
        log.service.locks = ObservedLocks::new(1);
        let mut scene = Self { aimer, log };
        // Holds are expected to take no time, until a test releases a longer one.
        scene.take(0, "a", 0);
        scene.release("a", 0);
        scene
    }

    fn take(&mut self, instance: usize, lock: &str, at: u64) {
        let line = format!("SET {lock} token NX PX 500");
        run(&mut self.log.service.locks, &[0], Some(instance), at, &line);
    }

    fn release(&mut self, lock: &str, at: u64) {
        let line = format!("DEL {lock}");
        run(&mut self.log.service.locks, &[0], None, at, &line);
    }

    fn poll(&mut self, at: u64) -> AimStep {
        self.aimer.poll_fault(&self.log, at * MS, |_, _| true)
    }

    /// Applies the fault that is due, and returns its victim.
    fn apply(&mut self, at: u64) -> usize {
        let step = self.poll(at);
        let AimStep::Apply {
            fault,
            instance,
            lock,
        } = step
        else {
            panic!("{step:?}");
        };
        let planned = PlannedFault {
            at: Duration::ZERO,
            until: None,
            action: FaultAction::Client {
                client: instance,
                fault: fault.fault,
            },
            name: fault.name,
            origin: fault.origin,
            aimed_at: Some(lock),
        };
        self.log.handle_fault_applied(&planned, at * MS, at * MS);
        instance
    }

    /// Whether the active fault is healed at this time.
    fn heals(&mut self, at: u64) -> bool {
        let Some(index) = self.aimer.poll_healing(&self.log, at * MS) else {
            return false;
        };
        self.log.handle_fault_healed(index, at * MS);
        self.aimer.poll_healing(&self.log, at * MS);
        true
    }
}

#[test]
fn a_holder_is_paused_mid_hold_until_another_instance_acquires_its_lock() {
    let mut scene = Scene::new();
    scene.log.service.locks = ObservedLocks::new(1);
    scene.take(0, "a", 100);
    assert_eq!(scene.poll(150), AimStep::Wait);
    scene.release("a", 200);
    assert_eq!(scene.poll(1000), AimStep::Wait);
    scene.take(1, "a", 1100);
    assert_eq!(scene.poll(1100), AimStep::WaitUntil(1150 * MS));
    assert_eq!(scene.apply(1150), 1);
    assert!(!scene.heals(2000));
    scene.take(2, "a", 2100);
    assert_eq!(scene.poll(2110), AimStep::Wait);
    assert!(!scene.heals(2129));
    assert!(scene.heals(2130));
    assert!(scene.log.hits().all(|hit| hit.was_taken_over()));
}

#[test]
fn a_holder_can_stay_paused_until_its_successor_has_finished() {
    for (released_at, healed_at) in [(Some(3000), 3030), (None, 4600)] {
        let mut scene = Scene::new();
        scene.aimer.planned[0].aim.until = Until::Released;
        scene.take(0, "a", 1000);
        scene.apply(1000);
        scene.take(1, "a", 1600);
        let renewal = "PEXPIRE a 9000";
        run(&mut scene.log.service.locks, &[0], Some(1), 1700, renewal);
        if let Some(at) = released_at {
            scene.release("a", at);
        }
        assert!(!scene.heals(healed_at - 1));
        assert!(scene.heals(healed_at));
    }
}

#[test]
fn only_a_conflicting_hold_takes_a_lock_over_and_a_fault_hits_a_lock_once() {
    let permit = |slot| format!("SET redlock-quorum:slot:{slot}:a {slot} NX PX 500");
    let reader = |token, expiry| format!("ZADD a GT {expiry} {token}");
    let writer = "SET a token NX PX 500".to_owned();
    let readers = [reader("one", 1500), reader("two", 1500)];
    for (stale, next, is_takeover) in [
        (&readers[..], reader("next", 2100), false),
        (&readers, writer.clone(), true),
        (&[writer], reader("next", 2100), true),
        (&[permit(0), permit(1)], permit(2), false),
        (&[permit(0), permit(1)], permit(1), true),
    ] {
        let mut scene = Scene::new();
        for line in stale {
            run(&mut scene.log.service.locks, &[0], Some(0), 1000, line);
        }
        scene.apply(1000);
        run(&mut scene.log.service.locks, &[0], Some(1), 1600, &next);
        assert_eq!(scene.heals(1630), is_takeover, "{next}");
        let hits = scene.log.numbered_hits();
        let takeovers = Vec::from_iter(hits.map(|(hit, _)| hit.was_taken_over()));
        assert_eq!(takeovers, [is_takeover], "{next}");
    }
}

#[test]
fn a_holder_is_not_paused_for_ever_if_no_other_instance_wants_its_lock() {
    let mut scene = Scene::new();
    scene.take(0, "a", 1000);
    scene.apply(1000);
    assert!(!scene.heals(4499));
    assert!(scene.heals(4500));
    assert!(!scene.log.hits().any(|hit| hit.was_taken_over()));
}

/// The bug: a slow kill counted as a miss, because the lock had expired when it was confirmed.
#[test]
fn a_fault_confirmed_only_after_the_lock_was_taken_over_counts_as_a_hit() {
    let mut scene = Scene::new();
    scene.take(0, "a", 1000);
    scene.apply(1000);
    scene.take(1, "a", 1600);
    scene.log.faults[0].applied_at = 1700 * MS;
    assert!(scene.log.hits().any(|hit| hit.was_taken_over()));
}

#[test]
fn a_fault_that_misses_the_hold_is_healed_at_once_and_retried() {
    let mut scene = Scene::new();
    scene.take(0, "a", 1000);
    scene.apply(1000);
    scene.release("a", 1002);
    assert!(scene.heals(1050));
    assert_eq!(scene.log.hits().count(), 0);
    scene.take(1, "a", 1100);
    assert_eq!(scene.apply(1101), 1);
}

#[test]
fn after_hitting_a_busy_lock_the_next_fault_waits_for_a_rarely_held_lock() {
    let mut scene = Scene::new();
    scene.take(0, "rare", 100);
    scene.release("rare", 100);
    scene.take(0, "busy", 1000);
    scene.apply(1000);
    scene.take(1, "busy", 1970);
    assert!(scene.heals(2000));
    assert_eq!(scene.poll(2000), AimStep::WaitUntil(3000 * MS));
    scene.take(2, "rare", 2100);
    assert_eq!(scene.apply(2100), 2);
}

#[test]
fn paused_holder_resumes_within_its_successors_hold() {
    let mut scene = Scene::new();
    scene.aimer.planned[0].aim.until = Until::MidHold;
    scene.aimer.planned[0].healing_position = 0.25;
    scene.aimer.planned[0].lasts = Duration::ZERO;
    scene.log.service.locks = ObservedLocks::new(1);
    scene.take(0, "a", 100);
    scene.release("a", 108);
    scene.take(0, "a", 1000);
    scene.apply(1004);
    scene.take(1, "a", 1600);
    assert!(!scene.heals(1600));
    assert_eq!(scene.aimer.heals_at(), Some(1602 * MS));
    assert!(scene.heals(1602));
}

/// The bug: a fault missed a brief lock, and counted as a hit because its victim was the leader.
#[test]
fn a_fault_that_misses_its_lock_is_no_hit_even_if_the_victim_holds_another_lock() {
    let mut scene = Scene::new();
    scene.take(0, "leader", 900);
    scene.take(0, "a", 1000);
    scene.apply(1000);
    scene.release("a", 1002);
    assert_eq!(scene.log.hits().count(), 0);
}

/// The bug: a pause of the new process counted as a hit on the killed process's unexpired key.
#[test]
fn restarted_instance_does_not_hold_its_predecessors_lock() {
    let mut scene = Scene::new();
    scene.take(0, "a", 1000);
    scene.apply(1000);
    scene.log.service.locks.handle_restart(0, 1100 * MS);
    assert_eq!(scene.log.service.locks.open_holds(1200 * MS).count(), 0);
    let mut later = scene.log.faults[0].clone();
    later.at = 1200 * MS;
    later.applied_at = 1200 * MS;
    assert!(scene.log.hit_by(&later).is_none());
    assert_eq!(scene.log.hits().count(), 1);
}

#[test]
fn a_fault_stays_pending_after_the_fault_phase_only_if_it_never_hit_a_holder() {
    let mut scene = Scene::new();
    scene.take(0, "a", 60_000);
    scene.apply(60_000);
    scene.take(1, "a", 60_600);
    assert!(scene.heals(60_630));
    assert_eq!(scene.poll(60_700), AimStep::Wait);
    assert!(scene.aimer.is_idle());

    let mut scene = Scene::new();
    scene.poll(71_000);
    assert!(!scene.aimer.is_idle());
    scene.poll(72_000);
    assert!(scene.aimer.is_idle());
}

#[test]
fn a_fault_that_waits_for_a_successor_skips_keys_that_are_left_or_outlast_the_run() {
    for (commands, is_skipped) in [
        (&["SET k token NX PX 86400000"][..], true),
        (&["SET k token NX PX 500", "PEXPIRE k 180000"], true),
        (&["SET k token NX PX 500", "PEXPIRE k 30000"], true),
        (&["SET k token NX PX 30000"], false),
        // A leader renews its lock.
        (&["SET k token NX PX 500", "PEXPIRE k 500"], false),
        // The holders of this lock extend it, and release it.
        (&["SET a token NX PX 500", "PEXPIRE a 30000"], false),
    ] {
        for until in [Until::Taken, Until::Elapsed] {
            let mut scene = Scene::new();
            scene.aimer.planned[0].aim.until = until;
            for line in commands {
                run(&mut scene.log.service.locks, &[0], Some(0), 1000, line);
            }
            let is_skipped = is_skipped && until == Until::Taken;
            let aim = &scene.aimer.planned[0].aim;
            let scenario = Scenario::of_text("about = 'x'\nduration = '60s'");
            let reported = skipped_hold(&scene.log, &scenario, aim);
            assert_eq!(reported.is_some(), is_skipped, "{commands:?}");
            assert_eq!(
                scene.poll(1000) == AimStep::Wait,
                is_skipped,
                "{commands:?}"
            );
        }
    }
}

#[test]
fn a_fault_is_healed_and_retried_if_its_victim_has_just_left_the_key() {
    let mut scene = Scene::new();
    scene.take(0, "tick:1", 1000);
    scene.apply(1000);
    let leave = "PEXPIRE tick:1 180000";
    run(&mut scene.log.service.locks, &[0], Some(0), 1001, leave);
    assert!(scene.heals(1050));
    // The next key is skipped even before it is left.
    scene.take(0, "tick:2", 1060);
    assert_eq!(scene.poll(1061), AimStep::Wait);
    scene.take(1, "a", 1100);
    assert_eq!(scene.apply(1101), 1);
}

#[test]
fn an_aimed_fault_is_postponed_as_far_as_the_other_faults() {
    let mut scene = Scene::new();
    scene.aimer.handle_lag(Duration::from_secs(2));
    scene.poll(2999);
    assert!(scene.aimer.is_idle());
    scene.poll(3000);
    assert!(!scene.aimer.is_idle());
}

#[test]
fn the_overtime_lets_each_aimed_fault_wait_for_one_expiry() {
    let fault = "[[fault]]\nnemesis = 'pause-client'\nwhen = 'holding'\nfor = '1s'\n".repeat(4);
    let mut scenario = Scenario::of_text(&format!("about = 'x'\nduration = '60s'\n{fault}"));
    for (ttl, deadline) in [(1, 72), (10, 97), (3600, 117)] {
        scenario.overtime = overtime(&scenario, Duration::from_secs(ttl));
        let aimer = Aimer::new(&scenario, 1);
        assert_eq!(aimer.deadline(&aimer.planned[0]).as_secs(), deadline);
    }
}
