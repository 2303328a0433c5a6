//! The verdict on the containers that Docker has restarted after an exit with a code other than 0.

use std::time::Duration;

use redlock_console::Exit;
use redlock_console::clock::nanos;

use super::super::run_log::RunLog;
use super::super::service::log::Crash;
use super::lock_usage::length_of;

/// The codes with which `redlock run` asks to be started again.
const RETRY_CODES: [Exit; 3] = [Exit::NO_QUORUM, Exit::LOCK_LOST, Exit::CONTENDED];
/// How many exits of one container a sentence lists.
const EXITS_SHOWN: usize = 5;
/// How long after the event of its exit a container's last output may arrive.
const OUTPUT_DELAY: Duration = Duration::from_millis(100);

const ADVICE: &str = "A restart policy does not excuse a crash. If your service exits on purpose, \
    exit with 75, or restart it in a loop within the container.";

/// Returns a sentence without a full stop for each container whose exits fail the run.
pub(super) fn describe_failures(log: &RunLog) -> impl Iterator<Item = String> {
    describe(log, |crash| !asks_for_retry(crash))
}

/// Returns a sentence without a full stop for each container that has asked to be started again.
pub(super) fn describe_retries(log: &RunLog) -> impl Iterator<Item = String> {
    describe(log, asks_for_retry).map(|exits| {
        format!(
            "{exits}: that is normal for `redlock run`, and for a service that exits on purpose"
        )
    })
}

/// Returns the remedy for an intended exit, if an exit fails the run.
pub(crate) fn advice(log: &RunLog) -> Option<&'static str> {
    describe_failures(log).next().map(|_| ADVICE)
}

/// Returns the time up to which an instance's output belongs to its failure, or `None` if it has not
/// failed. Of several crashes that Docker has restarted, the first one counts.
pub(crate) fn failed_output_end(log: &RunLog, instance: usize) -> Option<u64> {
    if log.service.failed.contains(&instance) {
        return Some(u64::MAX);
    }
    let mut crashes = log.service.crashes_of(instance);
    let crash = crashes.find(|crash| !asks_for_retry(crash))?;
    Some(crash.at + nanos(OUTPUT_DELAY))
}

fn asks_for_retry(crash: &Crash) -> bool {
    RETRY_CODES.contains(&Exit::chosen(crash.code))
}

fn describe(log: &RunLog, is_selected: fn(&Crash) -> bool) -> impl Iterator<Item = String> {
    let instances = log.service.instances.iter().enumerate();
    instances.filter_map(move |(number, instance)| {
        let crashes = log.service.crashes_of(number);
        let crashes: Vec<&Crash> = crashes.filter(|crash| is_selected(crash)).collect();
        let shown = crashes.iter().take(EXITS_SHOWN).map(|crash| {
            let at = length_of(&(log.began_at..crash.at)).as_secs_f64();
            format!("code {} at {at:.1} s", crash.code)
        });
        let mut exits = shown.reduce(|list, exit| format!("{list}, {exit}"))?;
        if crashes.len() > EXITS_SHOWN {
            exits += &format!(" ({} times in total)", crashes.len());
        }
        Some(format!(
            "{} exited with {exits}, and Docker restarted it",
            instance.name
        ))
    })
}

#[cfg(test)]
mod tests {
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
        let mut events =
            Vec::from_iter((1..=7).map(|second| (second * 1_000, Exited { code: 74 })));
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
}
