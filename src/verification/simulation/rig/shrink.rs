//! Shrinking: reduces the faults of a failing seed to a small subset that still fails.

use super::outcome::Outcome;
use crate::verification::simulation::{FaultSelection, RunConfig, run_seed};

/// The maximum number of runs for shrinking one seed.
const RUNS_MAX: usize = 300;

/// The numbers of the faults that suffice for the failure, and the outcome of the run with them.
pub(crate) struct ShrunkFailure {
    pub(crate) kept: Vec<usize>,
    pub(crate) outcome: Outcome,
}

/// Removes faults, first in large groups and then one by one, as long as the run still fails.
pub(crate) fn shrink(config: &RunConfig, outcome: Outcome) -> ShrunkFailure {
    let mut best = ShrunkFailure {
        kept: (0..outcome.planned_faults.len()).collect(),
        outcome,
    };
    let mut runs = 0;
    let mut parts = 1;
    while !best.kept.is_empty() && runs < RUNS_MAX {
        let length = best.kept.len().div_ceil(parts);
        let mut is_smaller = false;
        let mut from = 0;
        while from < best.kept.len() && runs < RUNS_MAX {
            let kept: Vec<_> = best
                .kept
                .iter()
                .enumerate()
                .filter(|(i, _)| !(from..from + length).contains(i))
                .collect();
            let kept: Vec<_> = kept.into_iter().map(|(_, fault)| *fault).collect();
            runs += 1;
            match rerun_for_failure(config, &kept) {
                Some(outcome) => {
                    best = ShrunkFailure { kept, outcome };
                    is_smaller = true;
                }
                None => from += length,
            }
        }
        if length == 1 && !is_smaller {
            break;
        }
        parts = (parts * 2).min(best.kept.len().max(1));
    }
    best
}

fn rerun_for_failure(config: &RunConfig, kept: &[usize]) -> Option<Outcome> {
    let config = RunConfig {
        faults: FaultSelection::Only(kept.to_vec()),
        ..config.clone()
    };
    let outcome = run_seed(&config);
    (!outcome.violations.is_empty()).then_some(outcome)
}
