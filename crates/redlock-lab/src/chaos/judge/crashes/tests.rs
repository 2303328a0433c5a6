use super::super::stalls::tests::Scene;
use super::super::tests::{at, promise};
use super::super::{Judgement, judge_run};
use super::advice;
use crate::chaos::service::ContainerEvent::{self, Exited, Stopped};

/// Judges a run whose first container has these events. Times are milliseconds.
fn judge(events: &[(u64, ContainerEvent)]) -> (Scene, Judgement) {
    let mut scene = Scene::new();
    scene.keep(0..60_000);
    scene.scenario.kept_locks.push("a".to_owned());
    for (time, event) in events {
        scene
            .log
            .handle_container_event(0, event.clone(), at(*time));
    }
    let judgement = judge_run(&scene.log, &promise(), &scene.scenario);
    (scene, judgement)
}

#[test]
fn a_restarted_exit_fails_the_run_unless_its_code_asks_for_a_retry() {
    for code in 0..=u8::MAX {
        let (scene, judgement) = judge(&[(3_000, Exited { code })]);
        let exit = format!("first exited with code {code} at 3.0 s, and Docker restarted it");
        let is_retry = [69, 74, 75].contains(&code);
        let is_failure = code != 0 && !is_retry;
        let is_warned = judgement.service_warnings().concat().contains(&exit);
        assert_eq!(is_warned, is_retry, "{code}");
        assert_eq!(
            judgement.failures(),
            Vec::from_iter(is_failure.then_some(exit))
        );
        assert_eq!(advice(&scene.log).is_some(), is_failure, "{code}");
        assert!(!scene.log.is_aborted());
    }
}

#[test]
fn an_exit_that_docker_does_not_restart_ends_and_fails_the_run_unless_its_code_is_0() {
    let error = "first exited with code 75, and Docker did not restart it";
    for (code, failures) in [(75, &[error][..]), (0, &[])] {
        let (scene, judgement) = judge(&[(3_000, Exited { code }), (3_000, Stopped { code })]);
        assert_eq!(judgement.failures(), failures);
        assert!(!judgement.service_warnings().concat().contains("restarted"));
        assert_eq!(scene.log.is_aborted(), code != 0);
        assert_eq!(scene.log.service.instances[0].exited_at, Some(at(3_000)));
    }
}

#[test]
fn a_crash_is_named_however_many_retries_precede_it() {
    let mut events = Vec::from_iter((1..=7).map(|second| (second * 1_000, Exited { code: 74 })));
    events.push((9_000, Exited { code: 101 }));
    let (_, judgement) = judge(&events);
    let crash = "first exited with code 101 at 9.0 s, and Docker restarted it";
    assert_eq!(judgement.failures(), [crash]);
    let warnings = judgement.service_warnings().concat();
    assert!(
        warnings.contains("code 74 at 5.0 s (7 times in total)"),
        "{warnings}"
    );
}
