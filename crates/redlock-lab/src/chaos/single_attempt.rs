//! The messages of a scenario that gives each lock call one attempt, as `lock-errors` does. That
//! setting conflicts with the user's own `[retry]`, and can end a correct service.

use redlock_console::Failure;
use redlock_console::settings::value_of;
use redlock_quorum::{RedlockBuilder, Settings};

use super::Args;
use super::judge::crashes;
use super::run_log::RunLog;
use super::scenario::Scenario;

const CAUSE: &str = "the scenario gives each lock call one attempt";
const REMOVE_RETRY: &str = "for this run, leave out `[retry]` in the settings file, the variables \
    REDLOCK_RETRY__*, and `--set retry.*`";

/// Whether a setting belongs to the table `[retry]`.
pub(super) fn is_retry_setting(name: &str) -> bool {
    name.starts_with("retry.")
}

/// Checks that no retry setting conflicts with the single attempt. The library's own error only
/// suggests another strategy, which conflicts too.
pub(super) fn check_conflicts(
    args: &Args,
    scenario: &Scenario,
    builder: &RedlockBuilder,
) -> Result<(), Failure> {
    if !scenario.has_single_attempt() {
        return Ok(());
    }
    let mistakes = builder.clone().settings().err().unwrap_or_default();
    let Some(mistake) = mistakes.iter().find(|one| is_retry_setting(one.setting())) else {
        return Ok(());
    };
    let text = if args.against_plain {
        format!("{CAUSE}, but plain Redlock retries: leave out --against-plain")
    } else {
        format!("{mistake}\n{CAUSE}, which conflicts with other retry settings: {REMOVE_RETRY}")
    };
    Err(Failure::Scenario(vec![text]))
}

/// Returns the notice for the start of a run. `containers` are the instances that are containers.
pub(super) fn announce(scenario: &Scenario, containers: &[String]) -> Option<String> {
    scenario.has_single_attempt().then(|| match containers {
        [] => format!("{CAUSE}, so a call fails at once if its lock is busy"),
        [_, ..] => format!(
            "{CAUSE}, but containers keep their own settings: they need \
             REDLOCK_RETRY__STRATEGY=fixed and REDLOCK_RETRY__ATTEMPTS=1"
        ),
    })
}

/// Returns a warning if the user's own number of attempts has replaced the scenario's.
pub(super) fn describe_more_attempts(scenario: &Scenario, settings: &Settings) -> Option<String> {
    let attempts = value_of(settings, "retry.attempts");
    (scenario.has_single_attempt() && attempts != "1").then(|| {
        format!(
            "{CAUSE}, but your settings allow {attempts}, so it may miss work without the lock: \
             {REMOVE_RETRY}"
        )
    })
}

/// Returns advice if an instance has exited, because the single attempt may be the cause.
pub(super) fn explain_exit(scenario: &Scenario, log: &RunLog) -> Option<String> {
    let mut instances = log.service.instances.iter();
    let has_exited = instances.any(|instance| instance.exited_at.is_some());
    let has_exited = has_exited || crashes::advice(log).is_some();
    (scenario.has_single_attempt() && has_exited).then(|| {
        format!(
            "An instance may have exited only because {CAUSE}. If it ended at a busy lock, as a \
             migration at startup can, restart it in a loop: \
             `sh -c 'until ./my-service; do sleep 1; done'`. If it refused its settings, leave out \
             their `[retry]` for this run."
        )
    })
}

#[cfg(test)]
mod tests {
    use super::super::client_scenario_arguments;
    use super::super::judge::stalls::tests::Scene;
    use super::super::scenario::{InstanceCount, Overrides};
    use super::*;

    fn with_service(name: &str) -> Scenario {
        let given = Overrides {
            instances: InstanceCount::OfScenario,
            ..Overrides::default()
        };
        Scenario::load(name, &given).unwrap()
    }

    #[test]
    fn the_advice_needs_both_an_exit_and_a_single_attempt() {
        let mut log = Scene::new().log;
        assert_eq!(explain_exit(&with_service("lock-errors"), &log), None);
        log.service.instances[1].exited_at = Some(log.began_at);
        assert!(explain_exit(&with_service("lock-errors"), &log).is_some());
        assert_eq!(explain_exit(&with_service("service"), &log), None);
    }

    #[test]
    fn the_built_in_clients_ignore_only_the_single_attempt_of_lock_errors() {
        let mut scenario = with_service("lock-errors");
        for (name, is_ignored) in [("lock-errors", true), ("own", false)] {
            scenario.name = name.to_owned();
            let arguments = client_scenario_arguments(&scenario, 0);
            assert_eq!(arguments.contains(&"--default-retry".into()), is_ignored);
        }
    }
}
