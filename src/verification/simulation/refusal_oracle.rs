//! The oracle for refusals. With healthy nodes and no waiter, one of the simultaneous tries of all
//! clients must get a free mutex.
//!
//! Read locks and permits are not judged. Once such a lock has been contended, simultaneous tries
//! can give way to each other, which keeps a flood of them from overloading the nodes.

use std::sync::Mutex;

/// How often the clients try. Each round leaves refused clients behind, which remember in the next
/// round that the lock was wanted.
pub(super) const ROUNDS: usize = 2;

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
    pub(super) fn end_round(&self) -> Option<String> {
        let Tally { tries, granted } = std::mem::take(&mut *self.0.lock().unwrap());
        (granted == 0)
            .then(|| format!("none of {tries} tries got a free mutex, although nobody waited"))
    }
}
