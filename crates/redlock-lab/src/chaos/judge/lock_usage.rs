//! How the service has used its locks: the basis of its figures and of the search for stalls.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::Duration;

use super::super::plan::FaultAction;
use super::super::run_log::RunLog;
use super::super::service::locks::{ObservedHold, group_of};
use super::{Availability, Guarantees, nanos};

/// Steady use takes at least this many releases, in at least [`STEADY_SECONDS`] different seconds.
/// A leader has fewer releases, and a migration at startup has them all at once.
const STEADY_RELEASES: usize = 10;
const STEADY_SECONDS: usize = 3;
/// How long after a pause or a partition the delayed commands of an instance reach the nodes.
const BACKLOG_TIME: Duration = Duration::from_secs(1);

/// The holds of one lock, or of one [group](group_of) of locks.
#[derive(Debug, Default)]
pub(super) struct Usage<'a> {
    /// All holds, sorted by their beginning.
    pub(super) holds: Vec<&'a ObservedHold>,
    /// The finished holds that began while their instance could reach a quorum. At other times, a
    /// failed attempt and its rollback look like a hold.
    certain: Vec<&'a ObservedHold>,
}

/// The usage of each lock and of each group.
#[derive(Debug, Default)]
pub(super) struct LockUsage<'a> {
    pub(super) locks: BTreeMap<&'a str, Usage<'a>>,
    pub(super) groups: BTreeMap<String, Usage<'a>>,
}

impl<'a> LockUsage<'a> {
    /// Collects the holds that have begun by `now`.
    pub(super) fn of(log: &'a RunLog, guarantees: &Guarantees, now: u64) -> Self {
        // Only faults of nodes affect the tool's own client.
        let with_quorum = guarantees.healthy_periods(log, 0);
        let disturbances = disturbances(log, now);
        let mut all = Self::default();
        for hold in log
            .service
            .locks
            .holds()
            .iter()
            .take_while(|hold| hold.from <= now)
        {
            let has_quorum = with_quorum.iter().any(|period| period.contains(&hold.from));
            let is_disturbed = disturbances[hold.instance]
                .iter()
                .any(|period| period.contains(&hold.from));
            let of_lock = all.locks.entry(&hold.lock).or_default();
            let of_group = all.groups.entry(group_of(&hold.lock)).or_default();
            for usage in [of_lock, of_group] {
                usage.holds.push(hold);
                if has_quorum && !is_disturbed && hold.until <= now {
                    usage.certain.push(hold);
                }
            }
        }
        all
    }
}

impl Usage<'_> {
    /// Whether the service acquires and releases these locks again and again.
    pub(super) fn is_steady(&self) -> bool {
        let releases = self.released().count();
        let seconds = self
            .released()
            .map(|hold| Duration::from_nanos(hold.from).as_secs());
        releases >= STEADY_RELEASES
            && releases > self.certain.len() / 2
            && seconds.collect::<BTreeSet<_>>().len() >= STEADY_SECONDS
    }

    /// Returns the lengths of the holds that ended with a release.
    pub(super) fn lengths(&self) -> impl Iterator<Item = Duration> {
        self.released()
            .map(|hold| length_of(&(hold.from..hold.until)))
    }

    /// Returns the periods from each acquisition to the next.
    pub(super) fn intervals(&self) -> impl Iterator<Item = Range<u64>> {
        self.holds.windows(2).map(|pair| pair[0].from..pair[1].from)
    }

    /// Whether an instance that has used these locks is still running.
    pub(super) fn has_running_user(&self, log: &RunLog) -> bool {
        let instances = &log.service.instances;
        self.holds
            .iter()
            .any(|hold| instances[hold.instance].exited_at.is_none())
    }

    /// Returns the name of the only lock, or else of the group.
    pub(super) fn name(&self) -> String {
        let first = self.holds.first().map_or("", |hold| &hold.lock);
        if self.holds.iter().all(|hold| hold.lock == first) {
            return first.to_owned();
        }
        group_of(first)
    }

    fn released(&self) -> impl Iterator<Item = &ObservedHold> {
        self.certain.iter().copied().filter(|hold| hold.is_released)
    }
}

pub(super) fn length_of(period: &Range<u64>) -> Duration {
    Duration::from_nanos(period.end.saturating_sub(period.start))
}

/// Returns for each instance the periods in which its commands were delayed: by a fault, or by
/// whatever also kept the tool's own clients from locking.
fn disturbances(log: &RunLog, now: u64) -> Vec<Vec<Range<u64>>> {
    let gaps = Availability::until(now, log).gaps;
    let gaps: Vec<_> = gaps.iter().map(|gap| gap.from..gap.until).collect();
    let mut periods = vec![gaps; log.service.instances.len()];
    for applied in &log.faults {
        if let FaultAction::Client { client, .. } = applied.action
            && let Some(instance) = log.instance_of(client)
        {
            let end = applied.healed_at.unwrap_or(now) + nanos(BACKLOG_TIME);
            periods[instance].push(applied.at..end);
        }
    }
    periods
}
