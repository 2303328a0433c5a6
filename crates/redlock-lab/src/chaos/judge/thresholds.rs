//! The user's thresholds, such as `--max-gap`. A missed threshold fails the run even if the lock
//! kept all of its guarantees.

#[cfg(test)]
mod tests;

use std::ops::Range;
use std::time::Duration;

use redlock_console::output;

use super::super::format_occurrences;
use super::super::run_log::RunLog;
use super::super::scenario::Scenario;
use super::super::standing_lock::HOLDER;
use super::lock_usage::length_of;
use super::{Availability, Judgement, overload};

#[derive(Debug)]
pub(crate) struct Thresholds {
    pub(crate) min_availability: Option<f64>,
    pub(crate) max_gap: Option<Duration>,
    pub(crate) max_lost_leases: Option<usize>,
    pub(crate) max_service_gap: Option<Duration>,
}

#[derive(Clone, Copy)]
struct Figures<'a> {
    /// The availability in percent.
    share: f64,
    gap: Duration,
    losses: usize,
    /// The longest gap of the service, and the name of that lock.
    service_gap: Option<(Duration, &'a str)>,
}

impl Thresholds {
    /// Adds the missed thresholds to the judgement. If all were met until the faults departed from
    /// their plan, or apart from the machine's standstills, a miss makes the run only inconclusive.
    pub(crate) fn judge(&self, judgement: &mut Judgement, log: &RunLog, scenario: &Scenario) {
        judgement
            .caveats
            .extend(self.describe_unmeasured(judgement, log, scenario));
        let of_clients = Figures {
            share: judgement.availability.share * 100.0,
            gap: judgement.availability.longest_gap(),
            losses: judgement.counts.losses,
            service_gap: None,
        };
        judgement.have_clients_failed |= !self.describe_missed(of_clients).is_empty();
        let missed = self.describe_missed(Figures {
            service_gap: judgement
                .slowest_service_lock()
                .and_then(|one| Some((one.longest_gap?, one.lock.as_str()))),
            ..of_clients
        });
        let running = Figures::without_standstills(log, judgement);
        if !missed.is_empty() && self.describe_missed(running).is_empty() {
            judgement.overload = None;
            let overload = overload::describe(log).filter(|one| !judgement.untested.contains(one));
            judgement.untested.extend(overload);
            let excused = missed
                .iter()
                .map(|text| format!("{text}, but only because of that overload"));
            judgement.untested.extend(excused);
            return;
        }
        let failures = log.failed_injections.iter().map(|one| one.at);
        let Some(departed_at) = failures.chain(log.overrun_at).min() else {
            judgement.other_failures.extend(missed);
            return;
        };
        let earlier = Figures::until(departed_at, log, scenario, judgement);
        if !self.describe_missed(earlier).is_empty() {
            judgement.other_failures.extend(missed);
            return;
        }
        let at = Duration::from_nanos(departed_at.saturating_sub(log.began_at));
        for text in missed {
            judgement.untested.push(format!(
                "{text}, but a slow or failed injection changed the faults from {at:.1?} on"
            ));
        }
    }

    /// Describes what the thresholds cannot have noticed.
    fn describe_unmeasured(
        &self,
        judgement: &Judgement,
        log: &RunLog,
        scenario: &Scenario,
    ) -> Vec<String> {
        let mut unmeasured = Vec::new();
        let mut locks = judgement.service_locks.iter();
        if self.max_service_gap.is_some() && locks.all(|lock| lock.longest_gap.is_none()) {
            unmeasured.push(
                "--max-service-gap had nothing to measure, because no lock of the service was in \
                 steady use or visibly interrupted; --max-gap limits outages of the lock itself"
                    .to_owned(),
            );
        }
        if self.max_lost_leases.is_some() && scenario.instances > 0 {
            unmeasured.push(
                "--max-lost-leases counts the leases of the built-in clients, and not those of your \
                 service"
                    .to_owned(),
            );
        }
        let mut kills = log.clients[HOLDER].kill_times.iter().flatten();
        if self.max_lost_leases.is_some() && kills.any(|at| *at < log.ended_at) {
            unmeasured.push(format!(
                "--max-lost-leases may have missed an outage, because a fault killed client \
                 {HOLDER}, which holds a lock throughout the run"
            ));
        }
        unmeasured
    }

    fn describe_missed(&self, figures: Figures<'_>) -> Vec<String> {
        let Figures {
            share, gap, losses, ..
        } = figures;
        let mut missed = Vec::new();
        if let Some(most) = self.max_service_gap
            && let Some((gap, lock)) = figures.service_gap
            && gap > most
        {
            missed.push(format!(
                "the service made no progress with {} for {:.1} s, which is above the \
                 --max-service-gap of {}",
                lock.escape_debug(),
                gap.as_secs_f64(),
                output::setting(most)
            ));
        }
        if let Some(least) = self.min_availability
            && share < least
        {
            missed.push(format!(
                "locks were available {share:.2} % of the time, which is below the \
                 --min-availability of {least} %"
            ));
        }
        if let Some(most) = self.max_gap
            && gap > most
        {
            missed.push(format!(
                "a lock was unavailable for {:.1} s, which is above the --max-gap of {}",
                gap.as_secs_f64(),
                output::setting(most)
            ));
        }
        if let Some(most) = self.max_lost_leases
            && losses > most
        {
            missed.push(format!(
                "a lease was lost {}, which is above the --max-lost-leases of {most}",
                format_occurrences(losses as u64)
            ));
        }
        missed
    }
}

impl<'a> Figures<'a> {
    /// Returns the figures as if all had gone well after `end`.
    fn until(end: u64, log: &RunLog, scenario: &Scenario, whole: &'a Judgement) -> Self {
        let availability = Availability::until(end, log);
        let unavailable = (1.0 - availability.share) * availability.measured.as_secs_f64();
        let length = scenario.duration.max(whole.availability.measured);
        Self {
            share: (1.0 - unavailable / length.as_secs_f64()) * 100.0,
            gap: availability.longest_gap(),
            losses: log.loss_times().filter(|at| *at < end).count(),
            service_gap: longest_service_gap(whole, |gap| {
                length_of(&(gap.start..gap.end.min(end)))
            }),
        }
    }

    /// Returns the figures without the parts of gaps in which the machine stood still.
    fn without_standstills(log: &RunLog, whole: &'a Judgement) -> Self {
        let availability = &whole.availability;
        let running_time = |period: &Range<u64>| log.standstills.running_time(period);
        let gaps = availability
            .gaps
            .iter()
            .map(|gap| running_time(&(gap.from..gap.until)));
        Self {
            share: availability.share_without(&log.standstills) * 100.0,
            gap: gaps.max().unwrap_or_default(),
            losses: whole.counts.losses,
            service_gap: longest_service_gap(whole, running_time),
        }
    }
}

/// Returns the length of the service's longest gap by this measure, and the name of its lock.
fn longest_service_gap(
    judgement: &Judgement,
    measure: impl Fn(&Range<u64>) -> Duration,
) -> Option<(Duration, &str)> {
    let locks = judgement.service_locks.iter();
    let longest = locks.filter_map(|one| Some((one.gaps.iter().map(&measure).max()?, &*one.lock)));
    longest.max()
}
