//! The result of the demo: checks the history of the shared counter, and builds the `--json`
//! output.

use std::collections::{BTreeMap, BTreeSet};

use redlock_testing::Nemesis;
use redlock_testing::history::Violation;
use serde_json::{Value, json};

use crate::chaos::judge::{Judgement, RunVerdict};
use crate::chaos::plan::FaultAction;
use crate::chaos::run_log::{AppliedFault, Hold, HoldEnd, RunLog};
use crate::unavailable_node_report::UnavailableNode;

/// The maximum number of failures listed in the JSON field `verdict`.
const FAILURES_LISTED: usize = 10;

/// A critical section that incremented the counter.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Increment {
    acquired_at: u64,
    ended_at: u64,
    /// The counter value that the section read.
    read: u64,
}

/// The recorded increments of the counter, checked against the final value in the file.
#[derive(Debug)]
pub(super) struct CounterHistory {
    increments: Vec<Increment>,
    lost_updates: u64,
    /// The number of increments that the file shows but no worker reported.
    unrecorded: u64,
    /// The number of values that more than one section wrote.
    written_twice: usize,
    /// The number of sections that did not read the value written by the preceding section.
    out_of_order: usize,
}

impl CounterHistory {
    /// Checks the increments in `log` against `growth`, the final value of the counter file.
    pub(super) fn of(log: &RunLog, growth: u64) -> Self {
        Self::new(log.holds().filter_map(increment_of).collect(), growth)
    }

    fn new(mut increments: Vec<Increment>, growth: u64) -> Self {
        increments.sort_unstable();
        let mut read: Vec<u64> = increments.iter().map(|increment| increment.read).collect();
        read.sort_unstable();
        let same = read.chunk_by(|one, next| one == next);
        let number = increments.len() as u64;
        Self {
            lost_updates: number.saturating_sub(growth),
            unrecorded: growth.saturating_sub(number),
            written_twice: same.filter(|same| same.len() > 1).count(),
            out_of_order: increments
                .array_windows()
                .filter(|[earlier, later]| later.read != earlier.read + 1)
                .count(),
            increments,
        }
    }

    /// Describes each anomaly of the counter, as a sentence without a full stop.
    fn anomalies(&self) -> Vec<String> {
        let mut wrong = Vec::new();
        if self.lost_updates > 0 {
            wrong.push(format!(
                "lost updates: the counter was incremented {} times, and {} of the increments \
                 were lost",
                self.increments.len(),
                self.lost_updates
            ));
        }
        if self.unrecorded > 0 {
            wrong.push(format!(
                "the counter is {} higher than the number of increments that the workers recorded",
                self.unrecorded
            ));
        }
        if self.out_of_order > 0 {
            wrong.push(format!(
                "in {} cases, a worker did not read the value that the previous worker had written",
                self.out_of_order
            ));
        }
        wrong
    }

    /// Adds the counter's anomalies to the front of the judgement's failures. Also replaces the
    /// individual overlaps with their count, because a run without the lock has thousands.
    pub(super) fn add_failures_to(&self, judgement: &mut Judgement) {
        let mut wrong = self.anomalies();
        let overlaps = count_overlaps(judgement);
        if overlaps > 0 {
            wrong.push(format!(
                "in {overlaps} cases, two workers held the lock at the same time"
            ));
        }
        let texts = std::mem::take(&mut judgement.violation_texts).into_iter();
        // Drop the messages about overlaps. `texts` is in the order of `violations`, so the two can
        // be walked in step.
        let mut violations = judgement.violations.iter();
        wrong.extend(texts.filter(|_| !violations.next().is_some_and(is_overlap)));
        judgement.violation_texts = wrong;
    }

    /// Returns the `--json` object, except the seed and the elapsed time, which the caller adds.
    pub(super) fn as_json(
        &self,
        log: &RunLog,
        judgement: &Judgement,
        addresses: &[String],
    ) -> Value {
        let mut ends: Vec<u64> = self
            .increments
            .iter()
            .map(|increment| increment.ended_at)
            .collect();
        ends.sort_unstable();
        let longest_gap = ends.array_windows().map(|[end, next]| *next - *end).max();
        let after_healing = ends.iter().filter(|end| **end > log.healed_at);
        let left = judgement
            .violations
            .iter()
            .filter(|violation| matches!(violation, Violation::KeyLeft { .. }));
        let failures: Vec<Value> = addresses
            .iter()
            .enumerate()
            .map(|(node, name)| node_failures_as_json(log, node, name))
            .collect();
        json!({
            "verdict": verdict_summary(judgement),
            "sections": self.increments.len(),
            "lost_updates": self.lost_updates,
            "overlaps": count_overlaps(judgement),
            "leftover_keys": left.count(),
            "written_twice": self.written_twice,
            "out_of_order": self.out_of_order,
            "lost_leases": log.holds().filter(|hold| skipped_write_after_loss(hold)).count(),
            "sections_after_healing": after_healing.count(),
            "longest_gap_ms": longest_gap.unwrap_or(0) / 1_000_000,
            "faults": fault_events_as_json(log),
            "failures": failures,
            "nodes": addresses.len(),
            "workers": log.clients.len(),
        })
    }
}

fn count_overlaps(judgement: &Judgement) -> usize {
    let violations = judgement.violations.iter();
    violations.filter(|violation| is_overlap(violation)).count()
}

fn is_overlap(violation: &Violation) -> bool {
    matches!(violation, Violation::Overlap { .. })
}

fn increment_of(hold: &Hold) -> Option<Increment> {
    Some(Increment {
        acquired_at: hold.acquired_at,
        ended_at: hold.reported_end().unwrap_or(hold.deadline),
        read: hold.counter_read?,
    })
}

/// Whether a critical section skipped its write because its lease had ended.
fn skipped_write_after_loss(hold: &Hold) -> bool {
    hold.counter_read.is_none()
        && (matches!(hold.end, HoldEnd::Lost { .. }) || hold.expiry_reported_at.is_some())
}

fn verdict_summary(judgement: &Judgement) -> String {
    if judgement.verdict() == RunVerdict::Clean {
        return "clean".to_owned();
    }
    let failures = judgement.failures();
    let wrong = failures.iter().chain(&judgement.untested);
    let named: Vec<&str> = wrong.take(FAILURES_LISTED).map(String::as_str).collect();
    named.join("; ")
}

/// Returns the start and the healing of each node fault as JSON events, sorted by time.
fn fault_events_as_json(log: &RunLog) -> Vec<Value> {
    let mut faults = Vec::new();
    for AppliedFault {
        action: act,
        applied_at,
        healed_at,
        ..
    } in &log.faults
    {
        let FaultAction::Node { node, nemesis } = act else {
            continue;
        };
        let (kind, end) = if *nemesis == Nemesis::Pause {
            ("pause", "resume")
        } else {
            ("kill", "restart")
        };
        faults.push((*applied_at, kind, *node));
        faults.extend(healed_at.map(|at| (at, end, *node)));
    }
    faults.sort_unstable();
    let event = |(at, what, node): (u64, &str, usize)| {
        let at = at.saturating_sub(log.started_at) / 1_000_000;
        json!({ "node": node, "what": what, "at": at })
    };
    faults.into_iter().map(event).collect()
}

/// Summarises one node's failures as JSON, by reason: how many workers ever found the node
/// unavailable, and how often the node failed to vote on an acquisition or a release.
fn node_failures_as_json(log: &RunLog, node: usize, name: &str) -> Value {
    let mut workers: BTreeMap<&str, u64> = BTreeMap::new();
    let mut votes: BTreeMap<&str, u64> = BTreeMap::new();
    for client in &log.clients {
        let lost = client.lost_nodes.iter().flat_map(|(_, lost)| lost);
        for reason in unavailability_reasons(lost, node).collect::<BTreeSet<_>>() {
            *workers.entry(reason).or_default() += 1;
        }
        let missing = client.waits.iter().flat_map(|wait| &wait.failures);
        for reason in
            unavailability_reasons(missing.chain(client.unconfirmed.iter().flatten()), node)
        {
            *votes.entry(reason).or_default() += 1;
        }
    }
    json!({ "node": node, "name": name, "workers": workers, "votes": votes })
}

/// Returns the failure reasons of the entries in `missing` that concern `node`.
fn unavailability_reasons<'a>(
    missing: impl Iterator<Item = &'a UnavailableNode>,
    node: usize,
) -> impl Iterator<Item = &'a str> {
    missing
        .filter(move |missing| missing.node == node)
        .map(|missing| missing.reason.as_str())
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Consecutive critical sections. `read` has the counter value that each of them read.
    fn counted(read: &[u64], growth: u64) -> CounterHistory {
        let raises = (0..).zip(read).map(|(at, read)| Increment {
            acquired_at: at,
            ended_at: at,
            read: *read,
        });
        CounterHistory::new(raises.collect(), growth)
    }

    #[test]
    fn lost_increments_extra_increments_and_stale_reads_are_reported_as_anomalies() {
        let table: [(&[u64], u64, &[&str]); 5] = [
            (&[0, 1, 2], 3, &[]),
            (
                &[0, 1, 1],
                2,
                &["lost updates", "in 1 cases, a worker did not read"],
            ),
            (&[0, 1, 2], 1, &["and 2 of the increments were lost"]),
            (&[0, 1, 2], 4, &["is 1 higher"]),
            (&[0, 0], 2, &["in 1 cases, a worker did not read"]),
        ];
        for (read, growth, expected) in table {
            let wrong = counted(read, growth).anomalies();
            assert_eq!(wrong.len(), expected.len(), "{read:?}: {wrong:?}");
            for (wrong, expected) in wrong.iter().zip(expected) {
                assert!(wrong.contains(expected), "{read:?}: {wrong}");
            }
        }
        assert_eq!(counted(&[0, 0, 1], 2).written_twice, 1);
    }
}
