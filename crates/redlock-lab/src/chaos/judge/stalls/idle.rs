//! The search for locks that the service has used repeatedly, and then left alone. A worker that has
//! ended on an error looks like that, and so does work that has run out. So do workers that hang
//! under different locks, although no hold keeps a waiter out.

use std::time::Duration;

use redlock_console::output::setting;

use super::super::lock_usage::Usage;
use super::{MARGIN, RECENT, Recovery, Stall, StallKind};

/// The time for which nobody has used a lock, up to the end of the recovery period.
struct Idleness {
    lock: String,
    since: u64,
    has_hung_holder: bool,
    /// Whether it has outlasted the planned recovery period, and each earlier rest of the lock.
    is_too_long: bool,
}

impl Recovery<'_> {
    pub(super) fn idle_locks(&self) -> Vec<Stall> {
        let idle = self.idleness().filter(|idle| idle.is_too_long);
        idle.map(|idle| self.idle_stall(&idle)).collect()
    }

    fn idle_stall(&self, idle: &Idleness) -> Stall {
        let advice = if idle.has_hung_holder {
            &format!(
                "look for workers that hang under their locks, or raise the scenario's `recovery` if \
                 the work can take {}",
                setting(self.hold_limit()),
            )
        } else {
            "look for a worker that hangs or has ended on an error, or pass --finite-work if its work \
             has run out"
        };
        Stall {
            kind: StallKind::Idle,
            period: idle.since..self.period.end,
            text: format!(
                "the service used {} repeatedly, but stopped at {} although it is still running: {advice}",
                idle.lock.escape_debug(),
                self.format_time(idle.since),
            ),
        }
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
        let has_hung_holder = self.has_hung_holder(group);
        // An open hold counts as use, unless a holder hangs: the others may hang on the same cause.
        let last_uses = group.holds.iter().map(|hold| {
            if has_hung_holder && self.is_open(hold) {
                hold.from
            } else {
                hold.until
            }
        });
        let since = last_uses.max()?;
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
            has_hung_holder,
            is_too_long: lasted >= self.planned.max(precedent.mul_f64(MARGIN)),
        })
    }

    /// Whether an open hold has reached the limit, although these locks usually keep changing hands.
    /// A shorter hold may be a long job, and a hold of other locks may be that of a daemon.
    fn has_hung_holder(&self, group: &Usage<'_>) -> bool {
        let mut open = group.holds.iter().filter(|hold| self.is_open(hold));
        group.is_steady() && open.any(|hold| self.is_too_long(hold))
    }
}
