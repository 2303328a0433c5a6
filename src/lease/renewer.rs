//! The keeper: one task that checks all leases of a client. The task renews the leases, ends them at their
//! deadline, and sets a key again on a node that has lost the key. `schedule.rs` says when a lease is checked;
//! `renewal.rs` does the check.

use std::future::poll_fn;
use std::sync::Arc;

use super::refusal;
use super::renewal::Work;
use super::schedule::{CHECKS_MAX, Schedule, Task};
use super::shared::HeldLease;
use super::watchdog::watch;
use crate::config::Keep;
use crate::error::LockError;
use crate::protocol::End;
use crate::types::Ambient;

/// Has the keeper look after a lock that was won.
///
/// # Errors
///
/// [`LockError::ShutDown`] or [`LockError::RuntimeEnded`]. The lock is then released; after
/// [`LockError::RuntimeEnded`] no task may be left to send the releases.
pub(super) fn keep(lease: &Arc<HeldLease>, keep: Keep) -> Result<(), LockError> {
    let coordinator = &lease.coordinator;
    let check_at = lease.handle_won(keep);
    let schedule = &coordinator.schedule;
    let task = schedule.add(check_at, lease.number, Arc::clone(lease));
    let task = task.map_err(|closed| {
        lease.end(End::Released);
        refusal(closed)
    })?;
    // With each lock, because the watch gives up a runtime that seems dead.
    watch(coordinator);
    if task == Task::Runs {
        return Ok(());
    }
    // Made before the spawn: a runtime that has ended drops the task before its first poll.
    let keeper = Keeper {
        schedule: Arc::clone(schedule),
        ambient: Arc::clone(&coordinator.nodes.ambient),
        has_finished: false,
    };
    coordinator.nodes.spawn(keeper.run());
    // The runtime may have ended, and the lease with the task.
    coordinator.check_open()
}

/// The task. It does not keep its client alive.
struct Keeper {
    schedule: Arc<Schedule<Arc<HeldLease>>>,
    ambient: Arc<dyn Ambient>,
    /// Whether the task has ended by itself, without leases.
    has_finished: bool,
}

impl Keeper {
    async fn run(mut self) {
        let schedule = &self.schedule;
        let mut timer = self.ambient.timer();
        let mut work = Work::default();
        let mut idle = None;
        loop {
            let now = self.ambient.now();
            if schedule.check(now, |due| work.check(&due, now)) == CHECKS_MAX {
                tokio::task::yield_now().await;
            }
            let Some(alarm) = schedule.set_alarm(work.len(), &mut idle, now) else {
                break;
            };
            tokio::select! {
                biased;
                () = work.next_answer() => {}
                () = schedule.wake.notified() => {}
                () = poll_fn(|cx| timer.poll_reached(alarm, cx)) => {}
            }
        }
        // `set_alarm` has recorded the end of the task, and a new task may have started since.
        self.has_finished = true;
    }
}

/// Ends all leases when the task is dropped with its runtime, because nobody would renew or end them any more.
impl Drop for Keeper {
    fn drop(&mut self) {
        if self.has_finished {
            return;
        }
        let leases = if std::thread::panicking() {
            self.schedule.handle_panic()
        } else {
            self.schedule.close(End::RuntimeEnded)
        };
        if !leases.is_empty() {
            tracing::warn!(
                locks = leases.len(),
                "the client's runtime has ended under locks that are held; they are lost"
            );
        }
        leases.iter().for_each(|lease| lease.end(End::RuntimeEnded));
    }
}

#[cfg(all(test, redlock_shuttle))]
mod shuttle_tests;

#[cfg(test)]
mod tests;
