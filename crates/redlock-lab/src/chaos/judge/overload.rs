//! What the verdict says about the [standstills](super::super::standstills) of a run.

use std::time::Duration;

use redlock_console::output::short;

use super::super::run_log::RunLog;
use super::super::scenario::Scenario;
use super::super::service::hold::Mode;
use super::Guarantees;
use super::lock_usage::length_of;
use super::stalls::recovery_period;

/// The total length of standstills from which they are a likely cause of a failure.
const NOTABLE: Duration = Duration::from_secs(1);

/// Returns a sentence without a full stop about the overload, if the run had any standstill.
pub(super) fn describe(log: &RunLog) -> Option<String> {
    let run = log.began_at..log.ended_at;
    let standstills = log.standstills.within(&run).iter();
    let longest = standstills.max_by_key(|one| length_of(one))?;
    Some(format!(
        "the machine was overloaded or paused, so that the tool got no CPU for {} in total (the \
         longest standstill began at {:.1} s): repeat the run on an idle machine",
        short(lost_time(log)),
        length_of(&(log.began_at..longest.start)).as_secs_f64(),
    ))
}

pub(super) fn is_notable(log: &RunLog) -> bool {
    lost_time(log) >= NOTABLE
}

/// Whether a standstill may have hidden a failure. It has outlasted the progress bound, or has ended
/// a hold of the recovery period, which may have been a leak or a deadlock.
pub(super) fn may_hide_failure(log: &RunLog, guarantees: &Guarantees, scenario: &Scenario) -> bool {
    let recovery = recovery_period(log.ended_at, log, guarantees, scenario);
    let holds = log.service.locks.holds().iter();
    let lost = holds.filter(|hold| {
        let is_lost = !hold.is_released && !hold.is_left && hold.orphaned_at.is_none();
        is_lost && hold.mode() != Mode::Leader && recovery.contains(&hold.until)
    });
    let losses = Vec::from_iter(lost.filter(|_| scenario.recovery.is_some()));
    let standstills = log.standstills.within(&(log.began_at..log.ended_at));
    standstills.iter().any(|standstill| {
        length_of(standstill) >= guarantees.progress_bound
            || losses.iter().any(|hold| standstill.contains(&hold.until))
    })
}

fn lost_time(log: &RunLog) -> Duration {
    let run = log.began_at..log.ended_at;
    length_of(&run) - log.standstills.running_time(&run)
}
