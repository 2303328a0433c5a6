//! The periods in which an outage has left a busy service without any lock.
//!
//! A service is *busy* if it has held some lock for most of the run so far. For any other service,
//! the time after an outage may be the rest between two jobs.

use std::cmp::max_by_key;

use super::super::plan::FaultAction;
use super::super::run_log::RunLog;
use super::super::service::hold::ObservedHold;
use super::{Guarantees, nanos};

pub(super) struct Interruption<'a> {
    /// The last lock of the service, which was lost in the outage.
    pub(super) lock: &'a str,
    pub(super) from: u64,
    /// When the service next held any lock.
    pub(super) resumed_at: Option<u64>,
}

pub(super) fn find_interruptions<'a>(
    log: &'a RunLog,
    guarantees: &Guarantees,
) -> Vec<Interruption<'a>> {
    // Only faults of nodes affect the tool's own client.
    let with_quorum = guarantees.healthy_periods(log, 0);
    let holds = log.service.locks.holds().iter();
    let mut holds = holds.filter(|hold| !hold.is_left).peekable();
    let mut interruptions = Vec::new();
    let mut time_with_lock = 0;
    while let Some(first) = holds.next() {
        let mut last = first;
        while let Some(overlapping) = holds.next_if(|next| next.from < last.until) {
            last = max_by_key(last, overlapping, |hold| hold.until);
        }
        time_with_lock += last.until.saturating_sub(first.from);
        let is_busy = time_with_lock > last.until.saturating_sub(log.began_at) / 2;
        let is_outage = !with_quorum.iter().any(|one| one.contains(&last.until));
        if is_busy
            && is_outage
            && last.until < log.ended_at
            && let Some(from) = last_use_if_lost(last, log, guarantees)
        {
            interruptions.push(Interruption {
                lock: last.name(),
                from,
                resumed_at: holds.peek().map(|next| next.from),
            });
        }
    }
    interruptions
}

/// Returns until when a lost hold was known to be in use; `None` if its holder has released it.
fn last_use_if_lost(hold: &ObservedHold, log: &RunLog, guarantees: &Guarantees) -> Option<u64> {
    if !hold.is_released {
        return Some(hold.until.saturating_sub(nanos(hold.ttl)).max(hold.from));
    }
    // The observed keys survive a data loss, so the rollback of an attempt then looks like a release.
    let data_losses = log.faults.iter().filter(|fault| match &fault.action {
        FaultAction::Node { node, nemesis } => {
            !guarantees.quarantine.after(*node, nemesis).is_zero()
        }
        FaultAction::Client { .. } | FaultAction::Command { .. } => false,
    });
    let held = hold.from..hold.until;
    data_losses
        .map(|fault| fault.at)
        .filter(|at| held.contains(at))
        .max()
}
