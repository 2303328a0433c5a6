//! Follow-up faults, which often come after another fault in real operation: a node that has lost
//! data gets a replica, or a process that has restarted with other settings finds wiped nodes.
//! Independent random faults rarely produce such pairs.

use std::ops::Range;
use std::time::Duration;

use rand::RngExt as _;
use rand::rngs::StdRng;

use super::fault_kind::{FaultKind, Loss};
use super::faults::{Fault, WorldSize, any_length};

/// How often a fault has a sequel, when after its end, and for how long.
const SHARE: f64 = 0.7;
const FIRST_LASTS: Range<Duration> = Duration::from_millis(50)..Duration::from_secs(4);
const REPLICA_AFTER: Range<Duration> = Duration::from_millis(30)..Duration::from_secs(1);
const WIPED_AFTER: Range<Duration> = Duration::from_millis(30)..Duration::from_secs(3);
const LASTS: Range<Duration> = Duration::from_millis(20)..Duration::from_millis(500);

/// Adds sequels to the faults of a run. `nodes` are as many as are a quorum.
pub(super) fn add(random: &mut StdRng, size: WorldSize, nodes: &[usize], list: &mut Vec<Fault>) {
    // To the end of a list that grows, because a node that was wiped as a sequel gets a replica,
    // too.
    for i in 0.. {
        let Some(Fault { what, .. }) = list.get(i) else {
            return;
        };
        let what: Vec<_> =
            if let FaultKind::Crash(server, Loss::LastSecond | Loss::Everything) = *what {
                vec![FaultKind::Replica(server)]
            } else if let FaultKind::Kill(_) = *what {
                nodes
                    .iter()
                    .map(|node| FaultKind::Crash(*node, Loss::Everything))
                    .collect()
            } else {
                continue;
            };
        let pause = if what.len() == 1 {
            &REPLICA_AFTER
        } else {
            &WIPED_AFTER
        };
        // Soon enough for the sequel to be over with the faults, and to hit what is still held.
        let first = list[i].lasts.min(any_length(random, &FIRST_LASTS));
        let at = list[i].at + first + any_length(random, pause);
        let lasts = any_length(random, &LASTS);
        if !random.random_bool(SHARE) || at + lasts >= size.faults_end {
            continue;
        }
        list[i].lasts = first;
        for what in what {
            Fault::at_once(at, lasts, what).add_to(list);
        }
    }
}
