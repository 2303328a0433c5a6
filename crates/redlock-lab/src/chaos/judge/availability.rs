//! The availability of locks during a run: the share of the time in which they could be acquired.

use std::collections::BTreeMap;
use std::time::Duration;

use super::super::run_log::{RunLog, WantPeriod};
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
    /// The periods longer than [`HAND_OVER`] in which a client waited for a lock that no live
    /// client held.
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
        let mut resources: BTreeMap<usize, Vec<(u64, UsageChange)>> = BTreeMap::new();
        let mut span = |resource: usize, from: u64, until: u64, changes: [UsageChange; 2]| {
            let from = from.max(log.began_at);
            let until = until.min(end);
            if from < until {
                resources
                    .entry(resource)
                    .or_default()
                    .extend([(from, changes[0]), (until, changes[1])]);
            }
        };
        for (number, client) in log.clients.iter().enumerate() {
            for hold in &client.holds {
                let until = client.hold_end_or_kill_time(hold);
                span(hold.resource, hold.acquired_at, until, HOLD);
            }
            for WantPeriod {
                resource,
                mut from,
                until,
            } in client.want_periods()
            {
                // The time in which a client was paused does not count as waiting.
                for (_, pause) in client_pauses(log).filter(|(paused, _)| *paused == number) {
                    let over = pause.healed_at.unwrap_or(end);
                    if pause.at < until && from < over {
                        span(resource, from, pause.at, WAIT);
                        from = over;
                    }
                }
                span(resource, from, until, WAIT);
            }
        }
        let gaps: Vec<AvailabilityGap> = resources
            .into_iter()
            .flat_map(|(resource, changes)| find_gaps(resource, changes))
            .collect();
        let missing = time_covered_by(&gaps).as_secs_f64();
        let all = Duration::from_nanos(end.saturating_sub(log.began_at)).as_secs_f64();
        let share = if all > 0.0 { 1.0 - missing / all } else { 0.0 };
        Self { share, gaps }
    }

    pub(crate) fn longest_gap(&self) -> Duration {
        self.gaps
            .iter()
            .map(|gap| gap.length())
            .max()
            .unwrap_or_default()
    }
}

/// Returns the time in which at least one of `gaps` lasted.
fn time_covered_by(gaps: &[AvailabilityGap]) -> Duration {
    let mut gaps = gaps.to_vec();
    gaps.sort_unstable_by_key(|gap| gap.from);
    let mut covered = 0;
    let mut end = 0;
    for gap in gaps {
        covered += gap.until.saturating_sub(gap.from.max(end));
        end = gap.until.max(end);
    }
    Duration::from_nanos(covered)
}

/// A change in the number of holders or waiters of a resource. Simultaneous changes are sorted in
/// the order of the variants, so that passing a lock on without delay creates no gap.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum UsageChange {
    Held,
    Satisfied,
    Released,
    Wanted,
}

const HOLD: [UsageChange; 2] = [UsageChange::Held, UsageChange::Released];
const WAIT: [UsageChange; 2] = [UsageChange::Wanted, UsageChange::Satisfied];

fn find_gaps(resource: usize, mut changes: Vec<(u64, UsageChange)>) -> Vec<AvailabilityGap> {
    changes.sort_unstable();
    let mut held = 0_usize;
    let mut wanted = 0_usize;
    let mut since = None;
    let mut gaps = Vec::new();
    for (at, change) in changes {
        match change {
            UsageChange::Held => held += 1,
            UsageChange::Released => held -= 1,
            UsageChange::Wanted => wanted += 1,
            UsageChange::Satisfied => wanted -= 1,
        }
        match (since, held == 0 && wanted > 0) {
            (None, true) => since = Some(at),
            (Some(from), false) => {
                since = None;
                gaps.push(AvailabilityGap {
                    resource,
                    from,
                    until: at,
                });
            }
            (None, false) | (Some(_), true) => {}
        }
    }
    gaps.retain(|gap| gap.length() > HAND_OVER);
    gaps
}
