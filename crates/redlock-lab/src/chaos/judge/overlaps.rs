//! The summary of a run's overlaps: the times at which two clients held one lock.

use std::fmt;

use redlock_testing::history::{Verdict, Violation};

use super::super::format_occurrences;
use super::super::run_log::RunLog;
use super::Guarantees;

/// The overlaps of a run. Displayed as a clause that follows the verdict, so that even a clean
/// verdict does not hide them.
#[derive(Debug)]
pub(crate) struct Overlaps {
    failing: usize,
    excused: usize,
    /// Names the `clock_drift_factor` that the run's clocks need, if it is larger than the run's.
    pub(crate) drift_advice: Option<String>,
}

impl Overlaps {
    /// Returns `None` if the run had no overlap.
    pub(super) fn of(verdict: &Verdict, log: &RunLog, guarantees: &Guarantees) -> Option<Self> {
        let failing = count_overlaps(verdict.violations());
        let excused = count_overlaps(verdict.excused());
        (failing + excused > 0).then(|| Self {
            failing,
            excused,
            drift_advice: guarantees.drift_advice(log),
        })
    }
}

fn count_overlaps(violations: &[Violation]) -> usize {
    let violations = violations.iter();
    violations
        .filter(|violation| matches!(violation, Violation::Overlap { .. }))
        .count()
}

impl fmt::Display for Overlaps {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let count = format_occurrences((self.failing + self.excused) as u64);
        write!(f, "two clients held one lock {count}")?;
        match (self.failing, self.excused) {
            (_, 0) => Ok(()),
            (0, _) => f.write_str(" (excused)"),
            (_, excused) => write!(f, " ({excused} excused)"),
        }
    }
}
