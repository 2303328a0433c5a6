use stateright::{Checker as _, HasDiscoveries};

use super::Incident::{
    CommandFails, KeysDeleted, KillGuardian, KillTool, Renewal, SignalAll, SignalTool,
};
use super::*;

const SECOND: Duration = Duration::from_secs(1);

/// The defaults, with shorter times.
const DEFAULTS: Scenario = Scenario {
    policy: TerminationPolicy {
        kill_after: SECOND,
        lead_time: SECOND.saturating_add(KILL_MARGIN),
        may_outlast_lease: false,
        max_hold: None,
        kills_after_forwarded_term: false,
        leave_running: false,
        background_wait: SECOND,
        signal_descendants: false,
    },
    command: Mortality::Dies,
    descendant: Mortality::Dies,
    role: Role::Work,
    is_guardian_traced: false,
    is_search_slow: false,
    incidents: &[],
};

fn scenario(incidents: &'static [Incident], change: fn(&mut Scenario)) -> Scenario {
    let mut scenario = Scenario {
        incidents,
        ..DEFAULTS
    };
    change(&mut scenario);
    scenario
}

/// Searches all states. Returns the broken rules with the steps that break them, and the exit codes.
fn search(
    scenario: Scenario,
    mistake: Option<Mistake>,
) -> (Vec<(&'static str, Vec<Step>)>, Vec<u8>) {
    let model = SupervisorModel {
        scenario,
        mistake,
        exit_codes: Mutex::default(),
    };
    let checker = model.checker().finish_when(HasDiscoveries::AnyFailures);
    let checker = checker.spawn_dfs().join();
    println!(
        "{} states: {:?}",
        checker.unique_state_count(),
        scenario.incidents
    );
    let broken = checker.discoveries().into_iter();
    let broken = broken.map(|(rule, path)| (rule, path.into_actions()));
    let codes = checker.model().exit_codes.lock().unwrap();
    (broken.collect(), codes.iter().copied().collect())
}

#[track_caller]
fn assert_safe(scenario: Scenario, exit_codes: &[u8]) {
    let (broken, codes) = search(scenario, None);
    assert_eq!(broken, [], "{scenario:#?}");
    assert_eq!(codes, exit_codes, "{scenario:#?}");
}

#[test]
fn the_rules_hold_when_the_lease_ends() {
    assert_safe(scenario(&[Renewal], |_| {}), &[0, 74, 124]);
    assert_safe(scenario(&[KeysDeleted], |_| {}), &[0, 74, 124]);
    assert_safe(
        scenario(&[CommandFails], |it| it.role = Role::Daemon),
        &[0, 1, 74],
    );
    let max_hold = |it: &mut Scenario| it.policy.max_hold = Some(GRID);
    assert_safe(scenario(&[], max_hold), &[0, 74, 124]);
    let no_time_to_stop = |it: &mut Scenario| {
        it.policy.kill_after = Duration::ZERO;
        it.policy.lead_time = Duration::ZERO;
    };
    assert_safe(scenario(&[], no_time_to_stop), &[0, 74, 124]);
    assert_safe(scenario(&[], |it| it.is_search_slow = true), &[0, 74]);
}

#[test]
fn the_rules_hold_under_signals() {
    assert_safe(
        scenario(&[SignalAll(Signal::TERM)], |_| {}),
        &[0, 74, 124, 143],
    );
    assert_safe(
        scenario(&[SignalAll(Signal::HUP)], |_| {}),
        &[0, 74, 124, 129],
    );
    assert_safe(
        scenario(&[SignalTool(Signal::INT)], |_| {}),
        &[0, 74, 124, 130],
    );
    let hard_stop = |it: &mut Scenario| {
        it.policy.kill_after = Duration::ZERO;
        it.policy.kills_after_forwarded_term = true;
        it.policy.signal_descendants = true;
    };
    assert_safe(
        scenario(&[SignalTool(Signal::TERM)], hard_stop),
        &[0, 74, 124, 137, 143],
    );
    // Without work, no signal changes the command's exit code.
    assert_safe(
        scenario(&[SignalAll(Signal::TERM)], |it| it.role = Role::Daemon),
        &[0, 74],
    );
    let elect = |it: &mut Scenario| it.policy.background_wait = Duration::ZERO;
    assert_safe(scenario(&[SignalAll(Signal::TERM)], elect), &[0, 74]);
}

#[test]
fn the_rules_hold_when_the_tool_or_the_guardian_dies() {
    assert_safe(scenario(&[KillGuardian], |_| {}), &[0, 74, 124, 137]);
    assert_safe(
        scenario(&[KeysDeleted], |it| it.is_guardian_traced = true),
        &[0, 74, 124],
    );
    let long_stop = |it: &mut Scenario| {
        it.policy.kill_after = SECOND * 3;
        it.policy.may_outlast_lease = true;
    };
    assert_safe(scenario(&[KillTool], long_stop), &[0, 74, 124]);
    let leave_running = |it: &mut Scenario| it.policy.leave_running = true;
    assert_safe(scenario(&[KillGuardian], leave_running), &[0, 74, 137]);
}

fn hidden_and_stuck(scenario: &mut Scenario) {
    scenario.role = Role::HiddenWork;
    scenario.descendant = Mortality::Stuck;
}

#[test]
fn the_rules_hold_for_processes_that_hide_or_survive_sigkill() {
    assert_safe(
        scenario(&[], |it| it.role = Role::HiddenWork),
        &[0, 74, 124],
    );
    assert_safe(scenario(&[], hidden_and_stuck), &[0, 74, 124]);
    let spawns = |it: &mut Scenario| it.descendant = Mortality::Spawns;
    assert_safe(scenario(&[], spawns), &[0, 74, 124]);
    assert_safe(
        scenario(&[], |it| it.command = Mortality::Refuses),
        &[0, 74, 124],
    );
}

#[test]
fn each_rule_finds_its_mistake() {
    let slow_stop = |it: &mut Scenario| it.policy.kill_after = SECOND * 3;
    for (mistake, rule, scenario) in [
        (
            Mistake::LeaseIgnored,
            KILLS_IN_TIME,
            scenario(&[], slow_stop),
        ),
        (
            Mistake::OneTimeoutForAll,
            KEEPS_LOCK,
            scenario(&[], hidden_and_stuck),
        ),
        (
            Mistake::WorkMustBeSeen,
            ADMITS_CUT,
            scenario(&[SignalAll(Signal::HUP)], |_| {}),
        ),
        (
            Mistake::MessageOvertakesSignal,
            COMMAND_DECIDES,
            scenario(&[SignalAll(Signal::TERM)], |_| {}),
        ),
        (Mistake::NeverGivesUp, ENDS, scenario(&[], hidden_and_stuck)),
    ] {
        let (broken, _) = search(scenario, Some(mistake));
        let rules: Vec<_> = broken.iter().map(|(rule, _)| *rule).collect();
        assert_eq!(rules, [rule], "{mistake:?}");
    }
}
