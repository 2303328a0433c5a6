//! The last wait of a run, which begins when all faults are healed. Decides when the wait is over.

use std::task::Poll;

use super::super::judge::Guarantees;
use super::super::run_log::RunLog;

/// Lasts until every client has reconnected to all nodes and acquired a lock, but at most for
/// `progress_bound`. That time begins after a quarantine, unless the run is interrupted.
///
/// After a quarantine that has blocked the clients, a service is *watched* for the whole time,
/// because it may ask for locks rarely.
pub(super) struct RecoveryWait<'a> {
    guarantees: &'a Guarantees,
    /// The value that the shared counter must reach.
    increments: usize,
    /// When a quarantine should have released a quorum. The faults only suggest that quarantine:
    /// most commands cause none.
    pub(super) quorum_at: Option<u64>,
    was_blocked: bool,
    is_interrupted: bool,
}

impl<'a> RecoveryWait<'a> {
    pub(super) fn new(guarantees: &'a Guarantees, log: &RunLog, increments: usize) -> Self {
        Self {
            guarantees,
            increments,
            quorum_at: guarantees.late_quorum_at(log),
            was_blocked: false,
            is_interrupted: false,
        }
    }

    pub(super) fn handle_interrupt(&mut self) {
        self.is_interrupted = true;
    }

    /// Records the state of the wait in `log`, and returns `Ready` if the wait is over.
    pub(super) fn poll(&mut self, log: &mut RunLog, now: u64) -> Poll<()> {
        log.blocked_since = self.blocked_since(log);
        let is_blocked = log.blocked_since.is_some();
        self.was_blocked |= is_blocked;
        let quorum_at = self.quorum_at.filter(|_| !self.is_interrupted);
        let bound = self.guarantees.progress_bound;
        let start = quorum_at.unwrap_or(log.healed_at);
        if log.standstills.deadline(start, bound) < now {
            return Poll::Ready(());
        }
        let has_recovered = self.have_clients_recovered(log);
        // A holder may not have noticed a flush yet, so only a new lock rules out a quarantine.
        let may_be_blocked = self.quorum_at.is_some() && !has_lock_after_last_fault(log);
        if has_recovered && !is_blocked && !may_be_blocked {
            let has_service = !log.service.instances.is_empty();
            log.is_service_watched = has_service && self.was_blocked && quorum_at.is_some();
            if !log.is_service_watched {
                return Poll::Ready(());
            }
        }
        if has_recovered || log.standstills.deadline(log.healed_at, bound) < now {
            log.extended_at.get_or_insert(now);
        }
        Poll::Pending
    }

    /// Returns since when a client has reported too few nodes for a quorum, and a quarantine among
    /// the reasons, if it still does.
    fn blocked_since(&self, log: &RunLog) -> Option<u64> {
        let spare = self.guarantees.nodes - self.guarantees.quorum;
        let starts = log.clients.iter().filter_map(|client| {
            let latest_first = client.lost_nodes.iter().rev();
            let blocking = latest_first.take_while(|(_, lost)| {
                lost.len() > spare && lost.iter().any(|one| one.is_quarantined())
            });
            blocking.last().map(|(at, _)| *at)
        });
        starts.min()
    }

    fn have_clients_recovered(&self, log: &RunLog) -> bool {
        log.have_all_acquired_since(log.healed_at)
            && log.disconnected_since(log.healed_at).is_empty()
            && log.increments >= self.increments
    }
}

fn has_lock_after_last_fault(log: &RunLog) -> bool {
    let healed_at = log.last_healing();
    let mut latest = log.clients.iter().filter_map(|client| client.holds.last());
    latest.any(|hold| hold.acquired_at > healed_at)
}

#[cfg(test)]
mod tests;
