//! The eligibility tracker: the handle through which a client's tasks share the state machine that
//! decides whose votes count. It makes no decision; `EligibilityState` makes them all.
//!
//! The tasks of the connections feed the machine. All other code reads the snapshot that the
//! machine has published, and does not wait for the machine's mutex.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::protocol::{
    Action, ClockJumps, ClockReading, ConnectionId, Effects, EligibilitySettings, EligibilityState,
    Event, NameAction, NameEvent, ProcessId, RecordTag, Snapshot,
};
use crate::types::sync::{AtomicU64, Mutex};
use crate::types::{Moment, NodeId, Watched, log};

/// The shared eligibility state of one client.
pub(crate) struct EligibilityTracker {
    names: Vec<Arc<str>>,
    state: Mutex<EligibilityState>,
    /// The published snapshot. It is replaced under the mutex of `state`, so an event that follows
    /// a clock jump is handled only once all readers can see that jump.
    snapshot: Watched<Arc<Snapshot>>,
    /// The number of changes to the snapshot's clock jumps. Every access to a lease checks it,
    /// which is cheaper than reading the snapshot.
    clock_jumps_version: AtomicU64,
    /// Wakes the tasks of idle connections when their next observation is due early.
    observation_requests: Watched<()>,
    recheck_leases: Box<dyn Fn() + Send + Sync>,
}

/// The version of the clock jumps that a lease has last received.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ClockJumpsVersion(u64);

impl EligibilityTracker {
    /// Creates the tracker of a client that starts at `now`. `recheck_leases` must trigger a check
    /// of all leases.
    pub(crate) fn new(
        names: Vec<Arc<str>>,
        settings: EligibilitySettings,
        now: Moment,
        recheck_leases: impl Fn() + Send + Sync + 'static,
    ) -> Self {
        let state = EligibilityState::new(settings, now);
        Self {
            names,
            snapshot: Watched::new(Arc::clone(state.snapshot())),
            state: Mutex::new(state),
            clock_jumps_version: AtomicU64::new(0),
            observation_requests: Watched::new(()),
            recheck_leases: Box::new(recheck_leases),
        }
    }

    /// The name of `node` in errors and logs.
    pub(crate) fn node_name(&self, node: NodeId) -> &str {
        &self.names[node.0]
    }

    // Reading the snapshot

    /// Calls `read` with the current snapshot. `read` must not call the tracker.
    pub(crate) fn read<R>(&self, read: impl FnOnce(&Snapshot) -> R) -> R {
        self.snapshot.read_with(|snapshot| read(snapshot))
    }

    /// Returns the current snapshot, for a caller that needs several consistent answers.
    pub(crate) fn snapshot(&self) -> Arc<Snapshot> {
        self.snapshot.read_with(Arc::clone)
    }

    /// Waits until `condition` holds for the snapshot, which may be immediately. `condition` must
    /// not call the tracker. Cancel safe.
    pub(crate) async fn wait_until(&self, condition: impl Fn(&Snapshot) -> bool) {
        self.snapshot.wait_for(|snapshot| condition(snapshot)).await;
    }

    /// Returns a future that completes once a newer snapshot than the current one is published.
    pub(crate) fn changed(&self) -> impl Future<Output = ()> {
        self.snapshot.wait_for_change_since(self.snapshot.version())
    }

    /// Returns the current clock jumps, and their version.
    pub(crate) fn clock_jumps(&self) -> (Arc<ClockJumps>, ClockJumpsVersion) {
        // Read the version first. The jumps are then at least as new as the version says.
        let version = self.clock_jumps_version();
        (
            self.read(|snapshot| Arc::clone(snapshot.clock_jumps())),
            version,
        )
    }

    pub(crate) fn clock_jumps_version(&self) -> ClockJumpsVersion {
        ClockJumpsVersion(self.clock_jumps_version.load(Ordering::Acquire))
    }

    // Feeding the state machine

    /// What the task of `connection` has to do now.
    pub(crate) fn action(&self, connection: ConnectionId) -> Action {
        self.state.lock().action(connection)
    }

    /// The server process behind `connection`; `None` until its handshake is complete.
    pub(crate) fn process(&self, connection: ConnectionId) -> Option<ProcessId> {
        self.state.lock().process(connection).cloned()
    }

    /// Waits until the action of `connection` is not to wait any more. Cancel safe.
    pub(crate) async fn wait_for_action(&self, connection: ConnectionId) {
        loop {
            let version = self.observation_requests.version();
            let Action::Wait(_) = self.action(connection) else {
                return;
            };
            self.observation_requests
                .wait_for_change_since(version)
                .await;
        }
    }

    pub(crate) fn handle(&self, connection: ConnectionId, event: Event, now: Moment) {
        let effects = self.update(|state| state.handle(connection, event, now));
        self.log_warnings(connection.node, effects);
    }

    /// Handles a reading of a node's clock. When this returns, all leases see the jump that this
    /// reading or an earlier one has revealed.
    pub(crate) fn handle_clock_reading(&self, node: NodeId, reading: ClockReading) {
        let effects = self.update(|state| state.handle_clock_reading(node, reading));
        self.log_warnings(node, effects);
    }

    /// Handles a grant of `node` that came without the record `lost`.
    pub(crate) fn handle_record_lost(&self, node: NodeId, lost: RecordTag) {
        let _without_warnings = self.update(|state| state.handle_record_lost(node, lost));
    }

    /// What the name check of `connection` has to do now.
    pub(crate) fn name_action(&self, connection: ConnectionId) -> NameAction {
        self.state.lock().name_action(connection)
    }

    pub(crate) fn handle_name_event(&self, connection: ConnectionId, event: NameEvent) {
        let effects = self.update(|state| state.handle_name_event(connection, event));
        self.log_warnings(connection.node, effects);
    }

    /// Triggers an observation of all nodes.
    pub(crate) fn observe_all(&self) {
        let _without_warnings = self.update(EligibilityState::observe_all);
    }

    /// Stops all further announcements, because the client has shut down.
    pub(crate) fn shut_down(&self) {
        let _without_warnings = self.update(EligibilityState::shut_down);
    }

    /// The latest reading of the node's clock.
    #[cfg(test)]
    pub(crate) fn last_clock_reading(&self, node: NodeId) -> Option<ClockReading> {
        self.state.lock().last_clock_reading(node)
    }

    /// Passes an input to the state machine, publishes the new snapshot, and wakes the tasks that
    /// the effects concern.
    fn update(&self, handle: impl FnOnce(&mut EligibilityState) -> Effects) -> Effects {
        let mut state = self.state.lock();
        let published = Arc::as_ptr(state.snapshot());
        let effects = handle(&mut state);
        // `self.snapshot` keeps the published snapshot alive, so a change yields a new address.
        let is_changed = published != Arc::as_ptr(state.snapshot());
        if is_changed {
            let old = self.snapshot.replace_silently(Arc::clone(state.snapshot()));
            if !Arc::ptr_eq(old.clock_jumps(), state.snapshot().clock_jumps()) {
                self.clock_jumps_version.fetch_add(1, Ordering::Release);
            }
        }
        // Unlock first, because wakers and the callback run code outside the tracker.
        drop(state);
        if effects.recheck_leases {
            (self.recheck_leases)();
        }
        if is_changed {
            self.snapshot.wake_all();
        }
        if effects.observe_all {
            self.observation_requests.set(());
        }
        effects
    }

    fn log_warnings(&self, node: NodeId, effects: Effects) {
        if let Some(gained) = effects.warn_of_clock_jump {
            let node = self.node_name(node);
            log!(warn, %node, ?gained, "a clock ran ahead of ours, or ours stood still; locks end earlier by that");
        }
        if effects.warn_of_other_clients {
            log!(
                warn,
                node = %self.node_name(node),
                "another client uses other nodes or another quorum with this node, or did so before a node was replaced; if it \
                 still does, two quorums may not meet: see redlock members"
            );
        }
        if effects.warn_of_moved_name {
            log!(
                warn,
                node = %self.node_name(node),
                "the node's host name does not lead to the server that the client keeps using; if the name has moved, stop that \
                 server, or else correct DNS"
            );
        }
    }
}

#[cfg(all(test, redlock_shuttle))]
mod shuttle_tests;
