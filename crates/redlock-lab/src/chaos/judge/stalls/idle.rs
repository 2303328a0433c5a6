//! The search for locks that the service has used repeatedly, and then left alone. A worker that has
//! ended on an error looks like that, and so does work that has run out.

use std::time::Duration;

use super::super::lock_usage::Usage;
use super::{MARGIN, RECENT, Recovery, Stall, StallKind};

/// The time for which nobody has held a lock, up to the end of the recovery period.
struct Idleness {
    lock: String,
    since: u64,
    /// Whether it has outlasted the planned recovery period, and each earlier rest of the lock.
    is_too_long: bool,
}

impl Recovery<'_> {
    pub(super) fn idle_locks(&self) -> Vec<Stall> {
        let idle = self.idleness().filter(|idle| idle.is_too_long);
        let stalls = idle.map(|Idleness { lock, since, .. }| Stall {
            kind: StallKind::Idle,
            period: since..self.period.end,
            text: format!(
                "the service used {} repeatedly, but stopped at {} although it is still running: \
                 look for a worker that hangs or has ended on an error, or pass --finite-work if its \
                 work has run out",
                lock.escape_debug(),
                self.format_time(since),
            ),
        });
        stalls.collect()
    }

    /// Whether a lock is idle, but none for long enough to tell.
    pub(super) fn has_undecided_idleness(&self) -> bool {
        let idle = Vec::from_iter(self.idleness());
        !idle.is_empty() && !idle.iter().any(|idle| idle.is_too_long)
    }

    fn idleness(&self) -> impl Iterator<Item = Idleness> {
        let groups = self.usage.groups.values();
        groups.filter_map(|group| self.idleness_of(group))
    }

    fn idleness_of(&self, group: &Usage<'_>) -> Option<Idleness> {
        if self.scenario.has_finite_work || !group.has_running_user(self.log) {
            return None;
        }
        let since = group.holds.iter().map(|hold| hold.until).max()?;
        let lasted = self.judged_time(&(since..self.period.end));
        if lasted < RECENT.min(self.planned) {
            return None;
        }
        let interval = if group.is_repeated() {
            Duration::ZERO
        } else {
            group.repeat_interval(self.log)?
        };
        let intervals = group.intervals(self.log);
        let intervals = intervals.map(|one| self.log.standstills.running_time(&one));
        let precedent = intervals.fold(interval, Duration::max);
        Some(Idleness {
            lock: group.name(),
            since,
            is_too_long: lasted >= self.planned.max(precedent.mul_f64(MARGIN)),
        })
    }
}
