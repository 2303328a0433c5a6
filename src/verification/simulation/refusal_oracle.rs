//! The oracle for refusals. With healthy nodes and no waiter, the simultaneous tries of all clients
//! must get a free mutex, every permit of a semaphore, and a read lock each.

use std::sync::Mutex;

use super::locks::LockKind;

/// The kinds that the clients try for, in this order. Each round leaves refused clients behind,
/// which remember in the next round for that name that it was wanted.
pub(super) const ROUNDS: [LockKind; 7] = [
    LockKind::Mutex,
    LockKind::Mutex,
    LockKind::Reader,
    LockKind::Permit,
    LockKind::Permit,
    LockKind::Permit,
    LockKind::Permit,
];

/// How many rounds of a run may leave a permit free. Tries that have split the votes on one slot
/// can all move to the other, lose it, and give up before the first slot is rolled back.
const SHORT_PERMIT_ROUNDS_MAX: usize = 1;

#[derive(Default)]
pub(super) struct RefusalOracle(Mutex<Tally>);

#[derive(Default)]
struct Tally {
    /// The tries of the current round, and how many of them have succeeded.
    tries: usize,
    granted: usize,
    short_permit_rounds: usize,
}

impl RefusalOracle {
    /// Records the results of one client in the current round.
    pub(super) fn handle_tries(&self, tries: usize, granted: usize) {
        let mut tally = self.0.lock().unwrap();
        tally.tries += tries;
        tally.granted += granted;
    }

    /// Ends a round of tries for `kind`. Returns the violation, if there is one.
    pub(super) fn end_round(&self, kind: LockKind) -> Option<String> {
        let mut tally = self.0.lock().unwrap();
        let tries = std::mem::take(&mut tally.tries);
        let granted = std::mem::take(&mut tally.granted);
        let due = tries.min(kind.holders_max());
        if granted >= due {
            return None;
        }
        if kind == LockKind::Permit {
            tally.short_permit_rounds += 1;
            if tally.short_permit_rounds <= SHORT_PERMIT_ROUNDS_MAX {
                return None;
            }
        }
        Some(format!(
            "{granted} of {tries} tries got a free lock ({kind:?}) instead of {due}, although nobody waited"
        ))
    }
}
