//! The watchdog: a task outside the client's runtime that renews the client's leases while
//! synchronous work blocks that runtime. It runs as long as the renewer does.
//!
//! A tokio worker that starts long synchronous work can leave sockets and timers unattended while
//! other workers are idle. So the watchdog first spawns an empty task, the heartbeat, which wakes
//! an idle worker. If a renewal is still late, the watchdog takes over: it connects to every node
//! with a second supervisor, and renews and restores keys with the same code as the renewer.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt as _};
use futures::stream::{FuturesUnordered, StreamExt as _};
use tokio::time::{sleep, timeout};

use super::Coordinator;
use super::renewal::{InFlightRenewals, group_by_node};
use super::schedule::Schedule;
use super::shared_lease::SharedLease;
use crate::group::{NodeGroup, SideRuntime};
use crate::node::Node;
use crate::types::sync::{AtomicBool, spawn_thread};
use crate::types::{Moment, NodeId};

/// The interval at which the watchdog checks the schedule.
const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// The longest interval after which the renewer retries an incomplete renewal.
const RENEWAL_RETRY_MAX: Duration = Duration::from_millis(500);

/// How long the watchdog keeps its own connections open after the runtime has recovered. An outage
/// of the nodes also makes renewals late, and so starts a takeover. This time exceeds
/// [`RENEWAL_RETRY_MAX`], so that the outage causes one takeover instead of one per retry.
const TAKEOVER_LINGER: Duration = Duration::from_secs(2);

/// A runtime that has run no task for this long is considered deadlocked. Its leases are left to
/// expire, so that other clients get the locks, unless their guards were checked within this time.
const DEADLOCK_TIMEOUT: Duration = Duration::from_mins(10);

/// Starts the client's watchdog unless it is running. Each lock and each check of the renewer calls
/// this, so a start that has failed is repeated.
pub(super) fn ensure_watchdog(coordinator: &Arc<Coordinator>) {
    let Some(side) = &coordinator.side_runtime else {
        return;
    };
    let schedule = &coordinator.schedule;
    if schedule.is_watched.swap(true, Ordering::Relaxed) {
        return;
    }
    let pending = PendingStart(Arc::downgrade(schedule));
    let watchdog = run_watchdog(Arc::downgrade(coordinator), Arc::clone(side));
    let task = async move {
        pending.finish();
        watchdog.await;
    };
    side.spawn(task.boxed());
}

/// A watchdog that has not run yet. If the side runtime drops it, its schedule is unwatched again.
struct PendingStart(Weak<Schedule<Arc<SharedLease>>>);

impl PendingStart {
    fn finish(mut self) {
        self.0 = Weak::new();
    }
}

impl Drop for PendingStart {
    fn drop(&mut self) {
        if let Some(schedule) = self.0.upgrade() {
            schedule.is_watched.store(false, Ordering::Relaxed);
        }
    }
}

async fn run_watchdog(client: Weak<Coordinator>, side: Arc<dyn SideRuntime>) {
    let mut heartbeat = Heartbeat::default();
    let mut takeover: Option<Takeover> = None;
    let mut has_logged_deadlock = false;
    while let Some(coordinator) = client.upgrade() {
        let now = coordinator.nodes.now();
        let Some(mut overdue) = overdue_leases(&coordinator, now) else {
            break;
        };
        let blocked_for = if overdue.is_empty() && takeover.is_none() {
            Duration::ZERO
        } else {
            heartbeat.probe_runtime(&coordinator.nodes, now)
        };
        if blocked_for > DEADLOCK_TIMEOUT {
            // Look at all leases, because none is overdue right after its renewal.
            let all = coordinator.schedule.leases_due_before(Moment::NEVER);
            let all = all.unwrap_or_default();
            let unchecked = all.iter().filter(|lease| !has_active_holder(lease, now));
            let unchecked = unchecked.count();
            if unchecked == all.len() {
                // The client's next lock or renewal starts another watchdog.
                coordinator
                    .schedule
                    .is_watched
                    .store(false, Ordering::Relaxed);
                log_deadlock(unchecked, blocked_for);
                break;
            }
            if unchecked > 0 && !std::mem::replace(&mut has_logged_deadlock, true) {
                log_deadlock(unchecked, blocked_for);
            }
            overdue.retain(|lease| has_active_holder(lease, now));
        } else {
            has_logged_deadlock = false;
        }
        let is_late = overdue.iter().any(|lease| lease.is_renewal_overdue(now));
        // Starting a takeover needs a permit. It is held until the next tick, which limits how many
        // clients of the process open connections at once.
        let mut permit = None;
        if let Some(takeover) = &mut takeover {
            takeover.renewals.renew_on_takeover(&coordinator, &overdue);
            if is_late || !blocked_for.is_zero() {
                takeover.ends = now + TAKEOVER_LINGER;
            }
            if !blocked_for.is_zero() {
                warn_of_blocking(&coordinator, now);
            }
        } else if is_late {
            permit = side.takeover_permits().try_acquire().ok();
            takeover = (permit.is_some()).then(|| Takeover::start(&coordinator, &*side, &overdue));
        }
        takeover.take_if(|takeover| takeover.ends <= now && takeover.renewals.len() == 0);
        drop(overdue);
        drop(coordinator);
        // Align the ticks, so that the thread wakes once for all clients of the process.
        let tick = now.until((now + CHECK_INTERVAL * 3 / 2).align_down(CHECK_INTERVAL));
        match &mut takeover {
            Some(takeover) => drop(timeout(tick, takeover.drive_renewals()).await),
            None => sleep(tick).await,
        }
        drop(permit);
    }
    // Handle the outstanding replies before exiting. If a restore sets a key after its lease has
    // ended, the handler of the reply releases that key.
    if let Some(Takeover {
        renewals: mut work, ..
    }) = takeover
    {
        while work.len() > 0 {
            work.handle_next_reply().await;
        }
    }
}

/// Returns the leases that the renewer has not checked or renewed in time; `None` if the renewer
/// has ended.
fn overdue_leases(coordinator: &Coordinator, now: Moment) -> Option<Vec<Arc<SharedLease>>> {
    let schedule = &coordinator.schedule;
    // The renewer may run on time while the connection tasks are stuck behind blocking work. The
    // schedule then shows no overdue check, although the renewals are late. The renewer sets a flag
    // in that case, and we also return the leases that are scheduled for a retry.
    if schedule.is_any_late.swap(false, Ordering::Relaxed) {
        schedule.leases_due_before(now + RENEWAL_RETRY_MAX)
    } else {
        schedule.leases_due_before(now.saturating_sub(CHECK_INTERVAL))
    }
}

fn has_active_holder(lease: &SharedLease, now: Moment) -> bool {
    lease.lock_inner().holder_seen_at.until(now) <= DEADLOCK_TIMEOUT
}

/// Spawns a rate-limited warning on the client's runtime, which logs it once it is unblocked.
fn warn_of_blocking(coordinator: &Coordinator, now: Moment) {
    if coordinator.busy_warning.should_log(now) {
        let locks = coordinator.schedule.len();
        coordinator.nodes.spawn(async move {
            tracing::warn!(
                locks,
                "the client's runtime was too busy to renew its locks, so a thread of the library did; call synchronous work by \
                 spawn_blocking"
            );
        });
    }
}

/// Logs that this many `locks` of a deadlocked runtime are left to expire.
fn log_deadlock(locks: usize, dead_for: Duration) {
    // Log from a new thread: the runtime is deadlocked, and the watchdog thread must not log.
    let _ = spawn_thread(move || {
        tracing::error!(
            locks,
            ?dead_for,
            "no thread of the client's runtime runs; its locks are not renewed any more"
        );
    });
}

/// An empty task that the watchdog spawns on the client's runtime. Spawning the task wakes an idle
/// worker thread. If the task does not run, all workers are blocked.
#[derive(Default)]
struct Heartbeat {
    is_pending: Arc<AtomicBool>,
    sent_at: Moment,
}

impl Heartbeat {
    /// Spawns the heartbeat task, unless the previous one is still pending. Returns how long the
    /// pending task has been waiting to run.
    fn probe_runtime(&mut self, nodes: &NodeGroup, now: Moment) -> Duration {
        if !self.is_pending.swap(true, Ordering::Relaxed) {
            self.sent_at = now;
            let is_pending = Arc::clone(&self.is_pending);
            nodes.spawn(async move { is_pending.store(false, Ordering::Relaxed) });
        }
        self.sent_at.until(now)
    }
}

/// A takeover by the watchdog: one client's side connections, and the renewals in flight on them.
struct Takeover {
    side_nodes: Arc<[Node]>,
    /// The first connection attempt to each node, with the leases that were overdue at the start.
    connecting: FuturesUnordered<BoxFuture<'static, (NodeId, Vec<Arc<SharedLease>>)>>,
    renewals: InFlightRenewals,
    ends: Moment,
}

impl Takeover {
    fn start(
        coordinator: &Coordinator,
        side: &dyn SideRuntime,
        overdue: &[Arc<SharedLease>],
    ) -> Self {
        let nodes = &coordinator.nodes;
        let side_nodes = nodes.start_side_nodes(side);
        let all = nodes.settings.quorum.all_nodes();
        let asked = group_by_node(overdue, side_nodes.len(), |lease| {
            lease.nodes_to_renew_on_takeover(all)
        });
        let connecting = nodes.node_ids().zip(asked).map(|(node, leases)| {
            let side_nodes = Arc::clone(&side_nodes);
            let tried = async move {
                side_nodes[node.0].wait_first_attempt().await;
                (node, leases)
            };
            tried.boxed()
        });
        Self {
            connecting: connecting.collect(),
            renewals: InFlightRenewals::with_side_nodes(Arc::clone(&side_nodes)),
            side_nodes,
            ends: nodes.now() + TAKEOVER_LINGER,
        }
    }

    /// Sends each node its first renewals as soon as it is connected, and handles replies. Never
    /// returns. Cancel safe.
    async fn drive_renewals(&mut self) {
        loop {
            tokio::select! {
                biased;
                () = self.renewals.handle_next_reply() => {}
                Some((node, mut leases)) = self.connecting.next() => {
                    leases.retain(|lease| lease.now_and_deadline().is_some());
                    if let (Ok(link), Some(lease)) = (self.side_nodes[node.0].link(), leases.first()) {
                        self.renewals.renew_on_node(node, &link, &leases, lease.coordinator.nodes.now());
                    }
                }
            }
        }
    }
}
