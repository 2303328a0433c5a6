//! The client type [`Redlock`]. Each module has one section of its methods.

// The API reference shows the sections in this order.
mod connect;
mod locks;
mod shutdown;
mod status;

mod missed_shorten;
mod operator;
mod token_lock;

use std::fmt;
use std::sync::Arc;

use crate::lease::Coordinator;

pub use token_lock::{Taking, TokenLock};

/// A lock client for a set of independent Redis masters, called *nodes*. A service needs only one
/// client, and clones are cheap.
///
/// A lock is held when a *quorum* of the nodes, by default a majority, has granted it. A node
/// *votes* when its replies count towards that quorum. The
/// [glossary](crate::manual::how_it_works#glossary) defines these and other terms.
///
/// A client runs two background tasks for each node: a supervisor, which connects and reconnects,
/// and a driver, which writes and reads the connection. While the client holds leases, one more
/// task, the renewer, renews all of them. If synchronous work blocks the client's runtime, a
/// watchdog renews the leases instead. The watchdog runs on a separate thread, which all clients of
/// the process share.
///
/// The client's tasks end when the last clone and the last guard are dropped and all pending
/// releases are finished. A guard may outlive its `Redlock`: the guard keeps working, and its lease
/// is still renewed.
///
/// With a tight CPU quota, bound the number of concurrent lock calls. A throttled client misses its
/// timeouts, and its retries can then use up the quota.
///
/// **Connect once in each tokio runtime.** In particular, do not share a client between
/// `#[tokio::test]`s through a static. The background tasks run in the runtime in which the client
/// was connected. Locks may be acquired and held in other runtimes as long as the client's runtime
/// runs. When that runtime shuts down, the client stops working. Its locks are lost immediately
/// ([`Loss::RuntimeEnded`](crate::Loss::RuntimeEnded)), further attempts fail with
/// [`LockError::RuntimeEnded`](crate::LockError::RuntimeEnded), and [`nodes`](Redlock::nodes)
/// reports the reason.
#[derive(Clone)]
pub struct Redlock {
    pub(crate) coordinator: Arc<Coordinator>,
}

/// Shows the hosts, and no secrets.
impl fmt::Debug for Redlock {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let nodes: Vec<_> = self
            .coordinator
            .settings()
            .nodes
            .iter()
            .map(|node| &node.name)
            .collect();
        f.debug_struct("Redlock")
            .field("nodes", &nodes)
            .finish_non_exhaustive()
    }
}
