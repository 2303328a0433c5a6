//! The watch: a thread that has held locks renewed while synchronous work keeps the threads of a client's runtime busy.
//! There is one for all clients of the process, while one of them keeps locks. A lock that is released soon hardly ever
//! meets it.
//!
//! A worker thread of tokio that begins to work for long may leave sockets and timers unattended, although other threads
//! are idle. An empty task wakes one of these, which then attends to them; mostly the client then renews its locks itself.
//! What is late all the same the thread renews.

use std::sync::atomic::Ordering;
use std::sync::{Arc, LazyLock, Weak};
use std::time::Duration;

use tokio::runtime::Builder;
use tokio::sync::Notify;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};

use super::Coordinator;
use super::held::HeldLease;
use super::renewal::renew_elsewhere;
use crate::types::Moment;
use crate::types::sync::{AtomicU64, Mutex, spawn_on, spawn_thread};

/// How often the thread looks at the clients.
const LOOK_EVERY: Duration = Duration::from_millis(100);

/// For how many clients a renewal begins at each look. A process that is overloaded by thousands of clients is late for all of
/// them, and a new connection for each would keep it so.
const CLIENTS_MAX: usize = 8;

/// The thread ends after this time without locks. To start it costs as much as a short lock.
const IDLE: Duration = Duration::from_secs(60);

/// Leases that were asked for in vain are checked again within this time.
const CHECKED_WITHIN: Duration = Duration::from_millis(500);

/// After this time in which no thread of the runtime has run, all of them wait for each other, or for nothing. Others get
/// the locks then.
const DEAD_AFTER: Duration = Duration::from_secs(10 * 60);

static NEWCOMERS: LazyLock<Mutex<Newcomers>> = LazyLock::new(Mutex::default);
static WAKE: Notify = Notify::const_new();

/// The clients that the thread has not seen yet.
#[derive(Default)]
struct Newcomers {
    clients: Vec<Client>,
    /// The process in which the thread runs. After a fork it is missing in the child, whose parent's locks are none of its
    /// business.
    process: Option<u32>,
}

/// Watches a client as long as its keeper's task runs.
pub(super) fn watch(coordinator: Weak<Coordinator>) {
    let mut newcomers = NEWCOMERS.lock();
    let process = Some(std::process::id());
    if newcomers.process != process {
        // Without a process, the clients wait for a thread that could not be started.
        if newcomers.process.take().is_some() {
            newcomers.clients.clear();
        }
        match spawn_thread(run) {
            Ok(()) => newcomers.process = process,
            Err(error) => {
                tracing::warn!(%error, "no thread that renews locks while synchronous work blocks their runtime");
            }
        }
    }
    newcomers.clients.push(Client::new(coordinator));
    drop(newcomers);
    WAKE.notify_one();
}

fn run() {
    match Builder::new_current_thread().enable_all().build() {
        Ok(runtime) => runtime.block_on(look_after_all()),
        Err(error) => {
            NEWCOMERS.lock().process = None;
            tracing::warn!(%error, "locks are not renewed while synchronous work blocks their runtime");
        }
    }
}

async fn look_after_all() {
    let mut all = Vec::new();
    loop {
        all.append(&mut NEWCOMERS.lock().clients);
        look(&mut all);
        if !all.is_empty() {
            sleep(LOOK_EVERY).await;
        } else if timeout(IDLE, WAKE.notified()).await.is_err() {
            let mut newcomers = NEWCOMERS.lock();
            if newcomers.clients.is_empty() {
                newcomers.process = None;
                return;
            }
        }
    }
}

/// Looks after each client, and forgets those that need the watch no more.
fn look(clients: &mut Vec<Client>) {
    let mut begun = 0;
    clients.retain_mut(|client| {
        let Some(late) = client.late() else {
            return false;
        };
        if !late.is_empty() && !client.is_renewing() && begun < CLIENTS_MAX {
            client.renewing = Some(tokio::spawn(renew_elsewhere(late)));
            begun += 1;
        }
        true
    });
}

/// A client that keeps locks.
struct Client {
    coordinator: Weak<Coordinator>,
    /// When the runtime got an empty task that it has not run yet, in nanoseconds; 0 if it has run it.
    roused: Arc<AtomicU64>,
    /// One renewal at a time, so that a node that hangs gets no pile of connections.
    renewing: Option<JoinHandle<()>>,
}

impl Client {
    fn new(coordinator: Weak<Coordinator>) -> Self {
        Self {
            coordinator,
            roused: Arc::default(),
            renewing: None,
        }
    }

    fn is_renewing(&self) -> bool {
        let task = self.renewing.as_ref();
        task.is_some_and(|task| !task.is_finished())
    }

    /// Sees to it that the client's runtime runs. Returns the locks that have to be renewed for it; `None` when the client
    /// needs the watch no more.
    fn late(&self) -> Option<Vec<Arc<HeldLease>>> {
        let coordinator = self.coordinator.upgrade()?;
        let schedule = &coordinator.schedule;
        let now = coordinator.nodes.now();
        // The task would have checked the earlier ones if it ran.
        let due = schedule.due_before(if schedule.is_any_late.swap(false, Ordering::Relaxed) {
            now + CHECKED_WITHIN
        } else {
            now.ago(LOOK_EVERY)
        })?;
        if due.is_empty() {
            return Some(due);
        }
        let dead_for = self.rouse(&coordinator, now);
        if dead_for > DEAD_AFTER {
            schedule.is_watched.store(false, Ordering::Relaxed);
            tracing::error!(
                locks = due.len(),
                ?dead_for,
                "no thread of the client's runtime runs; its locks are not renewed any more"
            );
            return None;
        }
        let is_late = due.iter().any(|lease| lease.is_late(now));
        Some(if is_late { due } else { Vec::new() })
    }

    /// Gives the runtime an empty task, unless it still has one. Returns for how long none of its threads has run.
    fn rouse(&self, coordinator: &Coordinator, now: Moment) -> Duration {
        let since = self.roused.load(Ordering::Relaxed);
        if since > 0 {
            return Moment::from_nanos(since).until(now);
        }
        self.roused.store(now.as_nanos(), Ordering::Relaxed);
        let roused = Arc::clone(&self.roused);
        spawn_on(&coordinator.nodes.runtime, async move {
            roused.store(0, Ordering::Relaxed);
        });
        Duration::ZERO
    }
}

#[cfg(test)]
#[path = "watch_tests.rs"]
mod tests;
