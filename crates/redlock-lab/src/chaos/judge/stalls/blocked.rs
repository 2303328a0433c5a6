//! The search for a lock that does not go to the callers that wait for it.

use std::collections::BTreeSet;
use std::ops::Range;

use super::super::lock_usage::Usage;
use super::{Recovery, SUSPICIOUS, Stall, StallKind, Suspect};
use crate::chaos::service::hold::{Mode, ObservedHold, ObservedWait, Waiter};

impl<'a> Recovery<'a> {
    pub(super) fn blocked(&self, lock: &Usage<'a>) -> Option<Suspect> {
        if !lock.is_steady() || lock.holds.iter().any(|hold| self.is_orphan(hold)) {
            return None;
        }
        let oldest = self.oldest_open_hold(lock);
        let stall = match oldest {
            Some(oldest) => self
                .starved_writers(lock, oldest)
                .or_else(|| self.kept_by(oldest)),
            None => self.granted_to_nobody(lock.holds.last()?),
        };
        Some(Suspect {
            stall: stall?,
            precedent: lock.lengths(self.log).max()?,
            is_held: oldest.is_some(),
        })
    }

    /// Finds that one hold keeps waiters out. Later readers or permits do not end that stall.
    fn kept_by(&self, hold: &ObservedHold) -> Option<Stall> {
        let period = self.awaited_since(hold, |wait| hold.blocks(wait))?;
        let symptom = match hold.mode() {
            Mode::Reader => format!(
                "{} has kept waiting writers out since {}",
                hold.label(),
                self.format_time(hold.from)
            ),
            Mode::Exclusive | Mode::Slot | Mode::Leader => self.describe_no_change(hold),
        };
        Some(Stall {
            kind: StallKind::Blocked,
            period,
            holds: vec![hold.clone()],
            text: format!("{symptom}: {}", self.describe_long_hold(hold)),
        })
    }

    /// Finds that the waiters do not get a lock that no instance holds.
    fn granted_to_nobody(&self, last: &ObservedHold) -> Option<Stall> {
        Some(Stall {
            kind: StallKind::Blocked,
            period: self.awaited_since(last, |_| true)?,
            holds: vec![last.clone()],
            text: self.describe_no_change(last),
        })
    }

    /// Finds that a succession of readers has kept writers out since before the `oldest` of them.
    fn starved_writers(&self, lock: &Usage<'a>, oldest: &ObservedHold) -> Option<Stall> {
        let written = lock.holds.iter().rfind(|hold| hold.mode() != Mode::Reader);
        let since = written.map_or(0, |hold| hold.until);
        let waits = self.waits(oldest, &(since..self.period.end)).iter();
        let writers = waits.filter(|wait| wait.waiter == Waiter::Writer);
        let start = writers.clone().next()?.at;
        let period = start..self.period.end;
        // A few tries can each meet a reader by chance, but a waiting writer polls every second.
        let seconds = writers.map(|wait| self.judged_time(&(start..wait.at)).as_secs());
        let seconds = BTreeSet::from_iter(seconds).len() as u64;
        let is_persistent = seconds >= self.judged_time(&period).as_secs() / 2;
        let is_succession = self.judged_time(&(start..oldest.from)) >= SUSPICIOUS;
        (oldest.mode() == Mode::Reader && is_succession && is_persistent).then(|| Stall {
            kind: StallKind::Blocked,
            period,
            holds: Vec::new(),
            text: format!(
                "writers have asked for {} since {}, but only readers have acquired it: look for \
                 read locks that outlast a writer's `max_wait`, or for a writer that only tries",
                oldest.name().escape_debug(),
                self.format_time(start),
            ),
        })
    }

    /// Returns the time since a hold began, if that is suspiciously long, and the selected waits for
    /// its lock span half of it.
    fn awaited_since(
        &self,
        hold: &ObservedHold,
        is_selected: impl Fn(&ObservedWait) -> bool,
    ) -> Option<Range<u64>> {
        let period = hold.from..self.period.end;
        let waits = self.waits(hold, &period);
        let first = waits.iter().find(|wait| is_selected(wait))?;
        let last = waits.iter().rfind(|wait| is_selected(wait))?;
        let is_awaited = self.judged_time(&(first.at..last.at)) >= self.judged_time(&period) / 2;
        (self.is_overdue(hold) && is_awaited).then_some(period)
    }

    /// Returns the waits for the lock of `hold`, in the judged part of a period.
    fn waits(&self, hold: &ObservedHold, period: &Range<u64>) -> &'a [ObservedWait] {
        self.log.service.locks.waits(hold.name(), self.clip(period))
    }

    fn describe_no_change(&self, hold: &ObservedHold) -> String {
        format!(
            "{} has not changed hands since {}, although instances keep asking for it",
            hold.label(),
            self.format_time(hold.from),
        )
    }
}
