//! The oracle for refusals. With healthy nodes and no waiter, the simultaneous tries of all clients
//! must get all that is free: a mutex for one of them, each permit of a semaphore, and a read lock for
//! each.

use std::sync::Mutex;

use super::locks::LockKind;

/// What the clients try for in each round. A round leaves refused clients behind, which remember in
/// the next round that the lock was wanted. The readers use the name of the mutex.
pub(super) const ROUNDS: [LockKind; 5] = [
    LockKind::Mutex,
    LockKind::Mutex,
    LockKind::Reader,
    LockKind::Permit,
    LockKind::Permit,
];

#[derive(Default)]
pub(super) struct RefusalOracle(Mutex<Tally>);

/// The tries of the current round, and how many of them have succeeded.
#[derive(Default)]
struct Tally {
    tries: usize,
    granted: usize,
}

impl RefusalOracle {
    /// Records the results of one client in the current round.
    pub(super) fn handle_tries(&self, tries: usize, granted: usize) {
        let mut tally = self.0.lock().unwrap();
        tally.tries += tries;
        tally.granted += granted;
    }

    /// Ends a round of tries. Returns the violation, if there is one.
    pub(super) fn end_round(&self, kind: LockKind) -> Option<String> {
        let Tally { tries, granted } = std::mem::take(&mut *self.0.lock().unwrap());
        let free = kind.holders_max().min(tries);
        (granted < free).then(|| {
            format!("{tries} tries got {granted} of {free} free locks ({kind:?}), although nobody waited")
        })
    }
}
