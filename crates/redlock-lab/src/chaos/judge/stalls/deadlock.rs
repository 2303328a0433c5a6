//! The search for a deadlock that a timeout ends: overlong holds at the same time, each of whose
//! holders waits for another of the locks.
//!
//! Separate slow jobs of one instance can look the same, so a lock that `--kept-lock` names makes it
//! only a warning.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use redlock_console::output::percentile;

use super::super::lock_usage::Usage;
use super::{MARGIN, Recovery, Stall, StallKind, kept_lock_flag};
use crate::chaos::service::hold::{Mode, ObservedHold};
use crate::chaos::service::locks::group_of;

/// The shortest deadlock. A timeout ends a deadlock, so this is below the `max_wait` of the
/// scenario `service`.
const DEADLOCK_MIN: Duration = Duration::from_millis(1500);
/// A hold in a deadlock lasts this many times longer than the briefest quarter of its lock's
/// comparable holds. The median would not do, because most holds of such a service may be deadlocked.
///
/// The nodes do not show which task of an instance waits. Without this factor, slow workers that
/// each take one lock would look like a deadlock whenever two instances have one lock each.
const DEADLOCK_FACTOR: u32 = 10;

impl<'a> Recovery<'a> {
    /// Searches the locks that `--kept-lock` does not name.
    pub(super) fn first_deadlock(&self) -> Option<Stall> {
        let mut long = self.suspect_holds();
        long.retain(|hold| !self.is_declared_kept(hold));
        self.first_cycle(&long, StallKind::Deadlock)
    }

    /// Searches all locks. Call it only if [`first_deadlock`](Self::first_deadlock) has found nothing.
    pub(super) fn first_kept_deadlock(&self) -> Option<Stall> {
        if self.scenario.kept_locks.is_empty() {
            return None;
        }
        self.first_cycle(&self.suspect_holds(), StallKind::KeptDeadlock)
    }

    fn first_cycle(&self, long: &[&'a ObservedHold], kind: StallKind) -> Option<Stall> {
        long.iter().find_map(|latest| {
            let start = latest.from.max(self.period.start);
            let end = self.log.standstills.deadline(start, DEADLOCK_MIN);
            let mut cycle = long.to_vec();
            cycle.retain(|hold| hold.from <= start && end <= hold.until);
            // An instance's oldest permit or read lock stands for its others.
            let mut seen = BTreeSet::new();
            cycle.retain(|hold| seen.insert((hold.instance, &hold.access)));
            cycle.retain(|hold| !self.grants_permits(hold, &(start..end)));
            // Each round removes the holders that wait for none of the remaining locks.
            for _ in 0..cycle.len() {
                let held = cycle.clone();
                cycle.retain(|hold| self.awaited_lock(hold, &held, end).is_some());
            }
            let until = cycle.iter().map(|hold| hold.until).min()?;
            let mut text = format!("possible deadlock at {}:", self.format_time(start));
            for hold in &cycle {
                text += &format!(
                    " {} held {} and waited for {};",
                    self.instance_name(hold.instance),
                    hold.label(),
                    self.awaited_lock(hold, &cycle, end)?.escape_debug(),
                );
            }
            text += " acquire locks in one order, or together with `lock_all`. If these were separate \
                     slow jobs, ";
            if kind == StallKind::KeptDeadlock {
                text += "ignore this warning, which `--kept-lock` keeps out of the verdict";
            } else {
                text += &self.excuse(&cycle);
            }
            Some(Stall {
                kind,
                period: self.clip(&(start..until)),
                text,
            })
        })
    }

    /// Returns the advice for a correct service, as a clause.
    fn excuse(&self, cycle: &[&ObservedHold]) -> String {
        let groups = BTreeSet::from_iter(cycle.iter().map(|hold| self.group(hold).name()));
        let flags = Vec::from_iter(groups.iter().map(|group| kept_lock_flag(group)));
        format!(
            "keep their work below a second for this test, or pass `{}`, which makes this a \
             warning, but also excuses a leak of these locks",
            flags.join(" "),
        )
    }

    /// Returns the holds of the recovery period that are long enough for a deadlock. Only a release
    /// suggests that a timeout has ended the holder's wait, but the run may end before that.
    fn suspect_holds(&self) -> Vec<&'a ObservedHold> {
        let holds = self.log.service.locks.holds().iter();
        holds
            .filter(|hold| self.judged_length(hold) >= DEADLOCK_MIN)
            .filter(|hold| hold.is_released || self.is_cut_short(hold))
            .collect()
    }

    /// Whether the run has ended without waiting for the release of a hold that should have one.
    fn is_cut_short(&self, hold: &ObservedHold) -> bool {
        self.is_open(hold) && hold.from >= self.planned_end() && !self.may_be_kept(hold)
    }

    /// Whether `hold` is a permit of a semaphore whose waiters get other permits within `period`.
    fn grants_permits(&self, hold: &ObservedHold, period: &Range<u64>) -> bool {
        let holds = &self.usage.locks[hold.name()].holds;
        let next = holds.get(holds.partition_point(|one| one.from <= period.start));
        hold.mode() == Mode::Slot && next.is_some_and(|next| next.from < period.end)
    }

    /// Names a lock of another instance among `held` for which the holder of `hold` has waited
    /// before `end`, and that seems to have held it up.
    fn awaited_lock(
        &self,
        hold: &ObservedHold,
        held: &[&'a ObservedHold],
        end: u64,
    ) -> Option<&'a str> {
        let mut others = held
            .iter()
            .filter(|other| other.instance != hold.instance && other.name() != hold.name());
        let awaited = others.find(|other| {
            let waits = self.log.service.locks.waits(other.name(), hold.from..end);
            let mut own = waits.iter().filter(|wait| wait.instance == hold.instance);
            own.any(|wait| other.blocks(wait)) && self.is_overlong(hold, other)
        });
        awaited.map(|other| other.name())
    }

    /// Whether `hold` lasts longer than its work explains. A timeout ends the deadlock of a slow
    /// service before [`DEADLOCK_FACTOR`] is reached. But such a service sometimes gets both locks,
    /// which shows how long the work takes.
    fn is_overlong(&self, hold: &ObservedHold, awaited: &ObservedHold) -> bool {
        let length = self.judged_length(hold);
        let group = self.group(hold);
        let lengths = group.lengths(hold.mode(), self.log);
        let brief = percentile(lengths, 25).filter(|_| group.is_repeated());
        if brief.is_some_and(|brief| length >= brief * DEADLOCK_FACTOR) {
            return true;
        }
        // Such a service completes too few holds for steady use.
        let work = group.work_together_with(hold.mode(), self.group(awaited), self.log);
        work.is_some_and(|work| length >= work.mul_f64(MARGIN))
    }

    /// Returns the usage of a hold's group. The hold must have begun by the end of the period.
    fn group(&self, hold: &ObservedHold) -> &Usage<'a> {
        &self.usage.groups[&group_of(hold.name())]
    }
}
