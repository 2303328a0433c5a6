//! When the keeper checks which lease. The client, its leases, the keeper's task and the watch share the schedule.

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;

use crate::protocol::End;
use crate::types::Moment;
use crate::types::sync::{AtomicBool, AtomicU64, Mutex, Notify};

/// How many leases are checked before the task handles answers and yields to other tasks. A check takes about
/// a microsecond.
pub(super) const CHECKS_MAX: usize = 1024;

/// When the last lease has ended, the task usually lives on until its next alarm, because another lock may be
/// acquired soon. If the alarm is further away than this, the task is notified.
const LINGER: Duration = Duration::from_secs(1);

/// A task that finds no lease looks once more after this time, and ends unless a lease was taken meanwhile.
/// Otherwise a lock that is released at once would cost a task and a timer: five allocations and four system
/// calls.
pub(super) const IDLE: Duration = Duration::from_millis(20);

/// The leases of one client. The first lease starts the task; the task ends after the last lease.
pub(super) struct Schedule<L> {
    numbers: AtomicU64,
    timers: Mutex<Timers<L>>,
    /// Notifies the task.
    pub(super) wake: Notify,
    /// Locked while leases are checked, for about a millisecond at most. Leases under check are not in
    /// `timers`.
    checking: Mutex<()>,
    /// Whether the task has found a lease whose renewal is late, because answers are not read.
    pub(super) is_any_late: AtomicBool,
    /// Whether the watch looks after the leases.
    pub(super) is_watched: AtomicBool,
}

struct Timers<L> {
    /// The leases, by the moment of their next check and their number.
    leases: BTreeMap<(Moment, u64), L>,
    /// When the task goes on without being notified; `None` if there is no task.
    alarm: Option<Moment>,
    /// Whether all leases are due now, because their deadlines may have moved.
    are_all_due: bool,
    /// How all leases end, once the client accepts none any more.
    closed: Option<End>,
}

/// Whether the keeper's task runs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Task {
    Runs,
    /// The caller has to start it.
    Missing,
}

impl<L: Clone> Schedule<L> {
    pub(super) fn new() -> Self {
        let timers = Timers {
            leases: BTreeMap::new(),
            alarm: None,
            are_all_due: false,
            closed: None,
        };
        Self {
            numbers: AtomicU64::new(0),
            timers: Mutex::new(timers),
            wake: Notify::new(),
            checking: Mutex::new(()),
            is_any_late: AtomicBool::new(false),
            is_watched: AtomicBool::new(false),
        }
    }

    /// How all leases end, if the client accepts none any more.
    pub(super) fn closed(&self) -> Option<End> {
        self.timers.lock().closed
    }

    /// A number for a new lease.
    pub(super) fn next_number(&self) -> u64 {
        self.numbers.fetch_add(1, Ordering::Relaxed)
    }

    /// Schedules the next check of a lease that is new, or that the task is checking.
    ///
    /// # Errors
    ///
    /// As [`closed`](Self::closed).
    pub(super) fn add(&self, check_at: Moment, number: u64, lease: L) -> Result<Task, End> {
        let mut timers = self.timers.lock();
        if let Some(end) = timers.closed {
            return Err(end);
        }
        timers.leases.insert((check_at, number), lease);
        if timers.alarm.is_none() {
            timers.alarm = Some(check_at);
            return Ok(Task::Missing);
        }
        self.wake_before(check_at, &timers);
        Ok(Task::Runs)
    }

    /// The number of leases. The ones that are being checked may be missed.
    pub(super) fn len(&self) -> usize {
        self.timers.lock().leases.len()
    }

    /// Whether there is such a lease. The ones that are being checked may be missed.
    pub(super) fn has(&self, is_it: impl Fn(&L) -> bool) -> bool {
        self.timers.lock().leases.values().any(is_it)
    }

    /// Removes lease `number`, which has ended and was scheduled for `check_at`.
    pub(super) fn forget(&self, check_at: Moment, number: u64, now: Moment) {
        let mut timers = self.timers.lock();
        timers.leases.remove(&(check_at, number));
        if timers.leases.is_empty() {
            self.wake_before(now + LINGER, &timers);
        }
    }

    /// Moves the next check of lease `number`. Returns when the lease is scheduled now: still `from` if the
    /// task is checking the lease at this moment.
    pub(super) fn reschedule(&self, from: Moment, to: Moment, number: u64) -> Moment {
        if from == to {
            return from;
        }
        let mut timers = self.timers.lock();
        let Some(lease) = timers.leases.remove(&(from, number)) else {
            return from;
        };
        timers.leases.insert((to, number), lease);
        self.wake_before(to, &timers);
        to
    }

    /// Has all leases checked soon, because their deadlines may have moved.
    pub(super) fn check_all(&self) {
        self.timers.lock().are_all_due = true;
        self.wake.notify_one();
    }

    /// Notifies the task if it would go on later than `at`.
    fn wake_before(&self, at: Moment, timers: &Timers<L>) {
        if timers.alarm.is_some_and(|alarm| at < alarm) {
            self.wake.notify_one();
        }
    }

    /// Accepts no lease any more, ends the task, and returns the leases that are not being checked.
    pub(super) fn close(&self, end: End) -> Vec<L> {
        let mut timers = self.timers.lock();
        timers.closed.get_or_insert(end);
        let leases = take_due(&mut timers.leases, Moment::NEVER, usize::MAX);
        drop(timers);
        self.wake.notify_one();
        leases
    }

    /// The task has panicked. Returns its leases; the next one starts another task.
    pub(super) fn handle_panic(&self) -> Vec<L> {
        let mut timers = self.timers.lock();
        timers.alarm = None;
        take_due(&mut timers.leases, Moment::NEVER, usize::MAX)
    }

    /// Returns when the renewals that are being written are queued. Call without the lock of a lease.
    pub(super) fn until_checked(&self) {
        drop(self.checking.lock());
    }

    /// Hands the leases that are due to `check`: at most [`CHECKS_MAX`], or all if `are_all_due`. Returns their number.
    pub(super) fn check(&self, now: Moment, check: impl FnOnce(Vec<L>)) -> usize {
        let _checking = self.checking.lock();
        let mut timers = self.timers.lock();
        let due = if std::mem::take(&mut timers.are_all_due) {
            take_due(&mut timers.leases, Moment::NEVER, usize::MAX)
        } else {
            take_due(&mut timers.leases, now, CHECKS_MAX)
        };
        drop(timers);
        let checked = due.len();
        check(due);
        checked
    }

    /// Sets and returns the alarm for the next check. `None` ends the task: no lease and no answer is left,
    /// and no lease was taken since the task found none before. `idle` is how many had been taken then.
    pub(super) fn set_alarm(
        &self,
        answers: usize,
        idle: &mut Option<u64>,
        now: Moment,
    ) -> Option<Moment> {
        let mut timers = self.timers.lock();
        let taken = self.numbers.load(Ordering::Relaxed);
        let first = timers.leases.keys().next().map(|(at, _)| *at);
        timers.alarm = if first.is_some() || answers > 0 {
            *idle = None;
            Some(first.unwrap_or(Moment::NEVER))
        } else if timers.closed.is_some() || *idle == Some(taken) {
            None
        } else {
            *idle = Some(taken);
            Some(now + IDLE)
        };
        timers.alarm
    }

    /// For the watch: the leases that are to be checked before this moment. `None` if there is no task to watch.
    pub(super) fn due_before(&self, moment: Moment) -> Option<Vec<L>> {
        let timers = self.timers.lock();
        if timers.alarm.is_none() || timers.closed.is_some() {
            self.is_watched.store(false, Ordering::Relaxed);
            return None;
        }
        let due = timers.leases.range(..(moment, 0));
        Some(due.map(|(_, lease)| lease.clone()).collect())
    }
}

/// Removes and returns the items that are due, the earliest first, at most `limit` of them. The key of an item
/// is the time at which it is due, and its number.
fn take_due<T>(timers: &mut BTreeMap<(Moment, u64), T>, now: Moment, limit: usize) -> Vec<T> {
    let mut due = Vec::new();
    while due.len() < limit
        && let Some(first) = timers.first_entry()
        && first.key().0 <= now
    {
        due.push(first.remove());
    }
    due
}

#[cfg(test)]
mod tests;
