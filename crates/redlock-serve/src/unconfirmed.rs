//! Locks that nodes may keep although nobody has them: too few nodes have answered when somebody asked for the lock, or
//! released it. The library repeats the release until they do, as long as the process lives.

use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use redlock_quorum::Redlock;

use crate::backend::now;

/// How many names are kept. They are for the log.
const NAMES_MAX: usize = 10_000;

/// After this time with a quorum, all are released. A node that has hung first takes what it had yet to read, and then
/// releases that are repeated, with a second between the first two.
const RELEASED_AFTER: Duration = Duration::from_secs(4);

/// Between two looks whether the nodes are back.
const LOOK: Duration = Duration::from_millis(100);

/// Returns when a quorum of nodes has been back for so long that they have released all that nobody has.
pub async fn released(redlock: &Redlock) {
    let mut since = now();
    while now() < since + RELEASED_AFTER {
        let nodes = redlock.nodes();
        let connected = nodes.iter().filter(|node| node.is_connected());
        if connected.count() < redlock.quorum() {
            since = now();
        }
        tokio::time::sleep(LOOK).await;
    }
}

/// The names of such locks.
#[derive(Debug, Default)]
pub(crate) struct Left(Mutex<Names>);

#[derive(Debug, Default)]
struct Names {
    names: BTreeSet<String>,
    last_added: Option<Instant>,
}

impl Left {
    pub(crate) fn add(&self, name: &str, now: Instant) {
        let mut left = self.lock();
        left.last_added = Some(now);
        if left.names.len() < NAMES_MAX {
            left.names.insert(name.to_owned());
        }
    }

    /// A quorum has answered.
    pub(crate) fn handle_answer(&self, now: Instant) {
        let mut left = self.lock();
        if left
            .last_added
            .is_some_and(|last| last + RELEASED_AFTER < now)
        {
            *left = Names::default();
        }
    }

    pub(crate) fn names(&self) -> BTreeSet<String> {
        self.lock().names.clone()
    }

    fn lock(&self) -> MutexGuard<'_, Names> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
