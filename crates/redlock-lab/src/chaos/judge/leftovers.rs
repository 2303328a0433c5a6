//! The check for leaked keys: keys that stayed on a node without a holder for longer than an
//! attempt and its rollback take.

use std::collections::BTreeMap;
use std::ops::Range;

use redlock_testing::history::{LeftKey, Verdict, check_left_keys};

use super::super::client_processes;
use super::super::plan::Act;
use super::super::run_log::{Hit, Log, Visit};
use super::guarantees::Promise;
use super::{client_hits, nanos};

/// The maximum number of leaked keys that are reported. A client with such a bug leaks keys on
/// every attempt.
const LISTED: usize = 100;

pub(super) fn check(log: &Log, promise: &Promise) -> Verdict {
    let visits: BTreeMap<&str, &Visit> = log
        .visits()
        .map(|visit| (visit.token.as_str(), visit))
        .collect();
    let left = log
        .seen
        .iter()
        .filter_map(|((node, key, value), (first, last))| {
            // A key is legitimate while its lock is held, so only the time after the hold counts.
            let since = visits
                .get(value.as_str())
                .map_or(*first, |visit| visit.until().max(*first));
            let unheld = since..*last;
            let lasted = unheld.end.saturating_sub(unheld.start) > nanos(promise.rollback_within);
            let is_leak = lasted && !is_excused(log, promise, *node, value, &unheld);
            is_leak.then(|| LeftKey {
                node: log.node_label(*node),
                resource: key.clone(),
            })
        });
    let mut left: Vec<LeftKey> = left.chain(log.left.iter().cloned()).take(LISTED).collect();
    left.dedup();
    // No holds are passed, because each of these keys is already known to have had no holder.
    check_left_keys(&[], &left)
}

/// Whether a leftover key is excused: it is not from a chaos client, or its release could not reach
/// the node because the client was killed or paused, or the node was faulty.
fn is_excused(log: &Log, promise: &Promise, node: usize, value: &str, unheld: &Range<u64>) -> bool {
    let Some((client, _)) = client_processes::life_of(value) else {
        return true;
    };
    let stood_still = client_hits(log).any(|(paused, hit)| paused == client && meets(hit, unheld));
    was_hit(log, promise, node, unheld) || stood_still || log.is_of_killed(value)
}

/// Whether a fault may have kept clients from reaching `node` during `time`.
pub(crate) fn was_hit(log: &Log, promise: &Promise, node: usize, time: &Range<u64>) -> bool {
    log.hits.iter().any(|hit| match &hit.act {
        Act::Node {
            node: hit_node,
            nemesis,
        } => *hit_node == node && meets(hit, time) && promise.aftermath(nemesis).is_some(),
        Act::Client { .. } => false,
    })
}

fn meets(hit: &Hit, time: &Range<u64>) -> bool {
    // Clients need some time to reconnect after a fault has been healed.
    let over = hit.healed_at.unwrap_or(u64::MAX / 2) + nanos(Promise::RECONNECT);
    hit.at <= time.end && time.start <= over
}
