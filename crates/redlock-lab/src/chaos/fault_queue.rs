//! The queue that decides when each planned fault starts. Does no IO.
//!
//! Applying and healing a fault can be slow: Docker may take seconds to restart a container. Faults
//! that started at their planned times would then pile up, and a rolling restart would take all
//! nodes down at once. So a fault waits for the faults that the plan has healed before it, and
//! the run is extended by that delay.

use std::collections::VecDeque;
use std::time::Duration;

use super::plan::{FaultAction, FaultOrigin, PlannedFault};

/// The longest extension of a run. A scenario may ask for faults faster than any machine can inject
/// them.
const EXTENSION_MAX: Duration = Duration::from_secs(120);

#[derive(Debug)]
pub(crate) struct FaultQueue {
    /// The faults that are not due yet, sorted by time.
    planned: VecDeque<PlannedFault>,
    /// The faults that are due but have not started.
    waiting: Vec<PlannedFault>,
    /// The faults that have started and are not healed yet, with their planned times.
    under_way: Vec<PlannedFault>,
    /// The planned end of the fault phase.
    end: Duration,
    extension: Duration,
}

impl FaultQueue {
    pub(crate) fn new(plan: Vec<PlannedFault>, end: Duration) -> Self {
        Self {
            planned: plan.into(),
            waiting: Vec::new(),
            under_way: Vec::new(),
            end,
            extension: Duration::ZERO,
        }
    }

    /// Returns how much longer than planned the run lasts: the longest delay of a fault so far.
    pub(crate) fn extension(&self) -> Duration {
        self.extension
    }

    /// Returns the faults that start now. A postponed fault keeps its duration.
    pub(crate) fn start_due_faults(&mut self, elapsed: Duration) -> Vec<PlannedFault> {
        if let Some(oldest) = self.waiting.first() {
            let delay = elapsed.saturating_sub(oldest.at);
            self.extension = delay.clamp(self.extension, EXTENSION_MAX);
        }
        let end = self.end + self.extension;
        let mut candidates = Vec::new();
        // After the end, a fault that has been waiting would be healed at once.
        if elapsed < end {
            candidates.append(&mut self.waiting);
        }
        let due = self.planned.partition_point(|fault| fault.at <= elapsed);
        candidates.extend(self.planned.drain(..due));
        let mut started = Vec::new();
        for fault in candidates {
            let is_overdue = |other: &PlannedFault| other.precedes(&fault);
            if self.is_free(&fault.action) && !self.under_way.iter().any(is_overdue) {
                self.under_way.push(fault.clone());
                started.push(fault.postponed_to(elapsed, end));
            } else {
                self.waiting.push(fault);
            }
        }
        started
    }

    /// Whether no fault that is under way conflicts with `action`.
    pub(crate) fn is_free(&self, action: &FaultAction) -> bool {
        let mut under_way = self.under_way.iter();
        !under_way.any(|other| other.action.conflicts_with(action))
    }

    /// Records the start of a fault that is not part of the plan.
    pub(crate) fn handle_started(&mut self, fault: PlannedFault) {
        self.under_way.push(fault);
    }

    pub(crate) fn handle_healed(&mut self, action: &FaultAction) {
        let mut under_way = self.under_way.iter();
        if let Some(index) = under_way.position(|fault| fault.action == *action) {
            self.under_way.swap_remove(index);
        }
    }

    /// Returns the origins of the faults that are due and have not started.
    pub(crate) fn overdue_faults(&self) -> Vec<FaultOrigin> {
        self.waiting.iter().map(|fault| fault.origin).collect()
    }
}

impl PlannedFault {
    /// Whether the plan has this fault healed before `later` starts. Faults of clients and faults
    /// of nodes are independent of each other.
    fn precedes(&self, later: &Self) -> bool {
        let is_of_client = |fault: &Self| matches!(fault.action, FaultAction::Client { .. });
        let end = self.until.unwrap_or(self.at);
        self.at < later.at && end <= later.at && is_of_client(self) == is_of_client(later)
    }

    /// Postpones the fault to start at `at`. The fault keeps its duration, but is healed by `end`
    /// at the latest.
    fn postponed_to(self, at: Duration, end: Duration) -> Self {
        let later = at.saturating_sub(self.at);
        let until = self.until.map(|healed| (healed + later).min(end));
        Self { at, until, ..self }
    }
}

#[cfg(test)]
mod tests;
