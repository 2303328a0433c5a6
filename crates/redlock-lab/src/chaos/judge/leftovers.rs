//! The check for leaked keys: keys that stayed on a node without a holder for longer than an
//! attempt and its rollback take.

use std::collections::BTreeMap;
use std::ops::Range;

use redlock_testing::history::{LeftKey, Verdict, check_left_keys};
use redlock_testing::{ClockStep, Nemesis};

use super::super::client_processes;
use super::super::plan::FaultAction;
use super::super::run_log::{AppliedFault, Hold, RunLog};
use super::super::scenario::ClientFault;
use super::guarantees::Guarantees;
use super::nanos;

/// The maximum number of leaked keys that are reported. A client with such a bug leaks keys on
/// every attempt.
const LISTED_MAX: usize = 100;

pub(super) fn check_leaked_keys(log: &RunLog, guarantees: &Guarantees) -> Verdict {
    let holds: BTreeMap<&str, &Hold> = log
        .holds()
        .map(|hold| (hold.token.as_str(), hold))
        .collect();
    let left = log
        .observed_keys
        .iter()
        .filter_map(|((node, key, value), (first, last))| {
            // A key is legitimate while its lock is held, so only the time after the hold counts.
            let since = holds
                .get(value.as_str())
                .map_or(*first, |hold| hold.effective_end().max(*first));
            let unheld = since..*last;
            let lasted = log.standstills.running_time(&unheld) > guarantees.rollback_within;
            let is_leak = lasted && !is_leftover_excused(log, guarantees, *node, value, &unheld);
            is_leak.then(|| LeftKey {
                node: log.node_label(*node),
                resource: key.clone(),
            })
        });
    let mut left: Vec<LeftKey> = left
        .chain(log.leftover_keys.iter().cloned())
        .take(LISTED_MAX)
        .collect();
    left.dedup();
    // The checker gets an empty list of holds, because none of these keys had a holder.
    check_left_keys(&[], &left)
}

/// Whether the library is blameless for a leftover key. It is blameless if no chaos client wrote
/// the key, or if a fault blocked the release: the client was killed, paused or cut off, or the node
/// was faulty.
fn is_leftover_excused(
    log: &RunLog,
    guarantees: &Guarantees,
    node: usize,
    value: &str,
    unheld: &Range<u64>,
) -> bool {
    let Some((client, _)) = client_processes::parse_owner(value) else {
        return true;
    };
    let was_blocked = log.faults.iter().any(|applied| {
        let blocks = |fault| applied.action == FaultAction::Client { client, fault };
        (blocks(ClientFault::Pause) || blocks(ClientFault::Cut)) && fault_overlaps(applied, unheld)
    });
    // After a forward step, an attempt keeps its keys on all nodes until its delayed grants count.
    let was_delayed = log.faults.iter().any(|applied| match &applied.action {
        FaultAction::Node {
            node,
            nemesis:
                nemesis @ Nemesis::ClockStep {
                    step: ClockStep::Forward(_),
                },
        } => {
            let recovery = guarantees.recovery_time(*node, nemesis).unwrap_or_default();
            (applied.at..applied.applied_at + nanos(recovery)).contains(&unheld.start)
        }
        FaultAction::Node { .. } | FaultAction::Client { .. } | FaultAction::Command { .. } => {
            false
        }
    });
    was_node_faulty(log, guarantees, node, unheld)
        || was_blocked
        || was_delayed
        || log.is_owner_killed(value)
}

/// Whether a fault may have kept clients from reaching `node` during `time`.
pub(crate) fn was_node_faulty(
    log: &RunLog,
    guarantees: &Guarantees,
    node: usize,
    time: &Range<u64>,
) -> bool {
    log.faults.iter().any(|applied| match &applied.action {
        FaultAction::Node {
            node: hit_node,
            nemesis,
        } => {
            *hit_node == node
                && fault_overlaps(applied, time)
                && guarantees.recovery_time(node, nemesis).is_some()
        }
        FaultAction::Command { node: hit_node, .. } => {
            hit_node.is_none_or(|hit_node| hit_node == node) && fault_overlaps(applied, time)
        }
        FaultAction::Client { .. } => false,
    })
}

fn fault_overlaps(applied: &AppliedFault, time: &Range<u64>) -> bool {
    // Clients need some time to reconnect after a fault has been healed.
    let over = applied.healed_at.unwrap_or(u64::MAX / 2) + nanos(Guarantees::RECONNECT);
    applied.at <= time.end && time.start <= over
}
