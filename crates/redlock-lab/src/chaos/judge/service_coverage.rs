//! The coverage check for the user's service. A run says nothing about a service that took no lock,
//! or that no fault has hit while it held one.

use redlock_console::output::short;
use redlock_testing::Clients;

use super::super::aim::skipped_hold;
use super::super::plan::FaultAction;
use super::super::run_log::{AppliedFault, RunLog};
use super::super::scenario::{Aim, FaultKind, Scenario, Until};
use super::super::service::hold::Mode;
use super::super::service::log::Hit;

/// Describes why the run has not tested the service, as sentences without a full stop.
pub(super) fn describe_untested_service(log: &RunLog, scenario: &Scenario) -> Vec<String> {
    let service = &log.service;
    if service.instances.is_empty() {
        return Vec::new();
    }
    let first_fault = log.faults.first().map(|fault| fault.at);
    let mut untested = Vec::new();
    for instance in &service.instances {
        if instance.exited_at.is_some_and(|at| Some(at) < first_fault) {
            untested.push(format!("{} exited before the first fault", instance.name));
        }
    }
    // An aimed fault that hit no holder is reported by itself.
    let has_aimed_faults = scenario
        .faults
        .iter()
        .any(|fault| fault.aim.is_some() && !scenario.excludes_fault(fault.name));
    if service.locks.holds().is_empty() {
        untested.push(why_no_lock(log));
    } else if !was_holder_hit(log, scenario) && !has_aimed_faults {
        untested.push(
            "no fault hit an instance while it held a lock; use `--scenario service`, which aims \
             its faults at lock holders"
                .to_owned(),
        );
    }
    untested
}

/// Explains why the aimed fault with this index in the scenario does not count as tested, as a
/// phrase about the fault. Returns `None` if it has done what the scenario says at least once.
pub(super) fn why_aim_missed(
    log: &RunLog,
    scenario: &Scenario,
    number: usize,
    aim: &Aim,
) -> Option<String> {
    let is_own = |hit: &Hit<'_>| hit.fault.origin.scheduled_fault() == Some(number);
    let hits: Vec<Hit<'_>> = log.hits().filter(is_own).collect();
    if hits
        .iter()
        .any(|hit| aim.until == Until::Elapsed || hit.was_taken_over())
    {
        return None;
    }
    let mut why = if let Some(hit) = hits.first() {
        let advice = match hit.hold.mode() {
            _ if log.service.instances.len() == 1 => "that needs --instances 2 or more",
            Mode::Reader => {
                "only a writer takes over from a reader, so every instance must write several \
                 times a second"
            }
            Mode::Slot => {
                "only the same permit counts, so the instances must ask for more permits than the \
                 semaphore has"
            }
            Mode::Exclusive | Mode::Leader => {
                "the instances must contend for the same locks, and the run must be longer than \
                 the TTL"
            }
        };
        format!("hit a holder, but no other instance took its lock over during the fault: {advice}")
    } else if aim.lock.is_empty() {
        "never hit an instance while it held a lock".to_owned()
    } else {
        format!(
            "never hit an instance while it held a lock with {:?} in its name",
            aim.lock
        )
    };
    if let Some(hold) = skipped_hold(log, scenario, aim) {
        why += &format!(
            "; it does not wait for {} to expire, whose TTL is {}: give your locks a short TTL, \
             and run a scheduled job every second",
            hold.label(),
            short(hold.ttl),
        );
    } else if !log.service.locks.jobs.is_empty() {
        why += "; run a scheduled job every second";
    }
    Some(why)
}

fn why_no_lock(log: &RunLog) -> String {
    match log.service.unmonitored.first_key_value() {
        Some((node, why)) => format!(
            "the service's locks could not be observed, because that needs `MONITOR` on a \
             connection without TLS: {}: {why}",
            log.node_name(*node)
        ),
        None => {
            "the service never acquired a lock on these nodes; it must connect to REDLOCK_NODES \
                 and get work to do, and a slow start needs a longer --start-timeout"
                .to_owned()
        }
    }
}

/// Whether a fault has affected an instance during a hold. If the scenario has faults of clients,
/// only these count.
fn was_holder_hit(log: &RunLog, scenario: &Scenario) -> bool {
    let has_client_faults = scenario.all_faults().any(|fault| {
        matches!(fault.kind, FaultKind::Client(_) | FaultKind::Route { .. })
            && !scenario.excludes_fault(fault.name)
    });
    let overlaps_hold = |fault: &AppliedFault, victim: Option<usize>| {
        let healed_at = fault.healed_at.unwrap_or(log.ended_at);
        log.service.locks.holds().iter().any(|hold| {
            victim.is_none_or(|victim| victim == hold.instance)
                && hold.from <= healed_at
                && fault.at <= hold.until
        })
    };
    log.faults.iter().any(|fault| {
        if let FaultAction::Client { .. } = fault.action {
            return log.hit_by(fault).is_some();
        }
        match fault.action.disturbed_links() {
            Some(Clients::One(client)) => overlaps_hold(fault, log.instance_of(client)),
            Some(Clients::All) | None => !has_client_faults && overlaps_hold(fault, None),
        }
    })
}
