//! Tracking of unconfirmed releases. If too few nodes reply to an acquisition or a release, some
//! nodes may keep a lock that has no holder. The library retries the release until they reply, for
//! as long as the process lives.

use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use redlock_quorum::Redlock;

use crate::backend::now;

/// The maximum number of lock names that are kept. The names are only used for logging.
const NAMES_MAX: usize = 10_000;

/// Unconfirmed releases count as done once a quorum has been reachable again for this long. A node
/// that was hung needs this time to work off its backlog, and then to receive the retried releases.
/// The first two retries are one second apart.
const RELEASED_AFTER: Duration = Duration::from_secs(4);

/// Interval between two checks of whether the nodes are connected again.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Gives pending releases time to reach the nodes. Returns once a quorum has stayed connected for
/// long enough to complete them.
pub async fn released(redlock: &Redlock) {
    let mut since = now();
    while now() < since + RELEASED_AFTER {
        let nodes = redlock.nodes();
        let connected = nodes.iter().filter(|node| node.is_connected());
        if connected.count() < redlock.quorum() {
            since = now();
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// The names of the locks whose release is unconfirmed.
#[derive(Debug, Default)]
pub(crate) struct UnconfirmedReleases(Mutex<Names>);

#[derive(Debug, Default)]
struct Names {
    names: BTreeSet<String>,
    last_added: Option<Instant>,
}

impl UnconfirmedReleases {
    pub(crate) fn add(&self, name: &str, now: Instant) {
        let mut pending = self.lock();
        pending.last_added = Some(now);
        if pending.names.len() < NAMES_MAX {
            pending.names.insert(name.to_owned());
        }
    }

    /// Records that a quorum has replied. If no unconfirmed release was added within
    /// `RELEASED_AFTER`, all of them count as done and are forgotten.
    pub(crate) fn handle_quorum_reply(&self, now: Instant) {
        let mut pending = self.lock();
        if pending
            .last_added
            .is_some_and(|last| last + RELEASED_AFTER < now)
        {
            *pending = Names::default();
        }
    }

    pub(crate) fn names(&self) -> BTreeSet<String> {
        self.lock().names.clone()
    }

    fn lock(&self) -> MutexGuard<'_, Names> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
