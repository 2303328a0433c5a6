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
