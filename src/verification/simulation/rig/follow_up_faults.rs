//! Follow-up faults, which often come after another fault in real operation: a node that has lost
//! data gets a replica, or a process that has restarted with other settings finds wiped nodes.
//! Independent random faults rarely produce such pairs.

use std::ops::Range;
use std::time::Duration;

use rand::RngExt as _;
use rand::rngs::StdRng;

use super::fault_kind::{DataLoss, FaultKind};
use super::fault_schedule::{Fault, WorldSize, log_uniform_duration};

/// The probability that a crash with data loss, or a killed client, has a follow-up fault.
const FOLLOW_UP_SHARE: f64 = 0.7;
/// Limits the duration of a fault that gets a follow-up fault. The limit is drawn from this range.
const FIRST_FAULT_DURATION: Range<Duration> = Duration::from_millis(50)..Duration::from_secs(4);
/// The delay from the end of a crash until a replica attaches.
const REPLICA_AFTER: Range<Duration> = Duration::from_millis(30)..Duration::from_secs(1);
/// The delay before the nodes are wiped. It starts when the killed client is allowed to restart.
const WIPED_AFTER: Range<Duration> = Duration::from_millis(30)..Duration::from_secs(3);
const FOLLOW_UP_DURATION: Range<Duration> = Duration::from_millis(20)..Duration::from_millis(500);

/// Adds follow-up faults to `list`. `nodes` is the quorum that is wiped after a client is killed.
pub(crate) fn add_faults(
    random: &mut StdRng,
    size: WorldSize,
    nodes: &[usize],
    list: &mut Vec<Fault>,
) {
    // The loop also visits the faults that it appends, so that a node that was wiped by a follow-up
    // fault can get a replica, too.
    for i in 0.. {
        let Some(Fault { kind: what, .. }) = list.get(i) else {
            return;
        };
        let what: Vec<_> =
            if let FaultKind::Crash(server, DataLoss::LastSecond | DataLoss::Everything) = *what {
                vec![FaultKind::AttachReplica(server)]
            } else if let FaultKind::KillClient(_) = *what {
                nodes
                    .iter()
                    .map(|node| FaultKind::Crash(*node, DataLoss::Everything))
                    .collect()
            } else {
                continue;
            };
        let pause = if what.len() == 1 {
            &REPLICA_AFTER
        } else {
            &WIPED_AFTER
        };
        // Shortens the first fault, so that the follow-up ends within the fault phase and hits
        // locks that are still held.
        let first = list[i]
            .lasts
            .min(log_uniform_duration(random, &FIRST_FAULT_DURATION));
        let at = list[i].at + first + log_uniform_duration(random, pause);
        let lasts = log_uniform_duration(random, &FOLLOW_UP_DURATION);
        if !random.random_bool(FOLLOW_UP_SHARE) || at + lasts >= size.faults_end {
            continue;
        }
        list[i].lasts = first;
        for what in what {
            Fault::immediate(at, lasts, what).add_unless_overlapping(list);
        }
    }
}
