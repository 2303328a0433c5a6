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
mod tests;
