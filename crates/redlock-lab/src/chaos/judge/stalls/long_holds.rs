//! The rule that no hold may last twice the scenario's `recovery` while others wait for it, and the
//! warning about other long holds. On the nodes, a leak that `max_hold` ends looks like a long job.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

use redlock_console::output::setting;

use super::super::lock_usage::Usage;
use super::{Recovery, Stall, StallKind, just_before, kept_lock_flag};
use crate::chaos::service::hold::ObservedHold;

/// Callers *wait* if they ask again after this time. The attempts of a single try, on each node and
/// after a collision, follow each other more closely.
const WAIT_MIN: Duration = Duration::from_secs(1);
/// How many items of a list a sentence names.
const NAMES_SHOWN: usize = 4;

impl Recovery<'_> {
    /// Returns a stall for each group of locks with a long hold.
    pub(super) fn long_holds(&self) -> Vec<Stall> {
        let groups = self.usage.groups.values();
        groups.filter_map(|group| self.long_hold(group)).collect()
    }

    /// One call can hold many locks, so one hold stands for its group: the oldest that fails the run,
    /// or else the longest.
    fn long_hold(&self, group: &Usage<'_>) -> Option<Stall> {
        let holds = group.holds.iter();
        let mut too_long = holds.clone().filter(|hold| self.is_too_long(hold));
        if let Some(hold) = too_long.find(|hold| !self.waiters(hold).is_empty()) {
            return Some(self.stall_of(hold, group, StallKind::Blocked));
        }
        let long = holds.filter(|hold| self.is_too_long(hold) || self.is_long_for_busy_lock(hold));
        let longest = long.min_by_key(|hold| Reverse(self.judged_length(hold)))?;
        Some(self.stall_of(longest, group, StallKind::LongHold))
    }

    /// Whether a hold from before the planned end can still reach the limit, or has ended too recently
    /// for its waiters to continue.
    pub(super) fn has_undecided_hold(&self) -> bool {
        let now = self.period.end;
        let planned_end = self.planned_end();
        let holds = self.log.service.locks.holds().iter();
        holds
            .take_while(|hold| hold.from < planned_end)
            .filter(|hold| hold.until > just_before(now).start && !self.may_be_kept(hold))
            .any(|hold| {
                let length = self.judged_length(hold);
                if self.is_open(hold) {
                    length < self.hold_limit()
                } else {
                    length >= self.planned
                }
            })
    }

    pub(super) fn hold_limit(&self) -> Duration {
        2 * self.planned
    }

    pub(super) fn is_too_long(&self, hold: &ObservedHold) -> bool {
        self.has_lasted(hold, self.hold_limit())
    }

    /// Half of the period, because a hand-over from one long hold to the next can split it.
    fn warning_limit(&self) -> Duration {
        self.planned / 2
    }

    /// A lock whose guards all leak is not in steady use, but it has waiters.
    fn is_long_for_busy_lock(&self, hold: &ObservedHold) -> bool {
        self.has_lasted(hold, self.warning_limit())
            && (self.usage.locks[hold.name()].is_steady() || !self.waiters(hold).is_empty())
    }

    /// Whether a hold has reached `limit` without an excuse. The key of a killed holder rightly blocks
    /// its lock for a TTL.
    fn has_lasted(&self, hold: &ObservedHold, limit: Duration) -> bool {
        self.judged_length(hold) >= limit && hold.orphaned_at.is_none() && !self.may_be_kept(hold)
    }

    /// Whether a token or the user has said that this key may stay for good.
    pub(super) fn may_be_kept(&self, hold: &ObservedHold) -> bool {
        hold.is_work_finished
            || self.log.service.locks.is_election(hold.name())
            || self.is_declared_kept(hold)
    }

    /// Returns the instances that have waited for the end of a hold.
    fn waiters(&self, hold: &ObservedHold) -> BTreeSet<usize> {
        let period = self.clip(&(hold.from..hold.until));
        let waits = self.log.service.locks.waits(hold.name(), period).iter();
        let blocked = Vec::from_iter(waits.filter(|wait| hold.blocks(wait)));
        match blocked[..] {
            [first, .., last] if self.judged_time(&(first.at..last.at)) >= WAIT_MIN => {
                blocked.iter().map(|wait| wait.instance).collect()
            }
            [..] => BTreeSet::new(),
        }
    }

    /// Describes a long hold of `group`.
    fn stall_of(&self, hold: &ObservedHold, group: &Usage<'_>, kind: StallKind) -> Stall {
        let period = hold.from..hold.until.min(self.period.end);
        let holder = self.instance_name(hold.instance);
        let lock = hold.label();
        let from = self.format_time(hold.from);
        let mut text = "look for a leaked guard or a task that hangs: ".to_owned();
        text += &if self.is_open(hold) {
            format!("{holder} has held {lock} since {from}")
        } else {
            format!(
                "{holder} held {lock} from {from} to {}",
                self.format_time(hold.until)
            )
        };
        let mut instances = self.waiters(hold);
        if instances.is_empty() {
            text += ", and nobody waited for it";
        } else {
            let waiters = instances.iter().map(|one| self.instance_name(*one));
            text += &format!(", while {} waited for it", list(waiters));
        }
        instances.insert(hold.instance);
        for instance in instances {
            text += &self.describe_other_locks(instance, hold.name(), &just_before(period.end));
        }
        text += ". If the service is correct, ";
        text += &if self.is_too_long(hold) {
            format!(
                "raise the scenario's `recovery` for work that can take {}, or pass `{}` for a lock \
                 that is held for good",
                setting(self.hold_limit()),
                kept_lock_flag(&group.name()),
            )
        } else {
            // `--kept-lock` would end this warning too, but would hide a true leak of the lock.
            let recovery = recovery_for(self.log.standstills.running_time(&period));
            format!("`recovery = \"{recovery:?}\"` in the scenario ends this warning")
        };
        Stall { kind, period, text }
    }

    /// Says which locks besides `lock` an instance holds at the end of `period`, and waits for within
    /// it. Returns a clause that begins with a semicolon, or nothing.
    fn describe_other_locks(&self, instance: usize, lock: &str, period: &Range<u64>) -> String {
        let locks = &self.log.service.locks;
        let own = locks.holds().iter().filter(|one| one.instance == instance);
        let open = own.filter(|one| one.from < period.end && period.end <= one.until);
        let others = open.filter(|one| one.name() != lock);
        let held = BTreeSet::from_iter(others.map(ObservedHold::label));
        let wanted = locks.awaited_by(instance, period);
        let wanted = wanted.filter(|name| *name != lock);
        let wanted = BTreeSet::from_iter(wanted.map(|name| name.escape_debug().to_string()));
        let mut phrases = Vec::new();
        for (verb, names) in [("holds", held), ("waits for", wanted)] {
            if !names.is_empty() {
                let names = names.iter().map(String::as_str);
                phrases.push(format!("{verb} {}", list(names)));
            }
        }
        if phrases.is_empty() {
            return String::new();
        }
        let name = self.instance_name(instance);
        format!("; {name} also {}", phrases.join(", and "))
    }
}

/// Returns a `recovery`, in whole seconds, whose [warning limit](Recovery::warning_limit) exceeds a hold
/// of `length` by at least half a second.
fn recovery_for(length: Duration) -> Duration {
    Duration::from_secs((2 * length).as_secs() + 2)
}

/// Joins names as `a, b and c`.
fn list<'a>(names: impl Iterator<Item = &'a str>) -> String {
    let names = Vec::from_iter(names);
    if names.len() > NAMES_SHOWN {
        let (shown, more) = names.split_at(NAMES_SHOWN);
        return format!("{} and {} more", shown.join(", "), more.len());
    }
    match names.split_last() {
        Some((last, others @ [_, ..])) => format!("{} and {last}", others.join(", ")),
        Some(_) | None => names.concat(),
    }
}
