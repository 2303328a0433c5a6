//! The periods in which an outage has left a busy service without any lock.
//!
//! A service is *busy* if it has held some lock for most of the run so far. For any other service,
//! the time after an outage may be the rest between two jobs.

use std::cmp::max_by_key;

use super::super::run_log::RunLog;
use super::super::service::locks::ObservedHold;
use super::{Guarantees, nanos};

pub(super) struct Interruption<'a> {
    /// The last lock of the service, which expired in the outage.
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
        let has_expired = !last.is_released && last.until < log.ended_at;
        let is_outage = !with_quorum.iter().any(|one| one.contains(&last.until));
        if is_busy && has_expired && is_outage {
            interruptions.push(Interruption {
                lock: &last.lock,
                from: last_renewal(last),
                resumed_at: holds.peek().map(|next| next.from),
            });
        }
    }
    interruptions
}

/// Returns when an expired hold was last renewed, or else when it was acquired.
fn last_renewal(hold: &ObservedHold) -> u64 {
    hold.until.saturating_sub(nanos(hold.ttl)).max(hold.from)
}
