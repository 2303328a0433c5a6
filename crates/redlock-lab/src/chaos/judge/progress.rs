//! The check of liveness: whenever a waiting client can reach a quorum, some client acquires the
//! awaited lock within the progress bound.

use redlock_testing::history::{self, Section, Verdict, Waiter};

use super::super::event::resource_name;
use super::super::run_log::RunLog;
use super::super::standstills::Standstills;
use super::{Guarantees, client_name, nanos};

/// Finds the stuck waiters. The time of `standstills` does not count towards the bound.
pub(super) fn check_progress(
    log: &RunLog,
    guarantees: &Guarantees,
    sections: &[Section],
    standstills: &Standstills,
) -> Verdict {
    let mut verdict = history::check(&[]);
    if !log.abort_reasons.is_empty() {
        // The run never got under way, so it is unknown whether a quorum was reachable.
        return verdict;
    }
    for (client, seen) in log.clients.iter().enumerate() {
        let wants = seen.want_periods();
        let long = wants.filter(|want| want.until - want.from > nanos(guarantees.progress_bound));
        let mut waiters = Vec::new();
        for want in long {
            waiters.extend(want.resources.iter().map(|resource| Waiter {
                client: client_name(client),
                resource: resource_name(*resource),
                requested_at: want.from,
                left_at: want.until,
            }));
        }
        for mut well in guarantees.healthy_periods(log, client) {
            // A client with a larger `max_ttl` may have made this quarantine outlast the last wait.
            if let Some(blocked_since) = log.blocked_since
                && guarantees.can_quarantine_be_longer()
            {
                well.end = well.end.min(blocked_since).max(well.start);
            }
            for waiter in &waiters {
                let since = waiter.requested_at.max(well.start);
                let deadline = standstills.deadline(since, guarantees.progress_bound);
                // Each check sorts all sections.
                if deadline < waiter.left_at.min(well.end) {
                    let waiter = std::slice::from_ref(waiter);
                    let bound = deadline - since;
                    let found = history::check_progress_of(waiter, sections, well.clone(), bound);
                    verdict = verdict.and(found);
                }
            }
        }
    }
    verdict
}
