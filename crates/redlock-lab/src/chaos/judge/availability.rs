//! The availability of locks during a run: the share of the time in which they could be acquired.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use super::super::run_log::RunLog;
use super::super::standstills::Standstills;
use super::guarantees::client_pauses;

/// The longest time that passing a lock to the next holder takes in a healthy run. Shorter periods
/// without a holder do not count as gaps.
const HAND_OVER: Duration = Duration::from_millis(250);

/// The availability of locks during a run, over all resources.
#[derive(Debug, Clone, PartialEq)]
pub(crate) struct Availability {
    /// The share of the run in which no resource had a gap, from 0 to 1. An average over the
    /// resources would hide most of an outage, because each client waits for only one lock.
    pub(crate) share: f64,
    /// The time that `share` covers. If a quarantine has extended the run, only the gaps of that
    /// extension count, so that a longer wait never raises the share.
    /// In a scenario with `recovery`, a `command` fault postpones that period by a quarantine, and
    /// this time counts in full.
    pub(super) measured: Duration,
    /// The periods longer than [`HAND_OVER`] in which a client waited for a lock that no live
    /// client held. A lock of several resources is held while any of them is.
    pub(crate) gaps: Vec<AvailabilityGap>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct AvailabilityGap {
    pub(crate) resource: usize,
    pub(crate) from: u64,
    pub(crate) until: u64,
}

impl AvailabilityGap {
    pub(crate) fn length(self) -> Duration {
        Duration::from_nanos(self.until - self.from)
    }
}

impl Availability {
    pub(super) fn until(end: u64, log: &RunLog) -> Self {
        let mut gaps = Vec::new();
        for (resource, waits) in waits_for_free_locks(end, log) {
            gaps.extend(waits.0.into_iter().map(|wait| AvailabilityGap {
                resource,
                from: wait.start,
                until: wait.end,
            }));
        }
        gaps.retain(|gap| gap.length() > HAND_OVER);
        let periods = gaps.iter().map(|gap| gap.from..gap.until);
        let missing = Periods::union(periods.clone()).length().as_secs_f64();
        let unextended = log.began_at..end.min(log.extended_at.unwrap_or(end));
        let measured = Periods::union(periods.chain([unextended])).length();
        let all = measured.as_secs_f64();
        let share = if all > 0.0 { 1.0 - missing / all } else { 0.0 };
        Self {
            share,
            measured,
            gaps,
        }
    }

    /// Returns the share as if locks had been available during the standstills.
    pub(super) fn share_without(&self, standstills: &Standstills) -> f64 {
        let gaps = Periods::union(self.gaps.iter().map(|gap| gap.from..gap.until));
        let running: Duration = gaps.0.iter().map(|gap| standstills.running_time(gap)).sum();
        let excused = gaps.length() - running;
        self.share + excused.div_duration_f64(self.measured.max(HAND_OVER))
    }

    pub(crate) fn longest_gap(&self) -> Duration {
        self.gaps
            .iter()
            .map(|gap| gap.length())
            .max()
            .unwrap_or_default()
    }
}

/// Returns for each resource when a running client waited for it, and no live client held any
/// resource of the awaited lock.
fn waits_for_free_locks(end: u64, log: &RunLog) -> BTreeMap<usize, Periods> {
    let held = Periods::by_resource(log.clients.iter().flat_map(|client| {
        client.holds.iter().map(|hold| {
            let until = client.hold_end_or_kill_time(hold);
            (hold.resource, hold.acquired_at..until)
        })
    }));
    let mut waits = Vec::new();
    for (number, client) in log.clients.iter().enumerate() {
        let pauses = client_pauses(log).filter(|(paused, _)| *paused == number);
        let pauses = pauses.map(|(_, pause)| pause.at..pause.healed_at.unwrap_or(end));
        let paused = Periods::union(pauses);
        for want in client.want_periods() {
            let wanted = want.from.max(log.began_at)..want.until.min(end);
            let running = Periods::union([wanted]).without(&paused);
            let holds = want.resources.iter().filter_map(|one| held.get(one));
            for period in holds.fold(running, Periods::without).0 {
                waits.extend(want.resources.iter().map(|one| (*one, period.clone())));
            }
        }
    }
    Periods::by_resource(waits)
}

/// A set of times, as sorted periods that are not empty and do not touch each other.
struct Periods(Vec<Range<u64>>);

impl Periods {
    fn union(periods: impl IntoIterator<Item = Range<u64>>) -> Self {
        let mut periods = Vec::from_iter(periods);
        periods.retain(|period| !period.is_empty());
        periods.sort_unstable_by_key(|period| period.start);
        let mut union: Vec<Range<u64>> = Vec::new();
        for period in periods {
            match union.last_mut() {
                Some(last) if period.start <= last.end => last.end = last.end.max(period.end),
                Some(_) | None => union.push(period),
            }
        }
        Self(union)
    }

    /// Returns the union of each resource's periods.
    fn by_resource(
        periods: impl IntoIterator<Item = (usize, Range<u64>)>,
    ) -> BTreeMap<usize, Self> {
        let mut lists: BTreeMap<usize, Vec<Range<u64>>> = BTreeMap::new();
        for (resource, period) in periods {
            lists.entry(resource).or_default().push(period);
        }
        let lists = lists.into_iter();
        lists
            .map(|(resource, list)| (resource, Self::union(list)))
            .collect()
    }

    fn without(self, other: &Self) -> Self {
        let mut rest = Vec::new();
        for Range { mut start, end } in self.0 {
            let first = other.0.partition_point(|cut| cut.end <= start);
            for cut in other.0[first..].iter().take_while(|cut| cut.start < end) {
                rest.push(start..cut.start);
                start = cut.end;
            }
            rest.push(start..end);
        }
        Self::union(rest)
    }

    fn length(&self) -> Duration {
        let lengths = self.0.iter().map(|period| period.end - period.start);
        Duration::from_nanos(lengths.sum())
    }
}
